//! Converts a pod's deprecated AppArmor annotations to `appArmorProfile` fields.

use std::collections::BTreeMap;

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::object_at;
use super::pod::{CONTAINER_LISTS, items};
use crate::kinds::validate::annotations::{APP_ARMOR_ANNOTATION_PREFIX, app_armor_profile_from_annotation};

/// Sets each container's missing `appArmorProfile` from its annotation, unless the pod-level profile is the same.
pub(super) fn fields_from_annotations(pod: &mut Value) {
    let profiles = annotated_profiles(pod);
    if profiles.is_empty() || pod.at("/spec/os/name").is_some_and(|os| os == "windows") {
        return;
    }

    let pod_profile = pod.at("/spec/securityContext/appArmorProfile").cloned();
    let Some(spec) = pod.get_mut("spec") else { return };
    for list in CONTAINER_LISTS {
        for container in items(spec, list) {
            let name = container.get("name").and_then(Value::as_str).unwrap_or_default();
            if let Some(profile) = profiles.get(name)
                && Some(profile) != pod_profile.as_ref()
                && let Some(context) = object_at(container, &["securityContext"])
            {
                context.entry("appArmorProfile").or_insert_with(|| profile.clone());
            }
        }
    }
}

/// Returns the profiles of a pod's valid AppArmor annotations, by container name.
fn annotated_profiles(pod: &Value) -> BTreeMap<String, Value> {
    let mut profiles = BTreeMap::new();
    let Some(Value::Object(annotations)) = pod.at("/metadata/annotations") else { return profiles };

    for (key, annotation) in annotations {
        if let Some(container) = key.strip_prefix(APP_ARMOR_ANNOTATION_PREFIX)
            && let Some(profile) = annotation.as_str().and_then(app_armor_profile_from_annotation)
        {
            profiles.insert(container.to_owned(), profile);
        }
    }
    profiles
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn app_armor_annotations_become_profile_fields() {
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
