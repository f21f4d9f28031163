use serde_json::json;

use super::*;

/// What is wrong with the rules of a schema.
fn refused(schema: &Value) -> Vec<String> {
    compile(schema, "schema").1.iter().map(ToString::to_string).collect()
}

fn broken(schema: &Value, new: &Value, old: Option<&Value>) -> Vec<String> {
    let (rules, errors) = compile(schema, "schema");
    assert_eq!(errors, []);
    rules.unwrap().validate(new, old).iter().map(ToString::to_string).collect()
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
fn objects_keep_to_the_rules_of_their_definition() {
    let fine =
        json!({"spec": {"x": 1, "y": 0, "firstArray": [3, 4], "secondArray": [5, 10], "largeArray": [2, 2]}});
    assert_eq!(broken(&schema(), &fine, None), Vec::<String>::new());
    let wrong = broken(&schema(), &json!({"spec": {"x": 0, "y": 0}, "status": {"health": "ill"}}), None);
    assert_eq!(wrong[0], "spec: Invalid value: failed rule: self.x + self.y > 0");
    assert!(wrong[1].contains("no such key: firstArray evaluating rule: self.firstArray.isSorted()"));
    assert!(wrong[3].starts_with("status: Invalid value: failed rule: self.health"));
    let large =
        json!({"spec": {"x": 1, "y": 0, "firstArray": [], "secondArray": [], "largeArray": vec![20; 725]}});
    assert!(broken(&schema(), &large, None)[0].contains("call cost exceeds limit"));
}

#[test]
fn rules_that_cannot_work_are_refused_with_the_definition() {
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
        (
            json!({"rule": "self.x > 1", "optionalOldSelf": true}),
            "may not be set if oldSelf is not used in rule",
        ),
    ] {
        let errors = refused(&with(rule));
        assert!(errors.len() == 1 && errors[0].contains(expected), "{expected}: {errors:?}");
    }
    let strings = json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [
        {"rule": "self.all(s, s == 'string constant')"},
    ]});
    let dear = json!({"type": "object", "properties": {"x": {"type": "array", "items": strings}}});
    let errors = refused(&dear);
    assert!(errors[0].starts_with("schema.properties[x].items.x-kubernetes-validations[0].rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x"), "{errors:?}");
    let alone = json!({"type": "object", "properties": {"l": {"type": "array", "maxItems": 5, "items": {
        "type": "integer", "x-kubernetes-validations": [{"rule": "self > oldSelf"}],
    }}}});
    assert!(refused(&alone)[0].contains(
        "oldSelf cannot be used on the uncorrelatable portion of the schema within schema.properties[l]"
    ));
}

#[test]
fn changes_have_rules_too() {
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
        broken(&schema, &json!({"n": 1, "once": "x"}), None),
        ["once: Invalid value: \"x\": begins with x"]
    );
    let new = json!({"n": 9, "once": "y", "rows": [{"k": "b", "v": 3}, {"k": "a", "v": 1}, {"k": "c", "v": 7}], "even": 3});
    let expected = ["n: Invalid value: 9: failed rule: self > oldSelf", "rows[0].v: Forbidden: fixed"];
    assert_eq!(broken(&schema, &new, Some(&old)), expected, "what was wrong before may stay");
    let mut worse = new;
    worse["even"] = 5.into();
    assert_eq!(broken(&schema, &worse, Some(&old))[0], "even: Invalid value: 5: failed rule: self % 2 == 0");
}

#[test]
fn not_every_broken_rule_is_named() {
    let even = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self % 2 == 0"}]});
    let schema =
        json!({"type": "object", "properties": {"l": {"type": "array", "maxItems": 1000, "items": even}}});
    assert_eq!(broken(&schema, &json!({"l": vec![1; 1000]}), None).len(), 200);
}

#[test]
fn rules_about_the_keys_of_a_map_are_affordable() {
    let rule = json!({"rule": "self.all(key, key.matches('^([a-z0-9]([-a-z0-9]*[a-z0-9])?/)?[A-Za-z0-9]+$') && key.split('/')[0].size() < 253)"});
    let labels = json!({"type": "object", "maxProperties": 64, "additionalProperties": {"type": "string"}, "x-kubernetes-validations": [rule]});
    assert_eq!(refused(&json!({"type": "object", "properties": {"labels": labels}})), [""; 0]);
}
