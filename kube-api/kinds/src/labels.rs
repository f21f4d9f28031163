//! Validates labels and annotations, of objects and of the metadata that they embed.

use kube_api_schema::budget::errors::is_exhausted;
use kube_api_schema::field::FieldError;
use kube_api_values::names;
use serde_json::{Map, Value};

/// The maximum total size of an object's annotations, in bytes.
const MAX_ANNOTATIONS_BYTES: usize = 256 * 1024;

/// Validates a map of labels at the field path `path`.
pub fn validate_labels(map: Option<&Value>, path: &(impl ToString + ?Sized)) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, value) in entries(map).take_while(|_| !is_exhausted()) {
        let keys = names::label_key(key);
        errors.extend(keys.into_iter().map(|c| FieldError::invalid(path.to_string(), key.as_str(), c)));
        let values = names::label_value(value);
        errors.extend(values.into_iter().map(|c| FieldError::invalid(path.to_string(), value, c)));
    }
    errors
}

/// Validates a map of annotations at the field path `path`.
pub fn validate_annotations(map: Option<&Value>, path: &(impl ToString + ?Sized)) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut size = 0;
    for (key, value) in entries(map).take_while(|_| !is_exhausted()) {
        let messages = case_insensitive_name(key);
        errors.extend(messages.into_iter().map(|c| FieldError::invalid(path.to_string(), key.as_str(), c)));
        size += key.len() + value.len();
    }
    if size > MAX_ANNOTATIONS_BYTES {
        errors.push(FieldError::too_long(path.to_string(), MAX_ANNOTATIONS_BYTES));
    }
    errors
}

fn entries(map: Option<&Value>) -> impl Iterator<Item = (&String, &str)> {
    let map: Option<&Map<String, Value>> = map.and_then(Value::as_object);
    map.into_iter().flatten().map(|(k, v)| (k, v.as_str().unwrap_or_default()))
}

pub(crate) fn case_insensitive_name(text: &str) -> Vec<String> {
    ignoring_case(text, names::label_key)
}

pub(crate) fn ignoring_case(text: &str, format: fn(&str) -> Vec<String>) -> Vec<String> {
    if text.contains(char::is_uppercase) { format(&text.to_lowercase()) } else { format(text) }
}
