//! Preserves pod template fields that the compiled version of `k8s-openapi` lacks.
//!
//! Decoding would drop these fields and lose the user's settings. They are therefore carried in an annotation
//! on the template, which follows it into comparisons, hashes, revisions and pods, and are restored when an
//! object is written. The annotation key is invalid, so no stored object has it.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PodTemplateSpec, ReplicationController};
use kube_ctrl_informer::{Field, raw_member};
use memchr::memmem;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::any::Any;

const ANNOTATION: &str = "unknown fields of the spec";

/// One segment of a JSON path. Controllers insert list items, so an item is identified by its `name` and the
/// number of earlier items with that name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum JsonPathSegment {
    Field(String),
    Item(Value, usize),
}

/// A field dropped by decoding: the path to its parent object, its name and its value.
///
/// The annotation holds it as a JSON array. That text is part of the template's hash, so another encoding would
/// change the hashes of existing workloads.
type UnknownField = (Vec<JsonPathSegment>, String, Value);

/// Annotates a workload's pod template with the fields that were dropped when decoding `text`.
pub(super) fn preserve(object: &mut dyn Any, text: &str) {
    let Some(template) = template_of(object) else { return };
    if let Some(spec) = raw_pod_spec(text) {
        preserve_in_template(template, spec);
    }
}

/// Returns the JSON of the pod spec in a workload's template.
fn raw_pod_spec(workload: &str) -> Option<&str> {
    let spec = raw_member(workload, "spec")?;
    match raw_member(spec, "template") {
        Some(template) => raw_member(template, "spec"),
        // A CronJob has a Job's template.
        None => raw_pod_spec(raw_member(spec, "jobTemplate")?),
    }
}

/// Returns the pod template of a workload, or `None` for any other kind.
fn template_of(object: &mut dyn Any) -> Option<&mut PodTemplateSpec> {
    // The type is tested first, because a failed `downcast_mut` would keep `object` borrowed for the later branches.
    if object.is::<ReplicaSet>() {
        existing_mut(&mut object.downcast_mut::<ReplicaSet>()?.spec)?.template.as_mut()
    } else if object.is::<Deployment>() {
        Some(&mut existing_mut(&mut object.downcast_mut::<Deployment>()?.spec)?.template)
    } else if object.is::<StatefulSet>() {
        Some(&mut existing_mut(&mut object.downcast_mut::<StatefulSet>()?.spec)?.template)
    } else if object.is::<DaemonSet>() {
        Some(&mut existing_mut(&mut object.downcast_mut::<DaemonSet>()?.spec)?.template)
    } else if object.is::<Job>() {
        Some(&mut existing_mut(&mut object.downcast_mut::<Job>()?.spec)?.template)
    } else if object.is::<CronJob>() {
        let spec = existing_mut(&mut object.downcast_mut::<CronJob>()?.spec)?;
        Some(&mut spec.job_template.spec.as_mut()?.template)
    } else {
        existing_mut(&mut object.downcast_mut::<ReplicationController>()?.spec)?.template.as_mut()
    }
}

/// Returns a field's value mutably, without inserting the default if it is absent.
fn existing_mut<F: Field>(field: &mut F) -> Option<&mut F::Value> {
    if field.given().is_some() { Some(field.given_mut()) } else { None }
}

/// Annotates a pod template with the fields that were dropped when decoding its JSON `spec`.
pub(crate) fn preserve_in_template(template: &mut PodTemplateSpec, spec: &str) {
    let decoded = serde_json::to_string(&template.spec).unwrap_or_default();
    // Fast path: the original and the re-serialized JSON nearly always differ only in field order. Comparing
    // length and byte sum is far cheaper than comparing JSON trees.
    let sum = |text: &str| text.bytes().map(u64::from).sum::<u64>();
    if decoded.len() == spec.len() && sum(&decoded) == sum(spec) {
        return;
    }

    let original: Value = serde_json::from_str(spec).unwrap_or_default();
    let decoded: Value = serde_json::from_str(&decoded).unwrap_or_default();
    let mut unknown_fields = Vec::new();
    collect_unknown_fields(&original, &decoded, &mut Vec::new(), &mut unknown_fields);
    if !unknown_fields.is_empty() {
        // Templates are compared and hashed with the annotation, so it must not depend on the order of fields.
        unknown_fields.sort_by_cached_key(|field| json!(field).to_string());
        let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
        annotations.insert(ANNOTATION.to_owned(), json!(unknown_fields).to_string());
    }
}

fn collect_unknown_fields(
    original: &Value,
    decoded: &Value,
    path: &mut Vec<JsonPathSegment>,
    unknown_fields: &mut Vec<UnknownField>,
) {
    for (name, value) in original.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        let Some(decoded) = decoded.get(name) else {
            unknown_fields.push((path.clone(), name.clone(), value.clone()));
            continue;
        };
        path.push(JsonPathSegment::Field(name.clone()));
        collect_unknown_fields(value, decoded, path, unknown_fields);
        path.pop();
    }
    let items = original.as_array().map_or(&[][..], Vec::as_slice);
    for (index, item) in items.iter().enumerate().filter(|(_, item)| item.is_object()) {
        let same_name_count = items.iter().take(index).filter(|other| other["name"] == item["name"]).count();
        path.push(JsonPathSegment::Item(item["name"].clone(), same_name_count));
        collect_unknown_fields(item, &decoded[index], path, unknown_fields);
        path.pop();
    }
}

/// Moves the unknown fields from their annotation back into the pod spec of a serialized object in API group
/// `group`.
pub(super) fn restore_in_json(group: &str, text: Vec<u8>) -> serde_json::Result<Vec<u8>> {
    if !["", "apps", "batch"].contains(&group) || memmem::find(&text, ANNOTATION.as_bytes()).is_none() {
        return Ok(text);
    }
    let mut object = serde_json::from_slice(&text)?;
    restore(&mut object);
    serde_json::to_vec(&object)
}

fn restore(object: &mut Value) {
    let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    let Some(annotation) = annotations.and_then(|annotations| annotations.remove(ANNOTATION)) else {
        // A workload has the annotation on its nested pod template.
        if let Some(fields) = object.as_object_mut() {
            for value in fields.values_mut() {
                restore(value);
            }
        }
        return;
    };

    // The map of annotations may exist only because of this one.
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|name, value| name != "annotations" || *value != json!({}));
    }

    let unknown_fields: Vec<UnknownField> =
        annotation.as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    for (path, name, value) in unknown_fields {
        let parent = object.get_mut("spec").and_then(|spec| path.iter().try_fold(spec, step));
        if let Some(fields) = parent.and_then(Value::as_object_mut) {
            fields.insert(name, value);
        }
    }
}

fn step<'a>(value: &'a mut Value, step: &JsonPathSegment) -> Option<&'a mut Value> {
    match step {
        JsonPathSegment::Field(name) => value.get_mut(name),
        JsonPathSegment::Item(name, nth) => {
            value.as_array_mut()?.iter_mut().filter(|item| item["name"] == *name).nth(*nth)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::{Object, lean};
    use crate::workloads::pod_template::is_same_template;
    use crate::workloads::replicaset::pod_from_template;

    fn spec(novel: i32) -> Value {
        let mounts =
            json!([{"name": "v", "mountPath": "/a"}, {"name": "v", "mountPath": "/b", "novel": [novel]}]);
        json!({"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": [{"name": "v", "novel": {}}], "novel": "x"})
    }

    fn template(spec: Value) -> PodTemplateSpec {
        let job = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec});
        let text = json!({"spec": {"schedule": "", "jobTemplate": {"spec": {"template": job}}}}).to_string();
        let cron: CronJob = lean::read(&text).unwrap();
        let sent: Value = serde_json::from_slice(&Object::from(cron.clone()).json().unwrap()).unwrap();
        assert_eq!(sent["spec"]["jobTemplate"]["spec"]["template"], job, "an update loses nothing");
        cron.spec.value().job_template.spec.unwrap().template
    }

    #[test]
    fn pod_inherits_unknown_fields_from_template() {
        let mut pod = pod_from_template(&Job::default(), Some(&template(spec(1))));
        pod.spec
            .as_mut()
            .unwrap()
            .volumes
            .as_mut()
            .unwrap()
            .insert(0, serde_json::from_value(json!({"name": "own"})).unwrap());
        let sent: Value = serde_json::from_slice(&Object::from(pod).json().unwrap()).unwrap();
        let mut expected = spec(1);
        expected["volumes"].as_array_mut().unwrap().insert(0, json!({"name": "own"}));
        assert_eq!((&sent["spec"], sent["metadata"].get("annotations")), (&expected, None));
    }

    #[test]
    fn unknown_field_change_makes_templates_differ() {
        assert!(is_same_template(&template(spec(1)), &template(spec(1))));
        assert!(!is_same_template(&template(spec(1)), &template(spec(2))));
        assert_eq!(template(json!({"containers": [{"name": "c"}]})).metadata.unwrap().annotations, None);
    }
}
