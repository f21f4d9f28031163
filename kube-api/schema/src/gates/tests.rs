use serde_json::{Value, json};

use super::*;
use crate::schema::{builtin, builtin_definitions};

fn drop_disabled_fields(
    gates: &FeatureGates,
    definition: &str,
    mut new: Value,
    old: Option<&Value>,
) -> Value {
    let root = builtin(crate::Level::V1_35, &format!("io.k8s.api.{definition}")).unwrap();
    DisabledFieldDropper::new(gates).apply(&root, &mut new, old);
    new
}

#[test]
fn feature_gated_fields_exist_in_schemas() {
    for field in parse_gates(Level::LATEST).iter().flat_map(|gate| &gate.fields) {
        let owner = |level: &Level| builtin(*level, &format!("io.k8s.api.{}", field.owner));
        assert!(Level::ALL.iter().filter_map(owner).any(|it| it.property(field.name).is_some()), "{field:?}");
    }
}

/// Fails if a new Kubernetes version adds a field without a feature gate, which the server would accept but ignore.
#[test]
fn new_fields_in_stable_types_have_feature_gate() {
    const UNGATED_FIELDS: [&str; 3] = ["attestations", "observedGeneration", "status"];
    for &level in Level::ALL {
        let gates = parse_gates(level);
        let gated = || {
            gates.iter().filter(|gate| gate.state != FeatureGateState::Absent).flat_map(|gate| &gate.fields)
        };
        for old in builtin_definitions(crate::Level::V1_35)
            .filter(|it| it.name.contains(".v1.") || it.name.contains(".v2."))
        {
            let Some((new, owner)) = builtin(level, &old.name).zip(old.name.strip_prefix("io.k8s.api."))
            else {
                continue;
            };
            for name in new.properties.iter().map(|it| &*it.name).filter(|name| old.property(name).is_none())
            {
                let is_gated = gated().any(|field| (field.owner, field.name) == (owner, name));
                assert!(is_gated || UNGATED_FIELDS.contains(&name), "{level} {owner} {name}");
            }
        }
    }
}

#[test]
fn feature_gate_defaults_and_locks_depend_on_version() {
    let mut gates = FeatureGates::default();
    let at =
        |gates: &FeatureGates, level| gates.clone().at(level).map(|it| it.is_on("NodeDeclaredFeatures")).ok();
    assert_eq!([Level::V1_35, Level::V1_36].map(|level| at(&gates, level)), [Some(false), Some(true)]);
    gates.set("NodeDeclaredFeatures", false).unwrap();
    assert_eq!([Level::V1_36, Level::V1_37].map(|level| at(&gates, level)), [Some(false), None]);
}

#[test]
fn gated_fields_are_dropped_unless_enabled_or_in_use() {
    let job = |container: Value| json!({"spec": {"template": {"spec": {"containers": [{}, container]}}}});
    let with = job(json!({"lifecycle": {"stopSignal": "SIGINT"}}));
    let without = job(json!({"lifecycle": {}}));
    let elsewhere = json!({"spec": {"template": {"spec": {"initContainers": [{"lifecycle": {"stopSignal": "SIGHUP"}}]}}}});
    let mut gates = FeatureGates::default();
    for (old, expected) in [(None, &without), (Some(&without), &without), (Some(&elsewhere), &with)] {
        assert_eq!(&drop_disabled_fields(&gates, "batch.v1.Job", with.clone(), old), expected);
    }
    gates.set("ContainerStopSignals", true).unwrap();
    assert_eq!(drop_disabled_fields(&gates, "batch.v1.Job", with.clone(), None), with);
}

#[test]
fn gated_fields_in_map_values_are_dropped() {
    let slice = |capacity: Value| json!({"spec": {"devices": [{"capacity": {"a": capacity}}]}});
    let given = slice(json!({"value": "1", "requestPolicy": {}}));
    let gates = FeatureGates::default().at(Level::V1_35).unwrap();
    let stored = drop_disabled_fields(&gates, "resource.v1.ResourceSlice", given, None);
    assert_eq!(stored, slice(json!({"value": "1"})));
}

/// Dropping only `namespace` would make the reference point to a different data source.
#[test]
fn cross_namespace_data_source_ref_is_dropped_entirely() {
    let claim = |source: Value| {
        let claim = json!({"spec": {"dataSourceRef": source}});
        drop_disabled_fields(&FeatureGates::default(), "core.v1.PersistentVolumeClaim", claim, None)
    };
    assert_eq!(claim(json!({"name": "a", "namespace": "other"})), json!({"spec": {}}));
    assert_eq!(claim(json!({"name": "a"})), json!({"spec": {"dataSourceRef": {"name": "a"}}}));
}

#[test]
fn unknown_feature_gate_is_rejected() {
    let error = FeatureGates::default().set("Nothing", true).unwrap_err();
    assert_eq!(error.to_string(), "unrecognized feature gate: Nothing");
}

#[test]
fn disabling_a_locked_gate_is_refused() {
    for name in ["RelaxedServiceNameValidation", "DRAExtendedResource"] {
        let mut gates = FeatureGates::default();
        gates.set(name, false).unwrap();
        assert!(!gates.clone().at(Level::V1_36).unwrap().is_on(name));
        let refusal = format!("cannot set feature gate {name} to false, feature is locked to true in 1.37");
        assert_eq!(gates.at(Level::V1_37).unwrap_err().to_string(), refusal);
    }
}
