use serde_json::json;

use super::*;

/// Returns the errors from compiling a schema's CEL rules.
fn compile_errors(schema: &Value) -> Vec<String> {
    compile(schema, "schema", RuleOrigin::New).1.iter().map(ToString::to_string).collect()
}

fn violations(schema: &Value, new: &Value, old: Option<&Value>) -> Vec<String> {
    let (rules, errors) = compile(schema, "schema", RuleOrigin::New);
    assert_eq!(errors, []);
    rules.unwrap().validate(new, old, &|_| {}).iter().map(ToString::to_string).collect()
}

/// The schema of upstream's conformance tests.
fn schema() -> Value {
    let numbers = |most: u32| json!({"type": "array", "maxItems": most, "items": {"type": "integer"}});
    json!({"type": "object", "properties": {
        "spec": {
            "type": "object",
            "x-kubernetes-validations": [
                {"rule": "self.x + self.y > 0"},
                {"rule": "self.firstArray.isSorted() && self.secondArray.isSorted() && ((self.firstArray.sum() + self.secondArray.sum()) % 2 == 0)"},
                {"rule": "self.largeArray.all(x, self.largeArray.all(y, y == x))"},
            ],
            "properties": {
                "x": {"type": "integer"}, "y": {"type": "integer"},
                "firstArray": numbers(1000), "secondArray": numbers(1000), "largeArray": numbers(725),
            },
        },
        "status": {
            "type": "object",
            "x-kubernetes-validations": [{"rule": "self.health == 'ok' || self.health == 'unhealthy'"}],
            "properties": {"health": {"type": "string"}},
        },
    }})
}

#[test]
fn cel_rules_validate_custom_resources() {
    let valid =
        json!({"spec": {"x": 1, "y": 0, "firstArray": [3, 4], "secondArray": [5, 10], "largeArray": [2, 2]}});
    assert_eq!(violations(&schema(), &valid, None), Vec::<String>::new());
    let errors = violations(&schema(), &json!({"spec": {"x": 0, "y": 0}, "status": {"health": "ill"}}), None);
    assert_eq!(errors[0], "spec: Invalid value: failed rule: self.x + self.y > 0");
    assert!(errors[1].contains("no such key: firstArray evaluating rule: self.firstArray.isSorted()"));
    assert!(errors[3].starts_with("status: Invalid value: failed rule: self.health"));
    let large =
        json!({"spec": {"x": 1, "y": 0, "firstArray": [], "secondArray": [], "largeArray": vec![20; 725]}});
    assert!(violations(&schema(), &large, None)[0].contains("call cost exceeds limit"));
}

#[test]
fn cel_invalid_or_expensive_rules_fail_to_compile() {
    let with = |rule: Value| {
        json!({"type": "object", "properties": {"spec": {
            "type": "object", "x-kubernetes-validations": [rule], "properties": {"x": {"type": "integer"}},
        }}})
    };
    for (rule, expected) in [
        (json!({"rule": "self.z == 100"}), "undefined field 'z'"),
        (json!({"rule": "self = 42"}), "Syntax error"),
        (json!({"rule": "self.x"}), "cel expression must evaluate to a bool"),
        (json!({"rule": " "}), "rule is not specified"),
        (
            json!({"rule": "self.x > 1", "messageExpression": "self.x"}),
            "messageExpression must evaluate to a string",
        ),
        (json!({"rule": "self.x > 1", "fieldPath": ".z"}), "must be a valid path"),
        (json!({"rule": "self.x > 1", "reason": "No"}), "Unsupported value: \"No\""),
        (json!({"rule": "self.x > 1", "reason": ""}), "Unsupported value: \"\""),
        (
            json!({"rule": "self.x > 1", "optionalOldSelf": true}),
            "may not be set if oldSelf is not used in rule",
        ),
    ] {
        let errors = compile_errors(&with(rule));
        assert!(errors.len() == 1 && errors[0].contains(expected), "{expected}: {errors:?}");
    }
    let strings = json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [
        {"rule": "self.all(s, s == 'string constant')"},
    ]});
    let expensive = json!({"type": "object", "properties": {"x": {"type": "array", "items": strings}}});
    let errors = compile_errors(&expensive);
    assert!(errors[0].starts_with("schema.properties[x].items.x-kubernetes-validations[0].rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x"), "{errors:?}");
    let uncorrelatable = json!({"type": "object", "properties": {"l": {"type": "array", "maxItems": 5, "items": {
        "type": "integer", "x-kubernetes-validations": [{"rule": "self > oldSelf"}],
    }}}});
    assert!(compile_errors(&uncorrelatable)[0].contains(
        "oldSelf cannot be used on the uncorrelatable portion of the schema within schema.properties[l]"
    ));
}

#[test]
fn cel_transition_rules_and_ratcheting_apply_on_update() {
    let schema = json!({"type": "object", "properties": {
        "n": {"type": "integer", "x-kubernetes-validations": [{"rule": "self > oldSelf"}]},
        "once": {"type": "string", "x-kubernetes-validations": [
            {"rule": "oldSelf.hasValue() || self == 'first'", "optionalOldSelf": true, "messageExpression": "'begins with ' + self"},
        ]},
        "rows": {
            "type": "array", "maxItems": 9, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
            "items": {"type": "object", "required": ["k"], "properties": {"k": {"type": "string"}, "v": {"type": "integer"}},
                "x-kubernetes-validations": [{"rule": "self.v == oldSelf.v", "fieldPath": ".v", "reason": "FieldValueForbidden", "message": "fixed"}]},
        },
        "even": {"type": "integer", "x-kubernetes-validations": [{"rule": "self % 2 == 0"}]},
    }});
    let old = json!({"n": 10, "once": "x", "rows": [{"k": "a", "v": 1}, {"k": "b", "v": 2}], "even": 3});
    assert_eq!(
        violations(&schema, &json!({"n": 1, "once": "x"}), None),
        ["once: Invalid value: \"x\": begins with x"]
    );
    let new = json!({"n": 9, "once": "y", "rows": [{"k": "b", "v": 3}, {"k": "a", "v": 1}, {"k": "c", "v": 7}], "even": 3});
    let expected = ["n: Invalid value: 9: failed rule: self > oldSelf", "rows[0].v: Forbidden: fixed"];
    assert_eq!(violations(&schema, &new, Some(&old)), expected, "what was wrong before may stay");
    let mut worse = new;
    worse["even"] = 5.into();
    assert_eq!(
        violations(&schema, &worse, Some(&old))[0],
        "even: Invalid value: 5: failed rule: self % 2 == 0"
    );
}

#[test]
fn cel_rule_errors_are_capped_at_200() {
    let even = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self % 2 == 0"}]});
    let schema =
        json!({"type": "object", "properties": {"l": {"type": "array", "maxItems": 1000, "items": even}}});
    assert_eq!(violations(&schema, &json!({"l": vec![1; 1000]}), None).len(), 200);
}

#[test]
fn cel_regex_rule_over_map_keys_fits_estimated_cost_limit() {
    let rule = json!({"rule": "self.all(key, key.matches('^([a-z0-9]([-a-z0-9]*[a-z0-9])?/)?[A-Za-z0-9]+$') && key.split('/')[0].size() < 253)"});
    let labels = json!({"type": "object", "maxProperties": 64, "additionalProperties": {"type": "string"}, "x-kubernetes-validations": [rule]});
    assert_eq!(compile_errors(&json!({"type": "object", "properties": {"labels": labels}})), [""; 0]);
}
