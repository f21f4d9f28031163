//! Lenient, field-by-field decoding of objects that do not match their type.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{PartialObjectMeta, PartialObjectMetaExt};
use kube_ctrl_json::from_str;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::{JsonProjection, Key, ReadError, raw_member};

/// An object that exists but cannot be decoded.
///
/// Callers can still decode individual fields that they know are safe to use in isolation.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UndecodableObject {
    /// The object's metadata, without invalid fields and `managedFields`.
    pub metadata: ObjectMeta,
    text: Box<str>,
}

impl UndecodableObject {
    pub(crate) fn new(text: &str) -> Self {
        Self { metadata: lenient_metadata(text), text: text.into() }
    }

    /// Returns the object's namespace and name.
    pub fn key(&self) -> Key {
        Key::from(&self.metadata)
    }

    /// Decodes one field, such as `spec`, dropping its invalid parts. Returns the default if the field is missing or
    /// has the wrong type.
    pub fn part<T: DeserializeOwned + Default>(&self, field: &str) -> T {
        part(&self.text, field)
    }
}

/// Decodes the metadata of any object, dropping invalid fields and `managedFields`.
///
/// # Errors
/// Never returns an error, despite the `Result` type.
pub fn decode_metadata(text: &RawValue) -> Result<PartialObjectMeta, ReadError> {
    Ok(lenient_metadata(text.get()).into_response_partial())
}

pub(crate) fn lenient_metadata(text: &str) -> ObjectMeta {
    // `managedFields` would take most of the time.
    const METADATA: JsonProjection = JsonProjection::Within(&[("managedFields", JsonProjection::Nothing)]);

    match raw_member(text, "metadata").map(|metadata| METADATA.decode(metadata)) {
        Some(Ok(metadata)) => metadata,
        _ => ObjectMeta { managed_fields: None, ..part(text, "metadata") },
    }
}

fn part<T: DeserializeOwned + Default>(text: &str, field: &str) -> T {
    let valid = valid_members(text, field, |object| from_str::<T>(object).is_ok());
    valid.and_then(|object| from_str(&object).ok()).unwrap_or_default()
}

/// Returns the JSON object in `field` with only those members that are valid in an object by themselves.
fn valid_members(text: &str, field: &str, is_valid: fn(&str) -> bool) -> Option<String> {
    let object = raw_members(text).remove(field)?;
    let valid: Vec<String> = raw_members(object.get())
        .into_iter()
        .map(|(name, value)| format!("{}:{value}", Value::String(name)))
        .filter(|member| is_valid(&format!("{{{member}}}")))
        .collect();
    Some(format!("{{{}}}", valid.join(",")))
}

fn raw_members(text: &str) -> BTreeMap<String, &RawValue> {
    // Raw values have no depth limit, so that one field that is nested too deeply does not hide the others.
    serde_json::from_str(text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::NodeSpec;

    use super::*;

    #[test]
    fn partial_decoding_drops_only_invalid_fields() {
        let text = r#"{"metadata": {"namespace": "ns", "name": "n", "uid": "u", "labels": {"a": 1}, "generation": "x"},
            "spec": {"podCIDR": "10.0.0.0/24", "taints": 7}, "status": []}"#;
        let object = UndecodableObject::new(text);
        assert_eq!((object.key(), object.metadata.uid.as_deref()), (Key::new("ns", "n"), Some("u")));
        assert_eq!((&object.metadata.labels, object.metadata.generation), (&None, None));
        let spec: NodeSpec = object.part("spec");
        assert_eq!((spec.pod_cidr.as_deref(), spec.taints), (Some("10.0.0.0/24"), None));
        assert_eq!(object.part::<NodeSpec>("status"), NodeSpec::default());
        assert_eq!(object.part::<NodeSpec>("none"), NodeSpec::default());
    }
}
