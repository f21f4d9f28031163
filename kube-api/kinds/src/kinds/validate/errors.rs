//! Collects the validation errors of one object.

use kube_api_schema::budget::errors::is_exhausted;
use kube_api_schema::field::FieldError;
use serde::Serialize;
use serde_json::{Value, json};

use super::{FieldPath, formats, has_items, items, names, number, text};

/// A list of field errors, like upstream's `field.ErrorList`.
#[derive(Default)]
pub(super) struct ErrorList(pub(super) Vec<FieldError>);

impl ErrorList {
    /// Adds an error, unless the memory budget for validation errors is exhausted.
    pub(super) fn add(&mut self, error: FieldError) {
        if !is_exhausted() {
            self.0.push(error);
        }
    }

    /// Adds an `Invalid` error. The value is copied only if the error budget is not exhausted.
    pub(super) fn invalid(&mut self, path: &FieldPath<'_>, value: impl Serialize, detail: &str) {
        if !is_exhausted() {
            self.add(FieldError::invalid(path, json!(value), detail));
        }
    }

    /// Adds an `Invalid` error for each message about a value.
    pub(super) fn add_invalid(&mut self, path: &FieldPath<'_>, value: impl Serialize, messages: Vec<String>) {
        for message in messages {
            if is_exhausted() {
                return;
            }
            self.add(FieldError::invalid(path, json!(value), message));
        }
    }

    /// Validates the string `text` of the field `key` against a format.
    pub(super) fn check_format(
        &mut self,
        path: &FieldPath<'_>,
        key: &str,
        text: &str,
        validate: formats::FormatValidator,
    ) {
        self.add_invalid(&path.child(key), text, validate(text));
    }

    /// Validates that `number` is a valid port number.
    pub(super) fn check_port(&mut self, path: &FieldPath<'_>, key: &str, number: i64) {
        self.add_invalid(&path.child(key), number, names::port_number(number));
    }

    /// Requires the string field `key` to be non-empty, and returns whether it is.
    pub(super) fn required(&mut self, object: &Value, path: &FieldPath<'_>, key: &str) -> bool {
        let given = !text(object, key).is_empty();
        if !given {
            self.add(FieldError::required(path.child(key), ""));
        }
        given
    }

    /// Requires the string field `key` to be non-empty and to match a format.
    pub(super) fn required_format(
        &mut self,
        object: &Value,
        path: &FieldPath<'_>,
        key: &str,
        validate: formats::FormatValidator,
    ) {
        match text(object, key) {
            "" => self.add(FieldError::required(path.child(key), "")),
            value => self.check_format(path, key, value, validate),
        }
    }

    /// Requires the string field `key` to be one of `allowed`.
    pub(super) fn one_of(&mut self, object: &Value, path: &FieldPath<'_>, key: &str, allowed: &[&str]) {
        let value = text(object, key);
        if value.is_empty() {
            self.add(FieldError::required(path.child(key), ""));
        } else if !allowed.contains(&value) {
            self.add(FieldError::not_supported(path.child(key), value, allowed));
        }
    }

    /// Like [`ErrorList::one_of`], but the field may be absent.
    pub(super) fn one_of_if_set(
        &mut self,
        object: &Value,
        path: &FieldPath<'_>,
        key: &str,
        allowed: &[&str],
    ) {
        if let Some(value) = object[key].as_str() {
            self.check_supported(&path.child(key), value, allowed);
        }
    }

    /// Validates that the number field `key` is not negative.
    pub(super) fn nonnegative(&mut self, object: &Value, path: &FieldPath<'_>, key: &str) {
        if let Some(value) = number(object, key).filter(|n| *n < 0) {
            let detail = "must be greater than or equal to 0";
            self.add(FieldError::invalid(path.child(key), value, detail));
        }
    }

    /// Validates that an update does not change a field.
    pub(super) fn immutable(&mut self, new: &Value, old: &Value, path: &FieldPath<'_>) {
        if new != old {
            let shown = if new.is_null() && old.is_string() { "".into() } else { new.clone() };
            self.add(FieldError::invalid(path, shown, "field is immutable"));
        }
    }

    /// Adds an `Invalid` error with `detail` unless `is_valid` is true.
    pub(super) fn ensure(
        &mut self,
        path: &FieldPath<'_>,
        value: impl Serialize,
        is_valid: bool,
        detail: &str,
    ) {
        if !is_valid {
            self.invalid(path, value, detail);
        }
    }

    /// Requires the list field `key` to have at least one item.
    pub(super) fn require_items(&mut self, object: &Value, path: &FieldPath<'_>, key: &str, detail: &str) {
        if !has_items(object, key) {
            self.add(FieldError::required(path.child(key), detail));
        }
    }

    /// Validates that the list field `key` contains nothing else if it contains `*`. `noun` names its items in the
    /// error message.
    pub(super) fn wildcard_alone(&mut self, object: &Value, path: &FieldPath<'_>, key: &str, noun: &str) {
        let list = items(object, key);
        if list.len() > 1 && list.iter().any(|item| item == "*") {
            let detail = format!("if '*' is present, must not specify other {noun}");
            self.add(FieldError::invalid(path.child(key), list.to_vec(), detail));
        }
    }

    /// Adds a `NotSupported` error unless `value` is one of `allowed`.
    pub(super) fn check_supported(&mut self, path: &FieldPath<'_>, value: &str, allowed: &[&str]) {
        if !allowed.contains(&value) {
            self.add(FieldError::not_supported(path, value, allowed));
        }
    }

    /// Validates a port given as a number or a name.
    pub(super) fn check_port_or_name(&mut self, port: &Value, path: &FieldPath<'_>) {
        let messages = match port {
            Value::String(name) => names::port_name(name),
            other => names::port_number(other.as_i64().unwrap_or_default()),
        };
        self.add_invalid(path, port, messages);
    }
}
