use serde_json::{Value, json};

use super::*;
use crate::schema::{builtin, builtin_at, builtin_definitions};

fn written(gates: &FeatureGates, definition: &str, mut new: Value, old: Option<&Value>) -> Value {
    let root = builtin(&format!("io.k8s.api.{definition}")).unwrap();
    Dropped::new(gates).apply(&root, &mut new, old);
    new
}

#[test]
fn every_field_of_the_table_is_in_the_schemas() {
    for field in table(Level::LATEST).iter().flat_map(|gate| &gate.fields) {
        let owner = |level: &Level| builtin_at(*level, &format!("io.k8s.api.{}", field.owner));
        assert!(Level::ALL.iter().filter_map(owner).any(|it| it.property(field.name).is_some()), "{field:?}");
    }
}

/// So that a new level cannot bring a field that is accepted and ignored.
#[test]
fn what_a_level_adds_to_stable_types_has_a_gate() {
    const FREE: [&str; 3] = ["attestations", "observedGeneration", "status"];
    for &level in Level::ALL {
        let gates = table(level);
        let gated = || gates.iter().filter(|gate| gate.state != State::Absent).flat_map(|gate| &gate.fields);
        for old in builtin_definitions().filter(|it| it.name.contains(".v1.") || it.name.contains(".v2.")) {
            let Some((new, owner)) = builtin_at(level, &old.name).zip(old.name.strip_prefix("io.k8s.api."))
            else {
                continue;
            };
            for name in new.properties.iter().map(|it| &*it.name).filter(|name| old.property(name).is_none())
            {
                let is_gated = gated().any(|field| (field.owner, field.name) == (owner, name));
                assert!(is_gated || FREE.contains(&name), "{level} {owner} {name}");
            }
        }
    }
}

#[test]
fn a_level_has_its_own_defaults_and_locks() {
    let mut gates = FeatureGates::default();
    let at =
        |gates: &FeatureGates, level| gates.clone().at(level).map(|it| it.is_on("NodeDeclaredFeatures")).ok();
    assert_eq!([Level::V1_35, Level::V1_36].map(|level| at(&gates, level)), [Some(false), Some(true)]);
    gates.set("NodeDeclaredFeatures", false).unwrap();
    assert_eq!([Level::V1_36, Level::V1_37].map(|level| at(&gates, level)), [Some(false), None]);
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
