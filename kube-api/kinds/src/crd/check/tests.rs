use serde_json::json;

use super::*;

fn definition(schema: Value) -> Value {
    let names =
        json!({"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    json!({
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
        "status": {"storedVersions": ["v1"]},
    })
}

fn object(spec: Value) -> Value {
    json!({"type": "object", "properties": {"spec": spec}})
}

#[track_caller]
fn assert_errors(definition: &Value, expected: &[&str]) {
    let found: Vec<String> = validate(definition).iter().map(ToString::to_string).collect();
    assert_eq!(found, expected, "{definition}");
}

#[test]
fn crd_requires_valid_names_versions_and_schemas() {
    assert_errors(&definition(object(json!({"type": "string"}))), &[]);
    let mut wrong = definition(object(json!({"type": "string"})));
    wrong["metadata"]["name"] = "x.example.com".into();
    wrong["spec"]["scope"] = "Everywhere".into();
    wrong["spec"]["names"]["kind"] = "widget_".into();
    assert_errors(
        &wrong,
        &[
            r#"metadata.name: Invalid value: "x.example.com": must be spec.names.plural+"."+spec.group"#,
            r#"spec.scope: Unsupported value: "Everywhere": supported values: "Cluster", "Namespaced""#,
            "spec.names.kind: Invalid value: \"widget_\": may have mixed case, but should otherwise match: a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')",
        ],
    );
    let mut none = definition(json!(null));
    none["spec"]["versions"][0]["storage"] = false.into();
    let found: Vec<String> = validate(&none).iter().map(ToString::to_string).collect();
    assert_eq!(found[0], "spec.versions[0].schema.openAPIV3Schema: Required value");
    assert!(found[1].ends_with("must have exactly one version marked as storage version"), "{}", found[1]);
    none["spec"]["versions"].take();
    let found: Vec<String> = validate(&none).iter().map(ToString::to_string).collect();
    let expected =
        "spec.versions: Invalid value: null: must have exactly one version marked as storage version";
    assert!(found.iter().any(|error| error == expected), "{found:?}");
}

#[test]
fn crd_schema_must_be_structural() {
    const ROOT: &str = "spec.validation.openAPIV3Schema.properties[spec]";
    for (schema, expected) in [
        (json!({"properties": {}}), "type: Required value: must not be empty for specified object fields"),
        (json!({"type": "array"}), "items: Required value: must be specified"),
        (
            json!({"type": "object", "anyOf": [{"type": "object"}]}),
            "anyOf[0].type: Forbidden: must be empty to be structural",
        ),
        (json!({"type": "string", "$ref": "#/x"}), "$ref: Forbidden: $ref is not supported"),
        (
            json!({"type": "array", "items": {"type": "object"}, "x-kubernetes-list-type": "map"}),
            "x-kubernetes-list-map-keys: Required value: must not be empty if x-kubernetes-list-type is map",
        ),
        (
            json!({"type": "integer", "default": "x"}),
            "default: Invalid value: \"string\":  in body must be of type integer: \"string\"",
        ),
        (
            json!({"type": "object", "properties": {"a": {"type": "string"}}, "default": {"b": 1}}),
            "default: Invalid value: {\"b\":1}: must not have unknown fields",
        ),
    ] {
        assert_errors(&definition(object(schema)), &[&format!("{ROOT}.{expected}")]);
    }
    for schema in [
        json!({"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}], "pattern": "^a"}),
        json!({"x-kubernetes-preserve-unknown-fields": true}),
        json!({"type": "object", "properties": {"a": {"type": "string"}}, "oneOf": [{"required": ["a"]}, {"not": {"required": ["a"]}}]}),
        json!({"type": "object", "additionalProperties": {"type": "string"}, "default": {}}),
    ] {
        assert_errors(&definition(object(schema)), &[]);
    }
}

#[test]
fn crd_defaulting_fills_names_conversion_and_stored_versions() {
    let mut given = json!({"spec": {"names": {"plural": "widgets", "kind": "Widget"}, "versions": [{"name": "v2", "storage": true}]}});
    default(&mut given);
    record_stored_version(&mut given);
    record_stored_version(&mut given);
    assert_eq!(given["spec"]["names"]["listKind"], "WidgetList");
    assert_eq!(given["spec"]["conversion"], json!({"strategy": "None"}));
    assert_eq!(given["status"]["storedVersions"], json!(["v2"]));
}

#[test]
fn empty_string_counts_as_default_for_list_map_key() {
    let item = json!({"type": "object", "properties": {"name": {"type": "string", "default": ""}}});
    let list = json!({"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]});
    assert_errors(&definition(object(list)), &[]);
}

#[test]
fn crd_schema_rejects_unsupported_and_empty_keywords() {
    for (keyword, value) in [("$schema", "a"), ("$ref", ""), ("x-kubernetes-map-type", "")] {
        let errors = validate(&definition(object(json!({"type": "object", keyword: value}))));
        assert!(errors.iter().any(|error| error.path.ends_with(keyword)), "{keyword}: {errors:?}");
    }
}
