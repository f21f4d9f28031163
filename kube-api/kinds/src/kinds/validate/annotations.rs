//! Validates well-known pod annotations, including the deprecated ones that fields have replaced.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::{ErrorList, FieldPath, JsonLookupExt, each, formats, has, items, text};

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

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Validates the annotations of a pod or pod template, at the field path `path`.
pub(super) fn validate_pod_annotations(errors: &mut ErrorList, pod: &Value, path: &FieldPath<'_>) {
    const DELETION_COST_ANNOTATION: &str = "controller.kubernetes.io/pod-deletion-cost";
    let mut containers = None;
    for (key, value) in pod.at("/metadata/annotations").and_then(Value::as_object).into_iter().flatten() {
        let value = value.as_str().unwrap_or_default();
        if key == DELETION_COST_ANNOTATION && !is_deletion_cost(value) {
            errors.add(FieldError::invalid(path.key(key), value, "must be a 32bit integer"));
        }
        let detail = "must set spec.nodeName if mirror pod annotation is set";
        errors.ensure(
            &path.key(key),
            value,
            key != MIRROR_POD_ANNOTATION || has(&pod["spec"], "nodeName"),
            detail,
        );
        if key == POD_SECCOMP_ANNOTATION || key.starts_with(SECCOMP_ANNOTATION_PREFIX) {
            errors.add_invalid(&path.child(key), value, seccomp_annotation_errors(value));
        }
        let Some(name) = key.strip_prefix(APP_ARMOR_ANNOTATION_PREFIX) else { continue };
        if !containers.get_or_insert_with(|| container_names(pod)).contains(name) {
            errors.add(FieldError::invalid(path.key(key), name, "container not found"));
        }
        let is_valid =
            matches!(value, "" | "runtime/default" | "unconfined") || value.starts_with("localhost/");
        if !is_valid {
            let detail = format!("invalid AppArmor profile name: {value:?}");
            errors.add(FieldError::invalid(path.key(key), value, detail));
        }
    }
}

/// Whether `value` is a 32-bit integer without a plus sign or leading zeros.
fn is_deletion_cost(value: &str) -> bool {
    value == "0" || (value.parse::<i32>().is_ok() && !value.starts_with(['+', '0']))
}

/// Returns the names of all containers of a pod.
fn container_names(pod: &Value) -> BTreeSet<&str> {
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    CONTAINER_LISTS
        .iter()
        .flat_map(|list| items(spec, list))
        .map(|container| text(container, "name"))
        .collect()
}

/// Validates that the deprecated seccomp and AppArmor annotations of a new pod or a template match its fields.
pub(super) fn validate_annotations_match_fields(errors: &mut ErrorList, pod: &Value, path: &FieldPath<'_>) {
    let is_profile = |key: &String| {
        key == POD_SECCOMP_ANNOTATION
            || key.starts_with(SECCOMP_ANNOTATION_PREFIX)
            || key.starts_with(APP_ARMOR_ANNOTATION_PREFIX)
    };
    let Some(annotations) =
        pod["metadata"]["annotations"].as_object().filter(|all| all.keys().any(is_profile))
    else {
        return;
    };
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    let context = "securityContext";
    let spec_path = path.child("spec");
    let pod_context = spec.get(context).unwrap_or(&Value::Null);
    let get_annotation = |key: &str| annotations.get(key).and_then(Value::as_str);
    let mut compare = |annotation: Option<&str>,
                       profile: Option<&Value>,
                       (path, field): (FieldPath<'_>, &str),
                       kind: &SecurityProfileType| {
        if let (Some(annotation), Some(profile)) = (annotation, profile)
            && let Some(mismatch) = find_mismatch(annotation, profile, kind)
        {
            let detail = format!("{} {} in annotation and field must match", kind.name, mismatch.1);
            errors.add(FieldError::forbidden(format!("{path}.{context}.{field}.{}", mismatch.0), detail));
        }
    };
    compare(
        get_annotation(POD_SECCOMP_ANNOTATION),
        pod_context.get("seccompProfile"),
        (spec_path, "seccompProfile"),
        &PROFILE_TYPES[0],
    );
    for list in CONTAINER_LISTS {
        for (path, container) in each(spec, &spec_path, list) {
            let name = text(container, "name");
            let own = |field: &str| container.at(&format!("/{context}/{field}"));
            let annotation = |prefix: &str| get_annotation(&format!("{prefix}{name}"));
            compare(
                annotation(SECCOMP_ANNOTATION_PREFIX),
                own("seccompProfile"),
                (path, "seccompProfile"),
                &PROFILE_TYPES[0],
            );
            let profile = own("appArmorProfile").or_else(|| pod_context.get("appArmorProfile"));
            compare(
                annotation(APP_ARMOR_ANNOTATION_PREFIX),
                profile,
                (path, "appArmorProfile"),
                &PROFILE_TYPES[1],
            );
        }
    }
}

/// A type of security profile, with the annotation values that mean `RuntimeDefault`.
struct SecurityProfileType {
    name: &'static str,
    runtime_default_values: &'static [&'static str],
}

const PROFILE_TYPES: [SecurityProfileType; 2] = [
    SecurityProfileType { name: "seccomp", runtime_default_values: &["runtime/default", "docker/default"] },
    SecurityProfileType { name: "apparmor", runtime_default_values: &["runtime/default"] },
];

/// Returns the profile field that an annotation contradicts, and that field's name in the error message.
fn find_mismatch(
    annotation: &str,
    profile: &Value,
    kind: &SecurityProfileType,
) -> Option<(&'static str, &'static str)> {
    let file = profile.get("localhostProfile").and_then(Value::as_str);
    match text(profile, "type") {
        "Unconfined" if annotation != "unconfined" => Some(("type", "type")),
        "RuntimeDefault" if !kind.runtime_default_values.contains(&annotation) => Some(("type", "type")),
        "Localhost" => match annotation.strip_prefix("localhost/") {
            None => Some(("type", "type")),
            Some(named) if Some(named) != file => Some(("localhostProfile", "profile")),
            Some(_) => None,
        },
        _ => None,
    }
}

/// Converts a deprecated AppArmor annotation value to an `appArmorProfile`.
pub(in crate::kinds) fn app_armor_profile_from_annotation(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        other => {
            let name =
                other.strip_prefix("localhost/").filter(|name| !name.is_empty() && name.trim() == *name)?;
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

fn seccomp_annotation_errors(profile: &str) -> Vec<String> {
    let is_known = matches!(profile, "runtime/default" | "docker/default" | "unconfined");
    profile.strip_prefix("localhost/").map_or_else(
        || formats::error_unless(is_known, "must be a valid seccomp profile"),
        formats::descending_path,
    )
}

/// Validates that an update does not change a pod's AppArmor or mirror pod annotations.
pub(super) fn validate_annotations_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let keys = |all| Value::as_object(all).into_iter().flat_map(Map::keys);
    let changed = keys(old).filter(|key| new[*key] != old[*key]).map(|key| (key, "remove or update"));
    let added = keys(new).filter(|key| !has(old, key)).map(|key| (key, "add"));
    let to_error = |(key, verb): (&String, &str)| {
        let what =
            if key == MIRROR_POD_ANNOTATION { "mirror pod annotation" } else { "AppArmor annotations" };
        FieldError::forbidden(format!("metadata.annotations[{key}]"), format!("may not {verb} {what}"))
    };
    changed
        .chain(added)
        .filter(|(key, _)| *key == MIRROR_POD_ANNOTATION || key.starts_with(APP_ARMOR_ANNOTATION_PREFIX))
        .map(to_error)
        .collect()
}
