use serde_json::json;

use super::*;

#[track_caller]
fn assert_errors(schema: Value, value: Value, expected: &[&str]) {
    let schema = json!({"type": "object", "properties": {"spec": schema}});
    let found = validate(&StructuralSchema::parse(&schema), &json!({"spec": value}), "");
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert_eq!(found, expected, "{schema}");
}

#[test]
fn schema_type_errors_match_upstream() {
    assert_errors(
        json!({"type": "integer"}),
        json!("3"),
        &[r#"spec: Invalid value: "string": spec in body must be of type integer: "string""#],
    );
    assert_errors(
        json!({"type": "object", "properties": {"a": {"type": "array", "items": {"type": "string"}}}}),
        json!({"a": ["x", 1]}),
        &[r#"spec.a[1]: Invalid value: "integer": spec.a[1] in body must be of type string: "integer""#],
    );
    assert_errors(
        json!({"x-kubernetes-int-or-string": true}),
        json!(true),
        &[r#"spec: Invalid value: "boolean": spec in body must be of type integer,string: "boolean""#],
    );
    assert_errors(
        json!({"type": "string"}),
        Value::Null,
        &[r#"spec: Invalid value: "null": spec in body must be of type string: "null""#],
    );
    for (schema, value) in [
        (json!({"type": "string", "nullable": true}), Value::Null),
        (json!({"x-kubernetes-int-or-string": true}), json!("50%")),
        (json!({"type": "integer", "format": "int32"}), json!(3.0)),
        (json!({"type": "number"}), json!(3)),
        (json!({}), json!([1, "a"])),
    ] {
        assert_errors(schema, value, &[]);
    }
}

#[test]
fn schema_constraint_errors_match_upstream() {
    assert_errors(
        json!({"type": "object", "required": ["image", "size"]}),
        json!({"size": 1}),
        &["spec.image: Required value"],
    );
    assert_errors(
        json!({"type": "string", "enum": ["a", "b"]}),
        json!("c"),
        &[r#"spec: Unsupported value: "c": supported values: "a", "b""#],
    );
    assert_errors(
        json!({"type": "string", "pattern": "^a+$", "minLength": 1}),
        json!("b"),
        &[r#"spec: Invalid value: "b": spec in body should match '^a+$'"#],
    );
    assert_errors(
        json!({"type": "string", "maxLength": 1}),
        json!("bc"),
        &["spec: Too long: may not be more than 1 byte"],
    );
    assert_errors(
        json!({"type": "integer", "minimum": 1, "maximum": 10}),
        json!(11),
        &["spec: Invalid value: 11: spec in body should be less than or equal to 10"],
    );
    assert_errors(
        json!({"type": "integer", "minimum": 1, "exclusiveMinimum": true}),
        json!(1),
        &["spec: Invalid value: 1: spec in body should be greater than 1"],
    );
    assert_errors(
        json!({"type": "array", "maxItems": 1, "items": {"type": "integer"}}),
        json!([1, 2]),
        &["spec: Too many: 2: must have at most 1 item"],
    );
    assert_errors(
        json!({"type": "string", "format": "date-time"}),
        json!("now"),
        &[r#"spec: Invalid value: "now": spec in body must be of type date-time: "now""#],
    );
}

#[test]
fn one_of_reports_errors_of_best_alternative() {
    let one_of = json!({"type": "object", "oneOf": [{"required": ["a"]}, {"required": ["b"]}]});
    assert_errors(one_of.clone(), json!({"a": 1}), &[]);
    assert_errors(
        one_of.clone(),
        json!({}),
        &[
            r#"<nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found none valid"#,
            "spec.a: Required value",
        ],
    );
    assert_errors(
        one_of,
        json!({"a": 1, "b": 1}),
        &[
            r#"<nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found 2 valid alternatives"#,
        ],
    );
    assert_errors(
        json!({"type": "object", "not": {"required": ["a"]}}),
        json!({"a": 1}),
        &[r#"<nil>: Invalid value: "": "spec" must not validate the schema (not)"#],
    );
}

#[test]
fn schema_errors_for_long_list_are_capped() {
    let schema = StructuralSchema::parse(&json!({"type": "array", "items": {"type": "string"}}));
    assert_eq!(validate(&schema, &json!(vec![1; 100_000]), "").len(), MAX_VIOLATIONS);
}

#[test]
fn number_and_format_validation_is_as_lenient_as_upstream() {
    let multiple = |of: f64| json!({"type": "number", "multipleOf": of});
    for (schema, value, is_valid) in [
        (multiple(0.1), json!(0.3), true),
        (multiple(0.01), json!(-19.99), true),
        (multiple(0.1), json!(0.35), false),
        (multiple(3.0), json!(9_007_199_254_740_993_i64), true),
        (json!({"type": "integer"}), json!(1_u64 << 63), false),
        (json!({"type": "string", "format": "ipv4"}), json!("01.1.1.1"), true),
        (json!({"type": "string", "format": "ipv4"}), json!("1.1.1.256"), false),
        (json!({"type": "string", "format": "byte"}), json!("YR=="), true),
        (json!({"type": "string", "pattern": r"^[\w-_]+$"}), json!("a-b"), true),
    ] {
        assert_eq!(
            validate(&StructuralSchema::parse(&schema), &value, "").is_empty(),
            is_valid,
            "{schema} {value}"
        );
    }
}

#[test]
fn ratcheting_skips_only_unchanged_correlated_values() {
    let short = json!({"type": "string", "maxLength": 1});
    let item = json!({"type": "object", "properties": {"k": {"type": "integer"}, "v": short}});
    let schema = StructuralSchema::parse(&json!({"type": "object", "properties": {
        "plain": short,
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": short},
        "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"], "items": item},
    }}));
    let old = json!({"plain": "aa", "set": ["aa"], "map": [{"k": 1, "v": "aa"}]});
    for (change, expected) in [
        (json!({"other": 1}), &[][..]),
        (json!({"plain": "bb"}), &["plain"]),
        (json!({"set": ["aa", "b"]}), &["set[0]"]),
        (json!({"map": [{"k": 2, "v": "aa"}, {"k": 1, "v": "aa", "w": 1}]}), &["map[0].v"]),
    ] {
        let mut new = old.clone();
        json_patch::merge(&mut new, &change);
        let errors = validate_with_ratcheting(&schema, &new, Some(&old), "");
        assert_eq!(errors.iter().map(|error| error.path.as_str()).collect::<Vec<_>>(), expected, "{change}");
    }
}
