use serde_json::json;

use super::*;

#[track_caller]
fn check(schema: Value, value: Value, expected: &[&str]) {
    let schema = json!({"type": "object", "properties": {"spec": schema}});
    let found = validate(&Node::parse(&schema), &json!({"spec": value}), "");
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert_eq!(found, expected, "{schema}");
}

#[test]
fn types_are_named_as_upstream_names_them() {
    check(
        json!({"type": "integer"}),
        json!("3"),
        &[r#"spec: Invalid value: "string": spec in body must be of type integer: "string""#],
    );
    check(
        json!({"type": "object", "properties": {"a": {"type": "array", "items": {"type": "string"}}}}),
        json!({"a": ["x", 1]}),
        &[r#"spec.a[1]: Invalid value: "integer": spec.a[1] in body must be of type string: "integer""#],
    );
    check(
        json!({"x-kubernetes-int-or-string": true}),
        json!(true),
        &[r#"spec: Invalid value: "boolean": spec in body must be of type integer,string: "boolean""#],
    );
    check(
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
        check(schema, value, &[]);
    }
}

#[test]
fn limits_are_named_as_upstream_names_them() {
    check(
        json!({"type": "object", "required": ["image", "size"]}),
        json!({"size": 1}),
        &["spec.image: Required value"],
    );
    check(
        json!({"type": "string", "enum": ["a", "b"]}),
        json!("c"),
        &[r#"spec: Unsupported value: "c": supported values: "a", "b""#],
    );
    check(
        json!({"type": "string", "pattern": "^a+$", "minLength": 1}),
        json!("b"),
        &[r#"spec: Invalid value: "b": spec in body should match '^a+$'"#],
    );
    check(
        json!({"type": "string", "maxLength": 1}),
        json!("bc"),
        &["spec: Too long: may not be more than 1 byte"],
    );
    check(
        json!({"type": "integer", "minimum": 1, "maximum": 10}),
        json!(11),
        &["spec: Invalid value: 11: spec in body should be less than or equal to 10"],
    );
    check(
        json!({"type": "integer", "minimum": 1, "exclusiveMinimum": true}),
        json!(1),
        &["spec: Invalid value: 1: spec in body should be greater than 1"],
    );
    check(
        json!({"type": "array", "maxItems": 1, "items": {"type": "integer"}}),
        json!([1, 2]),
        &["spec: Too many: 2: must have at most 1 item"],
    );
    check(
        json!({"type": "string", "format": "date-time"}),
        json!("now"),
        &[r#"spec: Invalid value: "now": spec in body must be of type date-time: "now""#],
    );
}

#[test]
fn the_best_alternative_is_explained() {
    let one_of = json!({"type": "object", "oneOf": [{"required": ["a"]}, {"required": ["b"]}]});
    check(one_of.clone(), json!({"a": 1}), &[]);
    check(
        one_of.clone(),
        json!({}),
        &[
            r#"<nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found none valid"#,
            "spec.a: Required value",
        ],
    );
    check(
        one_of,
        json!({"a": 1, "b": 1}),
        &[
            r#"<nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found 2 valid alternatives"#,
        ],
    );
    check(
        json!({"type": "object", "not": {"required": ["a"]}}),
        json!({"a": 1}),
        &[r#"<nil>: Invalid value: "": "spec" must not validate the schema (not)"#],
    );
}

#[test]
fn not_every_element_of_a_long_list_is_named() {
    let schema = Node::parse(&json!({"type": "array", "items": {"type": "string"}}));
    assert_eq!(validate(&schema, &json!(vec![1; 100_000]), "").len(), MAX_COMPLAINTS);
}

#[test]
fn numbers_and_formats_are_as_lenient_as_upstream() {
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
        assert_eq!(validate(&Node::parse(&schema), &value, "").is_empty(), is_valid, "{schema} {value}");
    }
}

#[test]
fn only_values_with_an_equal_counterpart_are_ratcheted() {
    let short = json!({"type": "string", "maxLength": 1});
    let item = json!({"type": "object", "properties": {"k": {"type": "integer"}, "v": short}});
    let schema = Node::parse(&json!({"type": "object", "properties": {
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
        let errors = validate_change(&schema, &new, Some(&old), "");
        assert_eq!(errors.iter().map(|error| error.path.as_str()).collect::<Vec<_>>(), expected, "{change}");
    }
}
