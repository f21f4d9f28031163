//! Accessors for untyped objects, and for field paths such as `spec.containers[0].name`.
//!
//! The objects of a check have any kind, and those that matter most are invalid, so they are never decoded to types.

pub(super) use kube_api_values::json::items;
use serde_json::Value;

pub(super) const ADMISSION_GROUP: &str = "admissionregistration.k8s.io";

/// Returns the string at a JSON pointer, or an empty one.
pub(super) fn text<'o>(object: &'o Value, pointer: &str) -> &'o str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Returns the namespace that an object names, or else `default`.
pub(super) fn namespace<'o>(object: &'o Value, default: &'o str) -> &'o str {
    object["metadata"]["namespace"].as_str().filter(|name| !name.is_empty()).unwrap_or(default)
}

pub(crate) fn kind(object: &Value) -> &str {
    object["kind"].as_str().unwrap_or_default()
}

/// Returns the API group and the kind of an object, or of a policy's `paramKind`.
pub(crate) fn group_kind(object: &Value) -> (&str, &str) {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    (group, kind(object))
}

/// Returns whether an object is the binding of an admission policy.
pub(super) fn is_binding(object: &Value) -> bool {
    matches!(
        group_kind(object),
        (ADMISSION_GROUP, "ValidatingAdmissionPolicyBinding" | "MutatingAdmissionPolicyBinding")
    )
}

/// Returns whether an object is an admission policy.
pub(super) fn is_policy(object: &Value) -> bool {
    matches!(group_kind(object), (ADMISSION_GROUP, "ValidatingAdmissionPolicy" | "MutatingAdmissionPolicy"))
}

/// Returns the API group and the kind of a policy's parameters, or `None` for any other object.
pub(super) fn param_kind(object: &Value) -> Option<(&str, &str)> {
    if !is_policy(object) {
        return None;
    }
    object["spec"].get("paramKind").map(group_kind)
}

/// Returns the path of the pod spec in a pod or a workload.
pub(super) fn pod_spec_path(object: &Value) -> Option<&'static str> {
    match group_kind(object) {
        ("", "Pod") => Some("spec"),
        ("apps", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet")
        | ("batch", "Job")
        | ("", "ReplicationController") => Some("spec.template.spec"),
        ("batch", "CronJob") => Some("spec.jobTemplate.spec.template.spec"),
        _ => None,
    }
}

/// Returns whether a built-in controller creates pods for an object.
pub(super) fn is_workload(object: &Value) -> bool {
    pod_spec_path(object).is_some() && kind(object) != "Pod"
}

/// Returns the value at a path of plain field names, or null.
pub(super) fn at<'o>(object: &'o Value, path: &str) -> &'o Value {
    path.split('.').fold(object, |value, key| &value[key])
}

/// Joins two field paths, either of which may be empty.
pub(super) fn join(parent: &str, child: &str) -> String {
    let separator = if parent.is_empty() || child.is_empty() { "" } else { "." };
    format!("{parent}{separator}{child}")
}
