//! Normalizes pod templates by removing zero values that are equivalent to absent fields.
//!
//! Go omits zero-valued fields unless they are pointers, and so do API servers when they store objects. A
//! template stored by a server that kept them, or before a default was introduced, has the same meaning. It
//! must not look like a new revision, or a rollout would needlessly replace all pods.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Map, Value};

/// The pod template fields that are Go pointers to a string, number or bool in v1.35, so that their zero
/// value differs from their absence.
///
/// A few field names are a Go pointer in one type and a plain value in another (`fsType`, `namespace`,
/// `readOnly`, `restartPolicy`, `type`, `value`). They are not listed, since their zero value is equivalent
/// to absence even as a pointer.
const POINTER_FIELDS: [&str; 49] = [
    "activeDeadlineSeconds",
    "allowPrivilegeEscalation",
    "apiGroup",
    "automountServiceAccountToken",
    "cachingMode",
    "defaultMode",
    "enableServiceLinks",
    "expirationSeconds",
    "fsGroup",
    "fsGroupChangePolicy",
    "gmsaCredentialSpec",
    "gmsaCredentialSpecName",
    "hostProcess",
    "hostUsers",
    "hostnameOverride",
    "initiatorName",
    "localhostProfile",
    "lun",
    "maxExpirationSeconds",
    "minDomains",
    "mode",
    "mountPropagation",
    "nodeAffinityPolicy",
    "nodeTaintsPolicy",
    "optional",
    "preemptionPolicy",
    "priority",
    "privileged",
    "procMount",
    "readOnlyRootFilesystem",
    "recursiveReadOnly",
    "resourceClaimName",
    "resourceClaimTemplateName",
    "runAsGroup",
    "runAsNonRoot",
    "runAsUser",
    "runAsUserName",
    "runtimeClassName",
    "seLinuxChangePolicy",
    "service",
    "setHostnameAsFQDN",
    "shareProcessNamespace",
    "stopSignal",
    "storageClassName",
    "supplementalGroupsPolicy",
    "terminationGracePeriodSeconds",
    "tolerationSeconds",
    "volumeAttributesClassName",
    "volumeMode",
];

/// The map fields, whose keys are user-defined. An empty map is equivalent to absence, but every entry is
/// significant.
const MAP_FIELDS: [&str; 10] = [
    "annotations",
    "labels",
    "limits",
    "matchLabels",
    "nodeSelector",
    "options",
    "overhead",
    "requests",
    "userAnnotations",
    "volumeAttributes",
];

/// The non-pointer struct fields, for which empty is equivalent to absence. In contrast, an empty `emptyDir`
/// or `labelSelector` is significant.
const NON_POINTER_STRUCT_FIELDS: [&str; 5] =
    ["metadata", "podAffinityTerm", "preference", "resources", "spec"];

/// Returns an equivalent template without insignificant zero values.
pub(crate) fn without_zeros(template: &PodTemplateSpec) -> PodTemplateSpec {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(template) else { return template.clone() };
    strip_object(&mut fields);
    kube_ctrl_json::from_value(&Value::Object(fields)).unwrap_or_else(|_| template.clone())
}

fn strip_object(fields: &mut Map<String, Value>) {
    fields.retain(|name, value| {
        // Nested values go first, since a struct may become empty.
        if !MAP_FIELDS.contains(&name.as_str()) {
            strip_value(value);
        }
        !is_equivalent_to_absent(name, value)
    });
}

fn strip_value(value: &mut Value) {
    match value {
        Value::Object(fields) => strip_object(fields),
        Value::Array(items) => {
            for item in items {
                strip_value(item);
            }
        }
        _ => {}
    }
}

fn is_equivalent_to_absent(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => {
            fields.is_empty() && (MAP_FIELDS.contains(&name) || NON_POINTER_STRUCT_FIELDS.contains(&name))
        }
        // A `divisor` of `"0"` is the zero value of a quantity, and defaults to one.
        Value::String(text) if name == "divisor" => text == "0",
        Value::String(text) => text.is_empty() && go_omits_zero(name),
        Value::Bool(flag) => !*flag && go_omits_zero(name),
        Value::Number(number) => number.as_i64() == Some(0) && go_omits_zero(name),
    }
}

/// Whether Go omits a string, number or bool field that has its zero value.
fn go_omits_zero(name: &str) -> bool {
    !POINTER_FIELDS.contains(&name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn template(pod: Value, container: Value) -> PodTemplateSpec {
        let mut all = json!({"metadata": {"labels": {"a": ""}}, "spec": {"containers": [{"name": "c"}]}});
        let merge = |into: &mut Value, from: &Value| {
            from.as_object().unwrap().iter().for_each(|(name, value)| into[name] = value.clone());
        };
        merge(&mut all["spec"], &pod);
        merge(&mut all["spec"]["containers"][0], &container);
        serde_json::from_value(all).unwrap()
    }

    #[test]
    fn zero_values_are_stripped_except_in_pointer_fields() {
        let plain = template(json!({}), json!({}));
        let check = |pod: Value, container: Value, same: bool| {
            let other = without_zeros(&template(pod.clone(), container.clone()));
            assert_eq!(other == plain, same, "{pod} {container}");
        };
        check(
            json!({"hostNetwork": false, "tolerations": [], "nodeSelector": {}, "hostname": ""}),
            json!({}),
            true,
        );
        check(
            json!({"volumes": null, "initContainers": [], "overhead": {}}),
            json!({"tty": false, "env": []}),
            true,
        );
        check(
            json!({}),
            json!({"resources": {"limits": {}, "requests": null}, "args": [], "workingDir": ""}),
            true,
        );
        for field in
            ["automountServiceAccountToken", "enableServiceLinks", "shareProcessNamespace", "hostUsers"]
        {
            check(json!({field: false}), json!({}), false);
        }
        check(json!({"terminationGracePeriodSeconds": 0}), json!({}), false);
        check(json!({"priority": 0}), json!({}), false);
        check(json!({"securityContext": {"runAsUser": 0}}), json!({}), false);
        check(json!({"volumes": [{"name": "v", "emptyDir": {}}]}), json!({}), false);
        check(json!({"nodeSelector": {"disk": ""}}), json!({}), false);
        check(json!({}), json!({"env": [{"name": "E"}]}), false);
        let mut empty_namespace = plain.clone();
        empty_namespace.metadata.get_or_insert_default().namespace = Some(String::new());
        assert_eq!(without_zeros(&empty_namespace), plain);
    }

    #[test]
    fn security_context_keeps_explicit_false_values() {
        let of = |context: Value| without_zeros(&template(json!({}), json!({"securityContext": context})));
        let none = of(json!({}));
        for field in ["privileged", "allowPrivilegeEscalation", "readOnlyRootFilesystem", "runAsNonRoot"] {
            assert_ne!(of(json!({field: false})), none, "{field}");
        }
    }
}
