use serde_json::{Value, json};

use super::review::{ReviewVersion, decode_response, encode_request};
use super::validate::validate_converted;
use super::{MAX_BATCH_BYTES, MAX_BATCH_OBJECTS, batch_len};

fn object(version: &str, metadata: Value) -> Value {
    json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": metadata})
}

#[test]
fn conversion_may_change_only_labels_and_annotations_in_metadata() {
    let original = object(
        "v1",
        json!({"name": "a", "uid": "u", "generation": 3, "labels": {"a": "1"}, "annotations": {"b": "1"}}),
    );
    let given = json!({"name": "a", "uid": "u", "generation": 42, "finalizers": ["x"], "labels": {"c": "2"}, "more": 1});
    let accepted = validate_converted(&original, object("v2", given), "example.com/v2").unwrap();
    let expected = json!({"name": "a", "uid": "u", "generation": 3, "labels": {"c": "2"}});
    assert_eq!(accepted, object("v2", expected));
}

#[track_caller]
fn assert_rejected(converted: Value, expected: &str) {
    let original = object("v1", json!({"name": "a", "uid": "u"}));
    assert_eq!(
        validate_converted(&original, converted, "example.com/v2").unwrap_err().message(0, 1),
        expected
    );
}

#[test]
fn conversion_rejects_wrong_version_identity_or_labels() {
    let metadata = json!({"name": "a", "uid": "u"});
    assert_rejected(
        object("v3", metadata.clone()),
        "invalid object at index 0: invalid groupVersion (expected example.com/v2, received example.com/v3)",
    );
    assert_rejected(
        object("v2", json!({"name": "a", "uid": "x"})),
        "invalid object: must have the same UID: u != x",
    );
    assert_rejected(
        object("v2", json!({"name": "b", "uid": "u"})),
        "invalid object: must have the same name: a != b",
    );
    let labelled = |labels: Value| object("v2", json!({"name": "a", "uid": "u", "labels": labels}));
    assert_rejected(
        labelled(json!({"n": 1})),
        "invalid metadata: metadata.labels[n] must be a string, but is int64 in converted object",
    );
    assert_rejected(
        labelled(json!("x")),
        "invalid metadata: invalid metadata.labels of type string in converted object",
    );
    let original = object("v1", metadata);
    let error = validate_converted(&original, labelled(json!({"-": ""})), "example.com/v2").unwrap_err();
    let message = error.message(7, 9);
    assert!(
        message.starts_with("invalid metadata in object at index 7: metadata.labels: Invalid value"),
        "{message}"
    );
}

#[test]
fn conversion_review_response_is_validated() {
    let decode = |review: &str, response: Value| {
        let body = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response});
        let review = ReviewVersion::parse(review).unwrap();
        decode_response(review, "u", body.to_string().as_bytes()).map_err(|error| error.to_string())
    };
    let success = json!({"status": "Success"});
    let valid = json!({"uid": "u", "result": success, "convertedObjects": [{"a": 1}]});
    assert_eq!(decode("v1", valid), Ok(vec![json!({"a": 1})]));
    for (response, reason) in [
        (Value::Null, "no response provided"),
        (json!({"uid": "x", "result": success}), "expected response.uid=\"u\", got \"x\""),
        (json!({"uid": "u"}), "response.result.status was '', not 'Success'"),
        (json!({"uid": "u", "result": {"status": "Failure", "message": "no way"}}), "no way"),
    ] {
        assert_eq!(decode("v1", response).unwrap_err(), reason);
    }
    assert_eq!(decode("v1beta1", json!({"uid": "x", "result": success})), Ok(Vec::new()));
    let other = br#"{"apiVersion": "v1", "kind": "Status"}"#;
    assert_eq!(
        decode_response(ReviewVersion::V1, "u", other).unwrap_err().to_string(),
        "expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got v1, Kind=Status"
    );
}

#[test]
fn conversion_request_is_batched_without_managed_fields() {
    let one = object("v1", json!({"name": "a", "managedFields": [{"manager": "m"}]}));
    let request: Value =
        serde_json::from_str(&encode_request(ReviewVersion::V1, "u", "example.com/v2", &[&one])).unwrap();
    assert_eq!(request["request"]["objects"], json!([object("v1", json!({"name": "a"}))]));
    assert_eq!(request["request"]["desiredAPIVersion"], "example.com/v2");
    let many = vec![&one; 3 * MAX_BATCH_OBJECTS];
    assert_eq!(batch_len(&many), MAX_BATCH_OBJECTS);
    let large = json!({"data": "x".repeat(MAX_BATCH_BYTES * 2 / 5)});
    assert_eq!(batch_len(&[&large, &large, &large]), 2);
    let larger = json!({"data": "x".repeat(2 * MAX_BATCH_BYTES)});
    assert_eq!(batch_len(&[&larger, &larger]), 1, "none is left out");
}
