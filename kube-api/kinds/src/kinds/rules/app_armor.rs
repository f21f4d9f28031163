//! AppArmor profiles that a pod's annotations name, as the fields that took their place.

use std::collections::BTreeMap;

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::object_at;
use super::pod::{CONTAINERS, items};
use crate::kinds::validate::annotations::{APP_ARMOR, app_armor_of};

/// Gives containers without a profile the one that their annotation names, unless the whole pod has it.
pub(super) fn fields_from_annotations(pod: &mut Value) {
    let annotations = pod.at("/metadata/annotations").and_then(Value::as_object).into_iter().flatten();
    let named: BTreeMap<String, Value> = annotations
        .filter_map(|(key, told)| {
            Some((key.strip_prefix(APP_ARMOR)?.to_owned(), app_armor_of(told.as_str()?)?))
        })
        .collect();
    if named.is_empty() || pod.at("/spec/os/name").is_some_and(|os| os == "windows") {
        return;
    }
    let whole = pod.at("/spec/securityContext/appArmorProfile").cloned();
    let Some(spec) = pod.get_mut("spec") else { return };
    for list in CONTAINERS {
        for container in items(spec, list) {
            let profile = named.get(container.get("name").and_then(Value::as_str).unwrap_or_default());
            let Some(profile) = profile.filter(|profile| Some(*profile) != whole.as_ref()) else { continue };
            if let Some(context) = object_at(container, &["securityContext"]) {
                context.entry("appArmorProfile").or_insert_with(|| profile.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_become_fields() {
        let mut pod = json!({
            "metadata": {"annotations": {
                "container.apparmor.security.beta.kubernetes.io/a": "localhost/x",
                "container.apparmor.security.beta.kubernetes.io/b": "runtime/default",
                "container.apparmor.security.beta.kubernetes.io/c": "unconfined",
                "container.apparmor.security.beta.kubernetes.io/d": "odd",
            }},
            "spec": {
                "securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}},
                "initContainers": [{"name": "a"}],
                "containers": [{"name": "b"}, {"name": "c", "securityContext": {"appArmorProfile": {"type": "X"}}}, {"name": "d"}],
            },
        });
        fields_from_annotations(&mut pod);
        let spec = &pod["spec"];
        let profile = json!({"type": "Localhost", "localhostProfile": "x"});
        assert_eq!(spec["initContainers"][0]["securityContext"]["appArmorProfile"], profile);
        assert_eq!(
            spec["containers"],
            json!([{"name": "b"}, {"name": "c", "securityContext": {"appArmorProfile": {"type": "X"}}}, {"name": "d"}])
        );
    }
}
