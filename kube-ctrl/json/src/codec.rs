//! Encodes and decodes with one serializer and one deserializer.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Result, Value};

/// Decodes JSON text.
///
/// # Errors
/// Fails if the text is not valid JSON or does not match `T`.
#[inline(never)]
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text)
}

/// Decodes a value by way of its text. `serde_json::from_value` is faster, but compiles a second decoder for `T`.
///
/// # Errors
/// Fails if the value does not match `T`.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T> {
    from_str(&to_string(value)?)
}

/// Encodes an object as JSON text.
///
/// # Errors
/// Fails if `T` cannot be represented in JSON, such as a map whose keys are not strings.
#[inline(never)]
pub fn to_string<T: Serialize>(object: &T) -> Result<String> {
    serde_json::to_string(object)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;

    #[test]
    fn from_value_agrees_with_serde_json() {
        let container = json!({"name": "c", "resources": {"limits": {"cpu": "1"}}, "livenessProbe": {"tcpSocket": {"port": 80}}});
        for pod in [
            json!({"metadata": {"name": "\"\u{e9}\n", "creationTimestamp": null}, "unknown": 0.1}),
            json!({"spec": {"containers": [container], "activeDeadlineSeconds": i64::MAX}}),
            json!({"spec": {"priority": 1.5}}),
            json!("pod"),
        ] {
            assert_eq!(from_value::<Pod>(&pod).ok(), serde_json::from_value(pod.clone()).ok(), "{pod}");
        }
    }
}
