use serde_json::{Value, json};

use super::*;
use crate::schema::builtin;

fn written(gates: &FeatureGates, definition: &str, mut new: Value, old: Option<&Value>) -> Value {
    let root = builtin(&format!("io.k8s.api.{definition}")).unwrap();
    Dropped::new(gates).apply(&root, &mut new, old);
    new
}

#[test]
fn every_field_of_the_table_is_in_the_schemas() {
    let gates = table();
    assert!(ON_HERE.iter().all(|name| gates.iter().any(|gate| gate.name == *name && !gate.is_on)));
    for field in gates.iter().flat_map(|gate| &gate.fields) {
        let owner = builtin(&format!("io.k8s.api.{}", field.owner)).expect(field.owner);
        assert!(owner.property(field.name).is_some(), "{field:?}");
    }
}

#[test]
fn fields_go_unless_their_gate_is_on_or_the_object_uses_it() {
    let job = |container: Value| json!({"spec": {"template": {"spec": {"containers": [{}, container]}}}});
    let (with, without) =
        (job(json!({"lifecycle": {"stopSignal": "SIGINT"}})), job(json!({"lifecycle": {}})));
    let elsewhere = json!({"spec": {"template": {"spec": {"initContainers": [{"lifecycle": {"stopSignal": "SIGHUP"}}]}}}});
    let mut gates = FeatureGates::default();
    for (old, expected) in [(None, &without), (Some(&without), &without), (Some(&elsewhere), &with)] {
        assert_eq!(&written(&gates, "batch.v1.Job", with.clone(), old), expected);
    }
    gates.set("ContainerStopSignals", true).unwrap();
    assert_eq!(written(&gates, "batch.v1.Job", with.clone(), None), with);
}

#[test]
fn fields_are_found_in_the_values_of_maps() {
    let slice = |capacity: Value| json!({"spec": {"devices": [{"capacity": {"a": capacity}}]}});
    let given = slice(json!({"value": "1", "requestPolicy": {}}));
    let stored = written(&FeatureGates::default(), "resource.v1.ResourceSlice", given, None);
    assert_eq!(stored, slice(json!({"value": "1"})));
}

/// Without only its namespace it would name another source.
#[test]
fn a_source_in_another_namespace_goes_whole() {
    let claim = |source: Value| {
        let claim = json!({"spec": {"dataSourceRef": source}});
        written(&FeatureGates::default(), "core.v1.PersistentVolumeClaim", claim, None)
    };
    assert_eq!(claim(json!({"name": "a", "namespace": "other"})), json!({"spec": {}}));
    assert_eq!(claim(json!({"name": "a"})), json!({"spec": {"dataSourceRef": {"name": "a"}}}));
}

#[test]
fn only_gates_that_exist_are_set() {
    let error = FeatureGates::default().set("Nothing", true).unwrap_err();
    assert_eq!(error.to_string(), "unrecognized feature gate: Nothing");
}
