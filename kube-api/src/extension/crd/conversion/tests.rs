use serde_json::{Value, json};

use super::accept::accept;
use super::review::{answer, question};
use super::{BYTES, TOGETHER, together};

fn object(version: &str, metadata: Value) -> Value {
    json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": metadata})
}

#[test]
fn of_the_metadata_only_labels_and_annotations_change() {
    let original = object(
        "v1",
        json!({"name": "a", "uid": "u", "generation": 3, "labels": {"a": "1"}, "annotations": {"b": "1"}}),
    );
    let given = json!({"name": "a", "uid": "u", "generation": 42, "finalizers": ["x"], "labels": {"c": "2"}, "more": 1});
    let accepted = accept(&original, object("v2", given), "example.com/v2").unwrap();
    let expected = json!({"name": "a", "uid": "u", "generation": 3, "labels": {"c": "2"}});
    assert_eq!(accepted, object("v2", expected));
}

#[track_caller]
fn refused(converted: Value, expected: &str) {
    let original = object("v1", json!({"name": "a", "uid": "u"}));
    assert_eq!(accept(&original, converted, "example.com/v2").unwrap_err().words(0, 1), expected);
}

#[test]
fn what_is_not_that_object_in_that_version_is_refused() {
    let own = json!({"name": "a", "uid": "u"});
    refused(
        object("v3", own.clone()),
        "invalid object at index 0: invalid groupVersion (expected example.com/v2, received example.com/v3)",
    );
    refused(object("v2", json!({"name": "a", "uid": "x"})), "invalid object: must have the same UID: u != x");
    refused(
        object("v2", json!({"name": "b", "uid": "u"})),
        "invalid object: must have the same name: a != b",
    );
    let labelled = |labels: Value| object("v2", json!({"name": "a", "uid": "u", "labels": labels}));
    refused(
        labelled(json!({"n": 1})),
        "invalid metadata: metadata.labels[n] must be a string, but is int64 in converted object",
    );
    refused(
        labelled(json!("x")),
        "invalid metadata: invalid metadata.labels of type string in converted object",
    );
    let original = object("v1", own);
    let fault = accept(&original, labelled(json!({"-": ""})), "example.com/v2").unwrap_err();
    let words = fault.words(7, 9);
    assert!(
        words.starts_with("invalid metadata in object at index 7: metadata.labels: Invalid value"),
        "{words}"
    );
}

#[test]
fn answers_are_checked() {
    let ask = |review: &str, response: Value| {
        let body = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response});
        answer(review, "u", body.to_string().as_bytes())
    };
    let success = json!({"status": "Success"});
    let fine = json!({"uid": "u", "result": success, "convertedObjects": [{"a": 1}]});
    assert_eq!(ask("v1", fine), Ok(vec![json!({"a": 1})]));
    for (response, reason) in [
        (Value::Null, "no response provided"),
        (json!({"uid": "x", "result": success}), "expected response.uid=\"u\", got \"x\""),
        (json!({"uid": "u"}), "response.result.status was '', not 'Success'"),
        (json!({"uid": "u", "result": {"status": "Failure", "message": "no way"}}), "no way"),
    ] {
        assert_eq!(ask("v1", response).unwrap_err(), reason);
    }
    assert_eq!(ask("v1beta1", json!({"uid": "x", "result": success})), Ok(Vec::new()));
    let other = br#"{"apiVersion": "v1", "kind": "Status"}"#;
    assert_eq!(
        answer("v1", "u", other).unwrap_err(),
        "expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got v1, Kind=Status"
    );
}

#[test]
fn a_question_holds_some_objects_without_the_owners_of_their_fields() {
    let one = object("v1", json!({"name": "a", "managedFields": [{"manager": "m"}]}));
    let asked: Value = serde_json::from_str(&question("v1", "u", "example.com/v2", &[&one])).unwrap();
    assert_eq!(asked["request"]["objects"], json!([object("v1", json!({"name": "a"}))]));
    assert_eq!(asked["request"]["desiredAPIVersion"], "example.com/v2");
    let many = vec![&one; 3 * TOGETHER];
    assert_eq!(together(&many), TOGETHER);
    let large = json!({"data": "x".repeat(BYTES * 2 / 5)});
    assert_eq!(together(&[&large, &large, &large]), 2);
    let larger = json!({"data": "x".repeat(2 * BYTES)});
    assert_eq!(together(&[&larger, &larger]), 1, "none is left out");
}
