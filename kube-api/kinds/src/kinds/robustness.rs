//! Property tests: arbitrary client input yields validation errors, never a panic.

use std::sync::Arc;

use kube_api_schema::schema::{FieldValidation, builtin_definitions};
use kube_api_schema::{Level, patch};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Map, Value};

use super::{Kind, Kinds, ResourceOrSubresource};

/// The types whose field names random objects use.
const TYPE_NAMES: [&str; 9] = [
    "Pod",
    "PodSpec",
    "Container",
    "ContainerPort",
    "Volume",
    "ServiceSpec",
    "DeploymentSpec",
    "ObjectMeta",
    "Probe",
];
/// Fields of other types, and directives of strategic merge patch.
const EXTRA_FIELD_NAMES: [&str; 7] =
    ["subsets", "endpoints", "addresses", "data", "$patch", "$retainKeys", "template"];
/// The targets of an update. The empty name is the main resource.
const SUBRESOURCES: [&str; 6] = ["", "status", "ephemeralcontainers", "resize", "finalize", "approval"];

/// Returns real field names, so that random objects reach deeply nested code.
fn field_names() -> Vec<String> {
    let mut names = EXTRA_FIELD_NAMES.map(str::to_owned).to_vec();
    for definition in builtin_definitions(Level::V1_35) {
        if definition.name.starts_with("io.k8s.") && TYPE_NAMES.contains(&definition.short_name()) {
            names.extend(definition.properties.iter().map(|property| property.name.clone()));
        }
    }
    names.sort();
    names.dedup();
    names
}

fn arbitrary_value() -> impl Strategy<Value = Value> {
    const MAX_DEPTH: u32 = 8;
    const TARGET_NODES: u32 = 96;
    const EXPECTED_CHILDREN: u32 = 6;

    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        prop_oneof!["[a-zA-Z0-9/.:%*-]{0,12}", Just("RollingUpdate".to_owned()), Just("replace".to_owned())]
            .prop_map(Value::from),
    ];
    let key = prop::sample::select(field_names());
    leaf.prop_recursive(MAX_DEPTH, TARGET_NODES, EXPECTED_CHILDREN, move |inner| {
        let entry = (key.clone(), inner.clone());
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(Value::from),
            prop::collection::vec(entry, 0..8)
                .prop_map(|entries| Value::Object(entries.into_iter().collect::<Map<_, _>>())),
        ]
    })
}

/// Returns the built-in kinds of Kubernetes 1.35 and of the latest version.
fn all_kinds() -> impl Iterator<Item = &'static Arc<Kind>> {
    Kinds::at(Level::V1_35).iter().chain(Kinds::at(Level::LATEST).iter())
}

/// Prepares and validates an update of each subresource. Only a panic is a failure, so the errors are dropped.
fn update_each_subresource(kind: &Kind, new: &Value, old: &Value) {
    for target in SUBRESOURCES.into_iter().filter_map(ResourceOrSubresource::from_subresource) {
        let mut new = new.clone();
        target.prepare(kind, &mut new, old);
        let _ = target.validate(kind, &new, old, &drop);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

    #[test]
    fn arbitrary_objects_never_panic_any_kind(object in arbitrary_value(), other in arbitrary_value()) {
        let now = jiff::Timestamp::UNIX_EPOCH;
        for kind in all_kinds() {
            // These may accept or reject the object, as long as they return.
            let _ = kind.schema.check(&mut object.clone(), &[], FieldValidation::Strict);
            let _ = patch::strategic_merge(&other, &object, &kind.schema);
            kind.prepare_create(&mut object.clone());

            let mut new = object.clone();
            kind.default(&mut new);
            update_each_subresource(kind, &new, &other);
            kind.to_storage(&mut new.clone());
            kind.from_storage(&mut new.clone());

            let error_count = kind.validate(&new).len() + kind.validate_update(&new, &other).len();
            prop_assert!(error_count > 0);
            prop_assert_eq!(kind.printer.cells(&new, now).len(), kind.printer.columns().len());
        }
    }

    #[test]
    fn defaulting_is_idempotent(object in arbitrary_value()) {
        for kind in all_kinds() {
            let mut once = object.clone();
            kind.default(&mut once);
            let mut twice = once.clone();
            kind.default(&mut twice);
            prop_assert_eq!(once, twice);
        }
    }
}
