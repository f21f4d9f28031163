//! Validates that an object returned by a conversion webhook is the original object in the requested version.

use kube_api_kinds::apply::go_type;
use kube_api_kinds::kinds::metadata::{validate_annotations, validate_labels};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use serde_json::{Map, Value};

/// The reason why an object returned by a conversion webhook is rejected. Each variant holds upstream's
/// validation message.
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
    check_type("groupVersion", version, text(&converted, "/apiVersion"))?;
    check_type("kind", text(original, "/kind"), text(&converted, "/kind"))?;

    check_identity("name", meta(original, "name"), meta(&converted, "name"))?;
    check_identity("namespace", meta(original, "namespace"), meta(&converted, "namespace"))?;
    check_identity("UID", meta(original, "uid"), meta(&converted, "uid"))?;

    let Some(metadata) = converted.get_mut("metadata") else {
        return Err(ConvertedObjectError::Metadata("missing metadata in converted object".to_owned()));
    };
    *metadata = Value::Object(restore_metadata(original, metadata.take())?);
    Ok(converted)
}

fn check_type(field: &str, expected: &str, received: &str) -> Result<(), ConvertedObjectError> {
    if expected == received {
        return Ok(());
    }
    Err(ConvertedObjectError::Type(format!("invalid {field} (expected {expected}, received {received})")))
}

fn check_identity(field: &str, expected: &str, received: &str) -> Result<(), ConvertedObjectError> {
    if expected == received {
        return Ok(());
    }
    Err(ConvertedObjectError::Identity(format!("must have the same {field}: {expected} != {received}")))
}

/// Returns the original object's metadata with the labels and annotations that the webhook returned.
fn restore_metadata(original: &Value, returned: Value) -> Result<Map<String, Value>, ConvertedObjectError> {
    let Value::Object(mut returned) = returned else {
        let message = format!("invalid metadata of type {} in converted object", go_type(&returned));
        return Err(ConvertedObjectError::Metadata(message));
    };

    let mut metadata = original["metadata"].as_object().cloned().unwrap_or_default();
    for field in [MutableMetadata::Labels, MutableMetadata::Annotations] {
        let key = field.key();
        let values = returned.remove(key).unwrap_or_default();
        if values.is_null() {
            metadata.remove(key);
            continue;
        }
        // The webhook is not to blame for what the object had before.
        if metadata.get(key) != Some(&values) {
            validate_string_map(field, &values)?;
        }
        metadata.insert(key.to_owned(), values);
    }
    Ok(metadata)
}

/// A field of `metadata` that a webhook may change.
#[derive(Clone, Copy)]
enum MutableMetadata {
    Labels,
    Annotations,
}

impl MutableMetadata {
    fn key(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Annotations => "annotations",
        }
    }
}

fn validate_string_map(field: MutableMetadata, values: &Value) -> Result<(), ConvertedObjectError> {
    let key = field.key();
    let Value::Object(map) = values else {
        let message = format!("invalid metadata.{key} of type {} in converted object", go_type(values));
        return Err(ConvertedObjectError::Metadata(message));
    };
    if let Some((name, value)) = map.iter().find(|(_, value)| !value.is_string()) {
        let ty = go_type(value);
        let message = format!("metadata.{key}[{name}] must be a string, but is {ty} in converted object");
        return Err(ConvertedObjectError::Metadata(message));
    }

    let errors = match field {
        MutableMetadata::Labels => validate_labels(Some(values), "metadata.labels"),
        // Upstream's message has this path in the singular.
        MutableMetadata::Annotations => validate_annotations(Some(values), "metadata.annotation"),
    };
    let errors: Vec<String> = errors.iter().map(FieldError::to_string).collect();
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(ConvertedObjectError::Metadata(one.clone())),
        several => Err(ConvertedObjectError::Metadata(format!("[{}]", several.join(", ")))),
    }
}
