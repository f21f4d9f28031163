//! Validates well-known pod annotations, including the deprecated ones that fields have replaced.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::container::{CONTAINER_LISTS, all_containers};
use super::{ErrorList, FieldPath, JsonLookupExt, formats, has, items, text};

/// The prefix of AppArmor profile annotations; the container's name follows it.
pub(in crate::kinds) const APP_ARMOR_ANNOTATION_PREFIX: &str =
    "container.apparmor.security.beta.kubernetes.io/";
/// The prefix of per-container seccomp profile annotations; the container's name follows it.
pub(in crate::kinds) const SECCOMP_ANNOTATION_PREFIX: &str =
    "container.seccomp.security.alpha.kubernetes.io/";
/// The annotation for a pod-level seccomp profile.
pub(in crate::kinds) const POD_SECCOMP_ANNOTATION: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// The annotation that marks a mirror pod, the API copy of a kubelet's static pod.
pub(super) const MIRROR_POD_ANNOTATION: &str = "kubernetes.io/config.mirror";

const DELETION_COST_ANNOTATION: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Validates the annotations of a pod or pod template, at the field path `path`.
pub(super) fn validate_pod_annotations(errors: &mut ErrorList, pod: &Value, path: &FieldPath<'_>) {
    let Some(annotations) = pod.at("/metadata/annotations").and_then(Value::as_object) else { return };

    // Only AppArmor annotations need the container names, so they are collected on first use.
    let mut containers = None;
    for (key, value) in annotations {
        let value = value.as_str().unwrap_or_default();

        if key == DELETION_COST_ANNOTATION && !is_deletion_cost(value) {
            errors.invalid(&path.key(key), value, "must be a 32bit integer");
        }
        if key == MIRROR_POD_ANNOTATION && !has(&pod["spec"], "nodeName") {
            errors.invalid(&path.key(key), value, "must set spec.nodeName if mirror pod annotation is set");
        }
        if is_seccomp_annotation(key) {
            errors.add_invalid(&path.child(key), value, seccomp_annotation_errors(value));
        }
        if let Some(name) = key.strip_prefix(APP_ARMOR_ANNOTATION_PREFIX) {
            let known = containers.get_or_insert_with(|| container_names(pod));
            if !known.contains(name) {
                errors.invalid(&path.key(key), name, "container not found");
            }
            if !is_app_armor_profile_name(value) {
                errors.invalid(&path.key(key), value, &format!("invalid AppArmor profile name: {value:?}"));
            }
        }
    }
}

/// Whether `value` is a 32-bit integer without a plus sign or leading zeros.
fn is_deletion_cost(value: &str) -> bool {
    value == "0" || (value.parse::<i32>().is_ok() && !value.starts_with(['+', '0']))
}

fn is_seccomp_annotation(key: &str) -> bool {
    key == POD_SECCOMP_ANNOTATION || key.starts_with(SECCOMP_ANNOTATION_PREFIX)
}

fn is_app_armor_annotation(key: &str) -> bool {
    key.starts_with(APP_ARMOR_ANNOTATION_PREFIX)
}

fn is_app_armor_profile_name(value: &str) -> bool {
    matches!(value, "" | "runtime/default" | "unconfined") || value.starts_with("localhost/")
}

fn seccomp_annotation_errors(profile: &str) -> Vec<String> {
    if let Some(file) = profile.strip_prefix("localhost/") {
        return formats::descending_path(file);
    }
    let is_known = matches!(profile, "runtime/default" | "docker/default" | "unconfined");
    formats::error_unless(is_known, "must be a valid seccomp profile")
}

/// Returns the names of all containers of a pod.
fn container_names(pod: &Value) -> BTreeSet<&str> {
    CONTAINER_LISTS
        .iter()
        .flat_map(|list| items(&pod["spec"], list))
        .map(|container| text(container, "name"))
        .collect()
}

/// Validates that the deprecated seccomp and AppArmor annotations of a new pod or a template match its fields.
pub(super) fn validate_annotations_match_fields(errors: &mut ErrorList, pod: &Value, path: &FieldPath<'_>) {
    // Return early for a pod without such annotations, rather than format two keys for each container.
    let Some(annotations) = pod["metadata"]["annotations"].as_object() else { return };
    if !annotations.keys().any(|key| is_seccomp_annotation(key) || is_app_armor_annotation(key)) {
        return;
    }

    let spec = &pod["spec"];
    let spec_path = path.child("spec");
    let pod_context = &spec["securityContext"];
    let pod_annotation = annotations.get(POD_SECCOMP_ANNOTATION);
    SECCOMP.validate_match(errors, pod_annotation, pod_context.get(SECCOMP.field), &spec_path);

    for (path, container) in all_containers(spec, &spec_path) {
        let name = text(container, "name");
        let context = &container["securityContext"];

        let annotation = annotations.get(&format!("{SECCOMP_ANNOTATION_PREFIX}{name}"));
        SECCOMP.validate_match(errors, annotation, context.get(SECCOMP.field), &path);

        // AppArmor has no pod-level annotation, so the container's annotation must match an inherited profile too.
        let annotation = annotations.get(&format!("{APP_ARMOR_ANNOTATION_PREFIX}{name}"));
        let profile = context.get(APP_ARMOR.field).or_else(|| pod_context.get(APP_ARMOR.field));
        APP_ARMOR.validate_match(errors, annotation, profile, &path);
    }
}

/// A type of security profile that both an annotation and a field can select.
struct SecurityProfileType {
    /// The name in error messages.
    name: &'static str,
    /// The profile's field in a `securityContext`.
    field: &'static str,
    /// The annotation values that mean `RuntimeDefault`.
    runtime_default_values: &'static [&'static str],
}

const SECCOMP: SecurityProfileType = SecurityProfileType {
    name: "seccomp",
    field: "seccompProfile",
    runtime_default_values: &["runtime/default", "docker/default"],
};
const APP_ARMOR: SecurityProfileType = SecurityProfileType {
    name: "apparmor",
    field: "appArmorProfile",
    runtime_default_values: &["runtime/default"],
};

impl SecurityProfileType {
    /// Validates that an annotation and a profile agree, if both are set. `path` is that of the pod spec or
    /// container.
    fn validate_match(
        &self,
        errors: &mut ErrorList,
        annotation: Option<&Value>,
        profile: Option<&Value>,
        path: &FieldPath<'_>,
    ) {
        let Some(annotation) = annotation.and_then(Value::as_str) else { return };
        let Some(profile) = profile else { return };

        let annotated_file = annotation.strip_prefix("localhost/");
        let profile_type = text(profile, "type");
        let is_same_type = match profile_type {
            "Unconfined" => annotation == "unconfined",
            "RuntimeDefault" => self.runtime_default_values.contains(&annotation),
            "Localhost" => annotated_file.is_some(),
            // The validation of the security context reports an unknown type.
            _ => return,
        };

        let context_path = path.child("securityContext");
        let profile_path = context_path.child(self.field);
        if !is_same_type {
            let detail = format!("{} type in annotation and field must match", self.name);
            errors.add(FieldError::forbidden(profile_path.child("type"), detail));
        } else if profile_type == "Localhost" && annotated_file != profile["localhostProfile"].as_str() {
            let detail = format!("{} profile in annotation and field must match", self.name);
            errors.add(FieldError::forbidden(profile_path.child("localhostProfile"), detail));
        }
    }
}

/// Converts a deprecated AppArmor annotation value to an `appArmorProfile`.
pub(in crate::kinds) fn app_armor_profile_from_annotation(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        other => {
            let name = other.strip_prefix("localhost/")?;
            if name.is_empty() || name.trim() != name {
                return None;
            }
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

/// Validates that an update does not change a pod's AppArmor or mirror pod annotations.
pub(super) fn validate_annotations_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for key in immutable_keys(old) {
        if new[key] != old[key] {
            errors.push(forbidden_change(key, "remove or update"));
        }
    }
    for key in immutable_keys(new) {
        if !has(old, key) {
            errors.push(forbidden_change(key, "add"));
        }
    }
    errors
}

fn immutable_keys(annotations: &Value) -> impl Iterator<Item = &str> {
    let keys = annotations.as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    keys.filter(|key| *key == MIRROR_POD_ANNOTATION || is_app_armor_annotation(key))
}

fn forbidden_change(key: &str, verb: &str) -> FieldError {
    let subject = if key == MIRROR_POD_ANNOTATION { "mirror pod annotation" } else { "AppArmor annotations" };
    FieldError::forbidden(format!("metadata.annotations[{key}]"), format!("may not {verb} {subject}"))
}
