//! Validates that an object returned by a conversion webhook is the original object in the requested version.

use kube_api_kinds::apply::go_type;
use kube_api_kinds::kinds::metadata::{validate_annotations, validate_labels};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use serde_json::{Map, Value};

/// The reason why an object returned by a conversion webhook is rejected.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ConvertedObjectError {
    /// The `apiVersion` or `kind` is not the requested one.
    Type(String),
    /// The name, namespace or UID differs from the original.
    Identity(String),
    /// The metadata is missing or has invalid labels or annotations.
    Metadata(String),
}

impl ConvertedObjectError {
    /// Formats upstream's error message for the object at `index` in a batch of `total` objects.
    pub(super) fn message(&self, index: usize, total: usize) -> String {
        match self {
            Self::Type(reason) if total == 1 => format!("invalid object at index {index}: {reason}"),
            Self::Identity(reason) if total == 1 => format!("invalid object: {reason}"),
            Self::Metadata(reason) if total == 1 => format!("invalid metadata: {reason}"),
            Self::Type(reason) | Self::Identity(reason) => {
                format!("invalid converted object at index {index}: {reason}")
            }
            Self::Metadata(reason) => format!("invalid metadata in object at index {index}: {reason}"),
        }
    }
}

/// Validates a converted object and restores its original metadata, except for labels and annotations.
pub(super) fn validate_converted(
    original: &Value,
    mut converted: Value,
    version: &str,
) -> Result<Value, ConvertedObjectError> {
    for (field, expected, received) in [
        ("groupVersion", version, text(&converted, "/apiVersion")),
        ("kind", text(original, "/kind"), text(&converted, "/kind")),
    ] {
        if expected != received {
            let reason = format!("invalid {field} (expected {expected}, received {received})");
            return Err(ConvertedObjectError::Type(reason));
        }
    }
    for (field, key) in [("name", "name"), ("namespace", "namespace"), ("UID", "uid")] {
        let expected = meta(original, key);
        let received = meta(&converted, key);
        if expected != received {
            return Err(ConvertedObjectError::Identity(format!(
                "must have the same {field}: {expected} != {received}"
            )));
        }
    }
    let metadata =
        restore_metadata(original, converted.get_mut("metadata")).map_err(ConvertedObjectError::Metadata)?;
    if let Some(converted) = converted.as_object_mut() {
        converted.insert("metadata".to_owned(), Value::Object(metadata));
    }
    Ok(converted)
}

fn restore_metadata(original: &Value, returned: Option<&mut Value>) -> Result<Map<String, Value>, String> {
    let returned = match returned {
        None => return Err("missing metadata in converted object".to_owned()),
        Some(Value::Object(returned)) => returned,
        Some(other) => {
            return Err(format!("invalid metadata of type {} in converted object", go_type(other)));
        }
    };
    let mut metadata = original.get("metadata").and_then(Value::as_object).cloned().unwrap_or_default();
    for key in ["labels", "annotations"] {
        match returned.remove(key).filter(|values| !values.is_null()) {
            None => metadata.remove(key),
            Some(values) => {
                if metadata.get(key) != Some(&values) {
                    validate_string_map(key, &values)?;
                }
                metadata.insert(key.to_owned(), values)
            }
        };
    }
    Ok(metadata)
}

fn validate_string_map(key: &str, values: &Value) -> Result<(), String> {
    let Value::Object(map) = values else {
        return Err(format!("invalid metadata.{key} of type {} in converted object", go_type(values)));
    };
    if let Some((name, value)) = map.iter().find(|(_, value)| !value.is_string()) {
        let ty = go_type(value);
        return Err(format!("metadata.{key}[{name}] must be a string, but is {ty} in converted object"));
    }
    let errors = match key {
        "labels" => validate_labels(Some(values), "metadata.labels"),
        _ => validate_annotations(Some(values), "metadata.annotation"),
    };
    let errors: Vec<String> = errors.iter().map(FieldError::to_string).collect();
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        several => Err(format!("[{}]", several.join(", "))),
    }
}
