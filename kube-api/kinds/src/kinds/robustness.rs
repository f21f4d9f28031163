//! Property tests: arbitrary client input yields validation errors, never a panic.

use kube_api_schema::patch;
use kube_api_schema::schema::{FieldValidation, builtin_definitions};
use proptest::prelude::*;
use serde_json::{Map, Value};

use super::{Kinds, ResourceOrSubresource};

/// Returns real field names, so that random objects reach deeply nested code.
fn field_names() -> Vec<String> {
    let of = |d: kube_api_schema::schema::SchemaRef| {
        d.properties.iter().map(|p| p.name.clone()).collect::<Vec<_>>()
    };
    let type_names = [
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
    let mut names: Vec<String> = builtin_definitions(kube_api_schema::Level::V1_35)
        .filter(|d| d.name.starts_with("io.k8s.") && type_names.contains(&d.short_name()))
        .flat_map(of)
        .collect();
    names.extend(
        ["subsets", "endpoints", "addresses", "data", "$patch", "$retainKeys", "template"].map(str::to_owned),
    );
    names.sort();
    names.dedup();
    names
}

fn arbitrary_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        prop_oneof!["[a-zA-Z0-9/.:%*-]{0,12}", Just("RollingUpdate".to_owned()), Just("replace".to_owned())]
            .prop_map(Value::from),
    ];
    let key = prop::sample::select(field_names());
    leaf.prop_recursive(8, 96, 6, move |inner| {
        let entry = (key.clone(), inner.clone());
        prop_oneof![
            prop::collection::vec(inner, 0..4).prop_map(Value::from),
            prop::collection::vec(entry, 0..8)
                .prop_map(|e| Value::Object(e.into_iter().collect::<Map<_, _>>())),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

    #[test]
    fn arbitrary_objects_never_panic_any_kind(object in arbitrary_value(), other in arbitrary_value()) {
        let now = jiff::Timestamp::UNIX_EPOCH;
        for kind in Kinds::at(kube_api_schema::Level::V1_35).iter().chain(Kinds::at(kube_api_schema::Level::LATEST).iter()) {
            let (mut new, mut created) = (object.clone(), object.clone());
            let _ = kind.schema.check(&mut new.clone(), &[], FieldValidation::Strict);
            kind.default(&mut new);
            kind.prepare_create(&mut created);
            for target in ["", "status", "ephemeralcontainers", "resize", "finalize", "approval"].into_iter().filter_map(ResourceOrSubresource::from_subresource) {
                let mut new = new.clone();
                target.prepare(kind, &mut new, &other);
                let _ = target.validate(kind, &new, &other, &drop);
            }
            kind.to_storage(&mut new.clone());
            kind.from_storage(&mut new.clone());
            let error_count = kind.validate(&new).len() + kind.validate_update(&new, &other).len();
            prop_assert!(error_count > 0);
            prop_assert_eq!(kind.printer.cells(&new, now).len(), kind.printer.columns().len());
            let _ = patch::strategic_merge(&other, &object, &kind.schema);
        }
    }

    #[test]
    fn defaulting_is_idempotent(object in arbitrary_value()) {
        for kind in Kinds::at(kube_api_schema::Level::V1_35).iter().chain(Kinds::at(kube_api_schema::Level::LATEST).iter()) {
            let mut once = object.clone();
            kind.default(&mut once);
            let mut twice = once.clone();
            kind.default(&mut twice);
            prop_assert_eq!(once, twice);
        }
    }
}
