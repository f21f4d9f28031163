//! Fields of pod templates that the compiled version of `k8s-openapi` lacks.
//!
//! Decoding would drop them, and with them what a user has asked for. So they ride in an annotation of the template, which goes wherever the
//! template does: into comparisons, hashes, revisions and pods. They are put back when an object is sent. The annotation's key is not valid,
//! so no stored object has it.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PodTemplateSpec, ReplicationController};
use kube_ctrl_informer::Field;
use memchr::memmem;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::any::Any;

const ANNOTATION: &str = "unknown fields of the spec";

/// A step into a value. Controllers add items to lists, so an item is told by its name, and by how many before it have that name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Step {
    Field(String),
    Item(Value, usize),
}

/// The way to an object, and a field of it with its value.
type Lost = (Vec<Step>, String, Value);

/// As much of a workload as leads to the spec of its pod template.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outer<'a> {
    #[serde(borrow)]
    spec: Option<Box<Outer<'a>>>,
    #[serde(borrow)]
    job_template: Option<Box<Outer<'a>>>,
    #[serde(borrow)]
    template: Option<Template<'a>>,
}

#[derive(Deserialize)]
struct Template<'a> {
    #[serde(borrow)]
    spec: Option<&'a RawValue>,
}

impl<'a> Outer<'a> {
    fn pod_spec(self) -> Option<&'a RawValue> {
        match self.template {
            Some(template) => template.spec,
            None => self.job_template.or(self.spec)?.pod_spec(),
        }
    }
}

/// Notes what the pod template of a workload has lost by being decoded from this text.
pub(super) fn keep(object: &mut dyn Any, text: &str) {
    let Some(template) = template_of(object) else { return };
    if let Some(spec) = serde_json::from_str(text).ok().and_then(Outer::pod_spec) {
        keep_of_template(template, spec.get());
    }
}

fn template_of(object: &mut dyn Any) -> Option<&mut PodTemplateSpec> {
    macro_rules! templates {
        ($($kind:ty: |$spec:ident| $template:expr),*) => {$(
            if object.is::<$kind>() {
                let spec = &mut object.downcast_mut::<$kind>()?.spec;
                spec.given()?;
                let $spec = spec.given_mut();
                return Some($template);
            }
        )*};
    }
    templates! {
        ReplicaSet: |spec| spec.template.as_mut()?,
        Deployment: |spec| &mut spec.template,
        StatefulSet: |spec| &mut spec.template,
        DaemonSet: |spec| &mut spec.template,
        Job: |spec| &mut spec.template,
        CronJob: |spec| &mut spec.job_template.spec.as_mut()?.template,
        ReplicationController: |spec| spec.template.as_mut()?
    }
    None
}

/// Notes what a template has lost whose `spec` was this text.
pub(crate) fn keep_of_template(template: &mut PodTemplateSpec, spec: &str) {
    let decoded = serde_json::to_string(&template.spec).unwrap_or_default();
    // Nearly always the text is the same but for its order, which is far cheaper to see than a tree of values.
    let sum = |text: &str| text.bytes().map(u64::from).sum::<u64>();
    if decoded.len() == spec.len() && sum(&decoded) == sum(spec) {
        return;
    }
    let ([whole, decoded], mut lost) =
        ([spec, &decoded].map(|t| serde_json::from_str(t).unwrap_or_default()), Vec::new());
    compare(&whole, &decoded, &mut Vec::new(), &mut lost);
    if !lost.is_empty() {
        lost.sort_by_cached_key(|one| json!(one).to_string());
        let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
        annotations.insert(ANNOTATION.to_owned(), json!(lost).to_string());
    }
}

fn compare(whole: &Value, decoded: &Value, way: &mut Vec<Step>, lost: &mut Vec<Lost>) {
    for (name, value) in whole.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        let Some(decoded) = decoded.get(name) else {
            lost.push((way.clone(), name.clone(), value.clone()));
            continue;
        };
        way.push(Step::Field(name.clone()));
        compare(value, decoded, way, lost);
        way.pop();
    }
    let items = whole.as_array().map_or(&[][..], Vec::as_slice);
    for (place, item) in items.iter().enumerate().filter(|(_, item)| item.is_object()) {
        let namesakes = items.iter().take(place).filter(|other| other["name"] == item["name"]).count();
        way.push(Step::Item(item["name"].clone(), namesakes));
        compare(item, &decoded[place], way, lost);
        way.pop();
    }
}

/// The text of an object of this group, with the fields where they belong.
pub(super) fn restored(group: &str, text: Vec<u8>) -> serde_json::Result<Vec<u8>> {
    if !["", "apps", "batch"].contains(&group) || memmem::find(&text, ANNOTATION.as_bytes()).is_none() {
        return Ok(text);
    }
    let mut object = serde_json::from_slice(&text)?;
    restore(&mut object);
    serde_json::to_vec(&object)
}

fn restore(object: &mut Value) {
    let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    let Some(noted) = annotations.and_then(|annotations| annotations.remove(ANNOTATION)) else {
        return object.as_object_mut().into_iter().flat_map(|fields| fields.values_mut()).for_each(restore);
    };
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|name, value| name != "annotations" || *value != json!({}));
    }
    let lost: Vec<Lost> = noted.as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    for (way, name, value) in lost {
        let place = object.get_mut("spec").and_then(|spec| way.iter().try_fold(spec, step));
        if let Some(fields) = place.and_then(Value::as_object_mut) {
            fields.insert(name, value);
        }
    }
}

fn step<'a>(value: &'a mut Value, step: &Step) -> Option<&'a mut Value> {
    match step {
        Step::Field(name) => value.get_mut(name),
        Step::Item(name, nth) => {
            value.as_array_mut()?.iter_mut().filter(|item| item["name"] == *name).nth(*nth)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::is_same;
    use crate::replicaset::pod_from_template;
    use crate::runner::{Object, lean};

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
    fn a_pod_has_the_unknown_fields_of_its_template() {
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
    fn a_change_of_an_unknown_field_is_another_template() {
        assert!(is_same(&template(spec(1)), &template(spec(1))));
        assert!(!is_same(&template(spec(1)), &template(spec(2))));
        assert_eq!(template(json!({"containers": [{"name": "c"}]})).metadata.unwrap().annotations, None);
    }
}
