//! The complaints about one object.

use kube_api_schema::budget::errors::is_spent;
use kube_api_schema::field::FieldError;
use serde::Serialize;
use serde_json::{Value, json};

use super::{Path, formats, names, number, text};

/// The errors found so far.
#[derive(Default)]
pub(super) struct Errors(pub(super) Vec<FieldError>);

impl Errors {
    pub(super) fn add(&mut self, error: FieldError) {
        if !is_spent() {
            self.0.push(error);
        }
    }

    /// One error per complaint about a value.
    pub(super) fn complaints(&mut self, path: &Path<'_>, value: impl Serialize, complaints: Vec<String>) {
        for complaint in complaints.into_iter().take_while(|_| !is_spent()) {
            self.add(FieldError::invalid(path, json!(value), complaint));
        }
    }

    /// Whatever `complaints` says about the text of a field.
    pub(super) fn format(&mut self, path: &Path<'_>, key: &str, text: &str, complaints: formats::Format) {
        self.complaints(&path.to(key), text, complaints(text));
    }

    /// A number that must be a port's.
    pub(super) fn port(&mut self, path: &Path<'_>, key: &str, number: i64) {
        self.complaints(&path.to(key), number, names::port_number(number));
    }

    /// A text that must be given; whether it was.
    pub(super) fn required(&mut self, object: &Value, path: &Path<'_>, key: &str) -> bool {
        let given = !text(object, key).is_empty();
        if !given {
            self.add(FieldError::required(path.to(key), ""));
        }
        given
    }

    /// A text that must be one of these.
    pub(super) fn one_of(&mut self, object: &Value, path: &Path<'_>, key: &str, allowed: &[&str]) {
        let value = text(object, key);
        if value.is_empty() {
            self.add(FieldError::required(path.to(key), ""));
        } else if !allowed.contains(&value) {
            self.add(FieldError::not_supported(path.to(key), value, allowed));
        }
    }

    /// As [`Errors::one_of`], but it may be missing.
    pub(super) fn one_of_if_given(&mut self, object: &Value, path: &Path<'_>, key: &str, allowed: &[&str]) {
        if let Some(value) = object[key].as_str() {
            self.supported(&path.to(key), value, allowed);
        }
    }

    /// A number that must not be negative.
    pub(super) fn nonnegative(&mut self, object: &Value, path: &Path<'_>, key: &str) {
        if let Some(value) = number(object, key).filter(|n| *n < 0) {
            let detail = "must be greater than or equal to 0";
            self.add(FieldError::invalid(path.to(key), value, detail));
        }
    }

    /// A field that no update changes.
    pub(super) fn immutable(&mut self, new: &Value, old: &Value, path: &Path<'_>) {
        if new != old {
            let shown = if new.is_null() && old.is_string() { "".into() } else { new.clone() };
            self.add(FieldError::invalid(path, shown, "field is immutable"));
        }
    }

    /// A value that is invalid unless something holds.
    pub(super) fn must(&mut self, path: &Path<'_>, value: impl Serialize, holds: bool, why: &str) {
        if !holds && !is_spent() {
            self.add(FieldError::invalid(path, json!(value), why));
        }
    }

    /// A text that is unsupported unless it is one of these.
    pub(super) fn supported(&mut self, path: &Path<'_>, value: &str, allowed: &[&str]) {
        if !allowed.contains(&value) {
            self.add(FieldError::not_supported(path, value, allowed));
        }
    }

    /// A port that is a number or the name of one.
    pub(super) fn port_or_name(&mut self, port: &Value, path: &Path<'_>) {
        let complaints = match port {
            Value::String(name) => names::port_name(name),
            other => names::port_number(other.as_i64().unwrap_or_default()),
        };
        self.complaints(path, port, complaints);
    }
}
