//! Annotations of pods that mean something: some still do, others say what fields say today.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::{Errors, Path, Reach, SPEC, each, formats, has, items, text};

/// What the name of a container follows in annotations about its AppArmor profile.
pub(in crate::kinds) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
/// As [`APP_ARMOR`], for seccomp.
pub(in crate::kinds) const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
/// The seccomp profile of the whole pod.
pub(in crate::kinds) const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// Marks the copy of a pod that a node has from a file.
pub(super) const MIRROR: &str = "kubernetes.io/config.mirror";

const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// What is wrong with the annotations of a pod or a template, which lie at `path`.
pub(super) fn annotations(errors: &mut Errors, pod: &Value, path: &Path<'_>) {
    const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
    let mut containers = None;
    for (key, value) in pod.at("/metadata/annotations").and_then(Value::as_object).into_iter().flatten() {
        let value = value.as_str().unwrap_or_default();
        if key == COST && value.parse::<i32>().is_err() {
            errors.add(FieldError::invalid(path.key(key), value, "must be a 32bit integer"));
        }
        let why = "must set spec.nodeName if mirror pod annotation is set";
        errors.must(&path.key(key), value, key != MIRROR || has(&pod["spec"], "nodeName"), why);
        if key == SECCOMP_OF_POD || key.starts_with(SECCOMP) {
            errors.complaints(&path.to(key), value, seccomp(value));
        }
        let Some(name) = key.strip_prefix(APP_ARMOR) else { continue };
        if !containers.get_or_insert_with(|| names(pod)).contains(name) {
            errors.add(FieldError::invalid(path.key(key), name, "container not found"));
        }
        let known = matches!(value, "" | "runtime/default" | "unconfined") || value.starts_with("localhost/");
        if !known {
            let detail = format!("invalid AppArmor profile name: {value:?}");
            errors.add(FieldError::invalid(path.key(key), value, detail));
        }
    }
}

/// The names of all containers.
fn names(pod: &Value) -> BTreeSet<&str> {
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    CONTAINERS.iter().flat_map(|list| items(spec, list)).map(|container| text(container, "name")).collect()
}

/// What the old annotations said, which nobody reads any more, must not contradict the fields of a new pod.
pub(super) fn match_fields(errors: &mut Errors, pod: &Value, _: &Path<'_>) {
    let is_profile =
        |key: &String| key == SECCOMP_OF_POD || key.starts_with(SECCOMP) || key.starts_with(APP_ARMOR);
    let Some(annotations) =
        pod["metadata"]["annotations"].as_object().filter(|all| all.keys().any(is_profile))
    else {
        return;
    };
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    let context = "securityContext";
    let of_pod = spec.get(context).unwrap_or(&Value::Null);
    let said = |key: &str| annotations.get(key).and_then(Value::as_str);
    let mut compare =
        |told: Option<&str>, profile: Option<&Value>, (path, field): (Path<'_>, &str), kind: &Kind| {
            if let (Some(told), Some(profile)) = (told, profile)
                && let Some(wrong) = contradiction(told, profile, kind)
            {
                let detail = format!("{} {} in annotation and field must match", kind.name, wrong.1);
                errors.add(FieldError::forbidden(format!("{path}.{context}.{field}.{}", wrong.0), detail));
            }
        };
    compare(said(SECCOMP_OF_POD), of_pod.get("seccompProfile"), (*SPEC, "seccompProfile"), &KINDS[0]);
    for list in CONTAINERS {
        for (path, container) in each(spec, SPEC, list) {
            let name = text(container, "name");
            let own = |field: &str| container.at(&format!("/{context}/{field}"));
            let told = |prefix: &str| said(&format!("{prefix}{name}"));
            compare(told(SECCOMP), own("seccompProfile"), (path, "seccompProfile"), &KINDS[0]);
            let profile = own("appArmorProfile").or_else(|| of_pod.get("appArmorProfile"));
            compare(told(APP_ARMOR), profile, (path, "appArmorProfile"), &KINDS[1]);
        }
    }
}

/// A kind of profile, and how annotations called the runtime's own.
struct Kind {
    name: &'static str,
    runtime: &'static [&'static str],
}

const KINDS: [Kind; 2] = [
    Kind { name: "seccomp", runtime: &["runtime/default", "docker/default"] },
    Kind { name: "apparmor", runtime: &["runtime/default"] },
];

/// The field that an annotation contradicts, and what it holds.
fn contradiction(told: &str, profile: &Value, kind: &Kind) -> Option<(&'static str, &'static str)> {
    let file = profile.get("localhostProfile").and_then(Value::as_str);
    match text(profile, "type") {
        "Unconfined" if told != "unconfined" => Some(("type", "type")),
        "RuntimeDefault" if !kind.runtime.contains(&told) => Some(("type", "type")),
        "Localhost" => match told.strip_prefix("localhost/") {
            None => Some(("type", "type")),
            Some(named) if Some(named) != file => Some(("localhostProfile", "profile")),
            Some(_) => None,
        },
        _ => None,
    }
}

/// The profile that an old annotation means.
pub(in crate::kinds) fn app_armor_of(annotation: &str) -> Option<Value> {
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

fn seccomp(profile: &str) -> Vec<String> {
    let is_known = matches!(profile, "runtime/default" | "docker/default" | "unconfined");
    profile
        .strip_prefix("localhost/")
        .map_or_else(|| formats::complaint(is_known, "must be a valid seccomp profile"), formats::descending)
}

/// What confines a pod, and whose it is, stays as it was admitted.
pub(super) fn kept(now: &Value, then: &Value) -> Vec<FieldError> {
    let keys = |all| Value::as_object(all).into_iter().flat_map(Map::keys);
    let changed = keys(then).filter(|key| now[*key] != then[*key]).map(|key| (key, "remove or update"));
    let added = keys(now).filter(|key| !has(then, key)).map(|key| (key, "add"));
    let refusal = |(key, verb): (&String, &str)| {
        let what = if key == MIRROR { "mirror pod annotation" } else { "AppArmor annotations" };
        FieldError::forbidden(format!("metadata.annotations[{key}]"), format!("may not {verb} {what}"))
    };
    changed
        .chain(added)
        .filter(|(key, _)| *key == MIRROR || key.starts_with(APP_ARMOR))
        .map(refusal)
        .collect()
}
