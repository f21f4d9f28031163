use serde_json::json;

use super::*;

fn pod() -> SchemaRef {
    builtin(crate::Level::V1_35, "io.k8s.api.core.v1.Pod").unwrap()
}

#[test]
fn builtin_definitions_parse_and_have_descriptions() {
    let mut lines = 0;
    for definition in builtin_definitions(crate::Level::V1_35) {
        assert!(builtin(crate::Level::V1_35, &definition.name).is_some(), "{}", definition.name);
        lines = definition.line.unwrap() + definition.properties.len();
        assert!(definition.properties.windows(2).all(|w| w[0].name < w[1].name), "{}", definition.name);
    }
    assert!(lines > 3000);
    let spec = builtin(crate::Level::V1_35, "io.k8s.api.apps.v1.DeploymentSpec").unwrap();
    assert!(
        description(spec.level, spec.line.unwrap())
            .unwrap()
            .starts_with("DeploymentSpec is the specification")
    );
    let at = spec.properties.iter().position(|p| p.name == "paused").unwrap();
    assert_eq!(
        description(spec.level, spec.line.unwrap() + 1 + at),
        Some("Indicates that the deployment is paused.")
    );
}

#[test]
fn builtin_properties_have_merge_keys_and_list_types() {
    let spec = builtin(crate::Level::V1_35, "io.k8s.api.core.v1.PodSpec").unwrap();
    let containers = &spec.property("containers").unwrap().schema;
    assert!(containers.patch.merge);
    assert_eq!(containers.merge_key.as_deref(), Some("name"));
    assert_eq!(containers.list_type, Some(ListType::Map(vec!["name".into()])));
}

#[test]
fn unknown_fields_are_pruned_and_reported() {
    let mut value = json!({"spec": {"foo": 1, "containers": [{"name": "a", "imge": "b"}]}, "metadata": null});
    let strict = pod().check(&mut value.clone(), &["spec.x".into()], FieldValidation::Strict).unwrap_err();
    assert_eq!(
        strict.for_kind("Pod", "v1"),
        "Pod in version \"v1\" cannot be handled as a Pod: strict decoding error: \
         unknown field \"spec.containers[0].imge\", unknown field \"spec.foo\", duplicate field \"spec.x\""
    );
    let warnings = pod().check(&mut value, &[], FieldValidation::Warn).unwrap();
    assert_eq!(warnings.len(), 2);
    assert_eq!(value["spec"], json!({"containers": [{"name": "a", "resources": {}}]}));
}

#[test]
fn type_mismatch_errors_match_go_messages() {
    let cases = [
        (
            json!({"spec": "x"}),
            "json: cannot unmarshal string into Go struct field Pod.spec of type v1.PodSpec",
        ),
        (
            json!({"spec": {"containers": [{"name": 1}]}}),
            "json: cannot unmarshal number into Go struct field Container.spec.containers.name of type string",
        ),
        (
            json!({"spec": {"priority": 3_000_000_000_i64}}),
            "json: cannot unmarshal number 3000000000 into Go struct field PodSpec.spec.priority of type int32",
        ),
        (
            json!({"metadata": {"labels": {"a": true}}}),
            "json: cannot unmarshal bool into Go struct field ObjectMeta.metadata.labels of type string",
        ),
        (json!([]), "json: cannot unmarshal array into Go value of type v1.Pod"),
    ];
    for (mut value, text) in cases {
        let error = pod().check(&mut value, &[], FieldValidation::Warn).unwrap_err();
        assert_eq!(error.to_string(), text);
    }
}

#[test]
fn type_mismatch_has_converter_message_unless_scalar_is_expected() {
    let cases = [
        (json!({"spec": "x"}), Some("cannot restore struct from: string")),
        (json!({"spec": {"containers": {}}}), Some("cannot restore slice from map")),
        (json!({"metadata": {"labels": 1}}), Some("cannot restore map from int64")),
        (json!({"metadata": {"name": []}}), None),
    ];
    for (mut value, expected) in cases {
        let error = pod().check(&mut value, &[], FieldValidation::Warn).unwrap_err();
        let CheckError::Mismatch(mismatch) = error else { panic!("{error:?}") };
        assert_eq!(mismatch.converter_message().as_deref(), expected);
    }
}

#[test]
fn quantities_and_times_are_canonicalized() {
    let mut value = json!({
        "metadata": {"creationTimestamp": "2024-05-01T10:00:00.123+02:00"},
        "spec": {"containers": [{"name": "a", "resources": {"limits": {"cpu": 0.5, "memory": "1024Mi"}}}]},
    });
    pod().check(&mut value, &[], FieldValidation::Warn).unwrap();
    assert_eq!(value["metadata"]["creationTimestamp"], "2024-05-01T08:00:00Z");
    assert_eq!(
        value["spec"]["containers"][0]["resources"]["limits"],
        json!({"cpu": "500m", "memory": "1Gi"})
    );
}

#[test]
fn base64_fields_are_parsed_like_go() {
    let secret = builtin(crate::Level::V1_35, "io.k8s.api.core.v1.Secret").unwrap();
    let check = |text: &str| {
        let mut value = json!({"data": {"a": text}});
        let checked = secret.check(&mut value, &[], FieldValidation::Warn).map_err(|error| error.to_string());
        checked.map(|_| value["data"]["a"].as_str().unwrap().to_owned())
    };
    assert_eq!(check("aGVs\nbG8=\r\n").unwrap(), "aGVsbG8=");
    for (text, at) in [("...base64 encoded data...", 0), ("aGV", 0), ("aGVsbG8=x", 7), ("aGVsbG", 4)] {
        assert_eq!(check(text).unwrap_err(), format!("illegal base64 data at input byte {at}"), "{text}");
    }
}

#[test]
fn schema_check_keeps_zero_values_after_property_is_added() {
    let mut spec = builtin(crate::Level::V1_35, "io.k8s.api.core.v1.PodSpec").unwrap().get().clone();
    let own = Property { name: "a".to_owned(), required: false, schema: Schema::of(Type::String) };
    spec.properties.insert(0, own);
    let value = json!({"a": "", "containers": [], "hostNetwork": false});
    let mut checked = value.clone();
    spec.check(&mut checked, &[], FieldValidation::Strict).unwrap();
    assert_eq!(checked, value);
}

#[test]
fn strict_error_message_parses_back_to_unknown_fields() {
    let paths = ["spec.a", "spec.b, c"];
    let error = CheckError::Strict(paths.map(unknown_field_warning).into());
    let message = error.for_kind("Pod", "v1");

    let cause = CheckError::parse_cause(&message, "Pod", "v1").unwrap();
    assert_eq!(CheckError::parse_unknown_fields(cause).unwrap(), paths);
    assert_eq!(CheckError::parse_cause(&message, "Node", "v1"), None);
}
