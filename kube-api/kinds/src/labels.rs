//! Validates labels and annotations, of objects and of the metadata that they embed.

use kube_api_schema::budget::errors::is_exhausted;
use kube_api_schema::field::FieldError;
use kube_api_values::names;
use serde_json::Value;

/// The maximum total size of an object's annotations, in bytes.
const MAX_ANNOTATIONS_BYTES: usize = 256 * 1024;

/// Validates a map of labels at the field path `path`.
pub fn validate_labels(map: Option<&Value>, path: &(impl ToString + ?Sized)) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, value) in entries(map) {
        if is_exhausted() {
            break;
        }
        for message in names::label_key(key) {
            errors.push(FieldError::invalid(path.to_string(), key.as_str(), message));
        }
        for message in names::label_value(value) {
            errors.push(FieldError::invalid(path.to_string(), value, message));
        }
    }
    errors
}

/// Validates a map of annotations at the field path `path`.
pub fn validate_annotations(map: Option<&Value>, path: &(impl ToString + ?Sized)) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut size = 0;
    for (key, value) in entries(map) {
        if is_exhausted() {
            break;
        }
        for message in case_insensitive_name(key) {
            errors.push(FieldError::invalid(path.to_string(), key.as_str(), message));
        }
        size += key.len() + value.len();
    }

    if size > MAX_ANNOTATIONS_BYTES {
        errors.push(FieldError::too_long(path.to_string(), MAX_ANNOTATIONS_BYTES));
    }
    errors
}

/// Iterates over a map of strings. A value of another type counts as empty.
fn entries(map: Option<&Value>) -> impl Iterator<Item = (&String, &str)> {
    let entries = map.and_then(Value::as_object).into_iter().flatten();
    entries.map(|(key, value)| (key, value.as_str().unwrap_or_default()))
}

/// Returns the validation messages for a qualified name that may have upper case letters in its prefix.
pub(crate) fn case_insensitive_name(text: &str) -> Vec<String> {
    ignoring_case(text, names::label_key)
}

/// Returns the validation messages of `format` for the lower case form of `text`.
pub(crate) fn ignoring_case(text: &str, format: fn(&str) -> Vec<String>) -> Vec<String> {
    if text.contains(char::is_uppercase) { format(&text.to_lowercase()) } else { format(text) }
}
