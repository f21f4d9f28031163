//! Decodes objects from JSON.

use kube_ctrl_json::{from_str, to_string};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

/// An error from decoding an object.
pub type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// Go's zero time, which API servers serialize as `null` even where a condition requires a time.
const GO_ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Decodes an object as type `K`.
///
/// # Errors
/// Fails if the JSON cannot be deserialized as `K`.
pub fn decode<K: DeserializeOwned>(text: &RawValue) -> Result<K, ReadError> {
    decode_text(text.get())
}

pub(crate) fn decode_text<K: DeserializeOwned>(text: &str) -> Result<K, ReadError> {
    let error = match from_str(text) {
        Ok(object) => return Ok(object),
        Err(error) => error,
    };

    // The repair is rare and slow, so it is tried only after a failure. The first error names the real position.
    from_str(&with_transition_times(text)?).map_err(|_| error.into())
}

fn with_transition_times(text: &str) -> Result<String, ReadError> {
    let mut object: Value = from_str(text)?;
    fill_null_transition_times(&mut object);
    Ok(to_string(&object)?)
}

/// Replaces every null `lastTransitionTime` with Go's zero time.
fn fill_null_transition_times(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::Null if name == "lastTransitionTime" => *value = GO_ZERO_TIME.into(),
                    _ => fill_null_transition_times(value),
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                fill_null_transition_times(item);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;

    use super::*;

    #[test]
    fn null_last_transition_time_does_not_fail_decoding() {
        let read = |name: &str| {
            let condition = r#"{"type": "Ready", "status": "True", "lastTransitionTime": null, "reason": "", "message": ""}"#;
            let text = format!(
                r#"{{"metadata": {{"name": {name}, "creationTimestamp": null}}, "status": {{"conditions": [{condition}]}}}}"#
            );
            decode::<Service>(&RawValue::from_string(text).unwrap())
        };
        let service = read("\"a\"").unwrap();
        assert_eq!(service.metadata.name.as_deref(), Some("a"));
        assert_eq!(service.status.unwrap().conditions.unwrap()[0].type_, "Ready");
        assert!(
            read("7").unwrap_err().to_string().starts_with("invalid type: integer `7`"),
            "the first reason"
        );
    }
}
