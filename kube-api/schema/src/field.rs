//! Field validation errors, with the same messages as upstream's `field.Error`.

use std::fmt;

use serde_json::Value;

use crate::budget::{self, MemoryCost};

/// The minimum bytes charged per error, which keeps the number of errors below 100,000.
const MIN_ERROR_BYTES: usize = 256;
/// Limits on the errors in a response: their number, and their text size excluding the first error.
const MAX_REPORTED_ERRORS: usize = 1000;
const MAX_REPORTED_BYTES: usize = 1 << 20;

/// The type of a field validation error, like upstream's `field.ErrorType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FieldErrorKind {
    /// A required value is missing.
    Required,
    /// The value is malformed or out of bounds.
    Invalid,
    /// The value is not one of the supported ones.
    NotSupported,
    /// The value is well-formed but not permitted here.
    Forbidden,
    /// The value must be unique but is a duplicate.
    Duplicate,
    /// The value is too long.
    TooLong,
    /// The list has too many items.
    TooMany,
    /// The value has the wrong type.
    TypeInvalid,
    /// The value refers to something that does not exist.
    NotFound,
    /// An internal error occurred while validating the field.
    Internal,
}

impl FieldErrorKind {
    /// The `reason` of a cause in a `Status`, e.g. `FieldValueInvalid`.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Required => "FieldValueRequired",
            Self::Invalid => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Forbidden => "FieldValueForbidden",
            Self::Duplicate => "FieldValueDuplicate",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::TypeInvalid => "FieldValueTypeInvalid",
            Self::NotFound => "FieldValueNotFound",
            Self::Internal => "InternalError",
        }
    }

    fn message_prefix(self) -> &'static str {
        match self {
            Self::Required => "Required value",
            Self::Invalid | Self::TypeInvalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Forbidden => "Forbidden",
            Self::Duplicate => "Duplicate value",
            Self::TooLong => "Too long",
            Self::TooMany => "Too many",
            Self::NotFound => "Not found",
            Self::Internal => "Internal error",
        }
    }
}

/// A validation error on one field. `Display` gives the message that clients see, e.g.
/// `spec.replicas: Invalid value: -1: must be greater than or equal to 0`.
///
/// Messages show structures as JSON, without a diff.
#[derive(Debug, Clone, PartialEq)]
pub struct FieldError {
    /// The type of the error.
    pub kind: FieldErrorKind,
    /// The field path, such as `spec.containers[0].name`.
    pub path: String,
    /// The offending value, or `None` for error types that never show it.
    pub value: Option<Value>,
    /// A human-readable explanation, which may be empty.
    pub detail: String,
}

impl FieldError {
    fn new(kind: FieldErrorKind, path: impl Into<String>, value: Option<Value>, detail: String) -> Self {
        charge_error(Self { kind, path: path.into(), value, detail })
    }

    /// Creates an error for a missing required value.
    pub fn required(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Required, path, None, detail.into())
    }

    /// Creates an error for a malformed or out-of-bounds value.
    pub fn invalid(path: impl Into<String>, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Invalid, path, Some(value.into()), detail.into())
    }

    /// Creates an error for a value that is not in `supported`. The message lists the supported values in the
    /// given order.
    pub fn not_supported<S: fmt::Debug>(
        path: impl Into<String>,
        value: impl Into<Value>,
        supported: &[S],
    ) -> Self {
        let listed: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
        let detail = if listed.is_empty() {
            String::new()
        } else {
            format!("supported values: {}", listed.join(", "))
        };
        Self::new(FieldErrorKind::NotSupported, path, Some(value.into()), detail)
    }

    /// Creates an error for a value that is not permitted in this context.
    pub fn forbidden(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Forbidden, path, None, detail.into())
    }

    /// Creates an error for a duplicate value that must be unique.
    pub fn duplicate(path: impl Into<String>, value: impl Into<Value>) -> Self {
        Self::new(FieldErrorKind::Duplicate, path, Some(value.into()), String::new())
    }

    /// Creates an error for a value that is longer than `max` bytes.
    pub fn too_long(path: impl Into<String>, max: usize) -> Self {
        let unit = if max == 1 { "byte" } else { "bytes" };
        Self::new(FieldErrorKind::TooLong, path, None, format!("may not be more than {max} {unit}"))
    }

    /// Creates an error for a list with `actual` items where at most `max` are allowed.
    pub fn too_many(path: impl Into<String>, actual: usize, max: usize) -> Self {
        let unit = if max == 1 { "item" } else { "items" };
        Self::new(
            FieldErrorKind::TooMany,
            path,
            Some(actual.into()),
            format!("must have at most {max} {unit}"),
        )
    }

    /// Creates an error for a value that refers to something that does not exist.
    pub fn not_found(path: impl Into<String>, value: impl Into<Value>) -> Self {
        Self::new(FieldErrorKind::NotFound, path, Some(value.into()), String::new())
    }

    /// The `reason` of this error's cause in a `Status`.
    pub fn reason(&self) -> &'static str {
        self.kind.reason()
    }

    /// Returns the message without the field path, as used for the `message` of a `Status` cause.
    pub fn body(&self) -> String {
        let mut text = self.kind.message_prefix().to_owned();
        if let Some(value) = &self.value {
            text.push_str(": ");
            text.push_str(&value.to_string());
        }
        if !self.detail.is_empty() {
            text.push_str(": ");
            text.push_str(&self.detail);
        }
        text
    }
}

/// Formats a struct as upstream does: with all fields, in Go's order and with Go's names.
fn format_go_struct(fields: &[&str], value: &Value) -> String {
    let members: Vec<String> =
        fields.iter().map(|field| format!("\"{}\":{}", go_field_name(field), value[*field])).collect();
    format!("{{{}}}", members.join(","))
}

/// Returns the Go name of a JSON field. A leading initialism is all capitals, as in `APIGroup` and `SELinuxOptions`.
fn go_field_name(field: &str) -> String {
    const CAPITALIZED_PREFIXES: [&str; 2] = ["api", "seL"];

    let prefix = CAPITALIZED_PREFIXES.into_iter().find(|prefix| field.starts_with(*prefix));
    let capitals = prefix.map_or(1, str::len);
    let (first, rest) = field.split_at(capitals.min(field.len()));
    first.to_uppercase() + rest
}

/// Like [`FieldError::invalid`], for a struct value that is shown with Go's field names.
pub fn invalid_struct(path: impl Into<String>, fields: &[&str], value: &Value, detail: &str) -> FieldError {
    let detail = format!("{}: {detail}", format_go_struct(fields, value));
    FieldError::new(FieldErrorKind::Invalid, path, None, detail)
}

/// Like [`FieldError::not_supported`], for a struct value that is shown with Go's field names.
pub fn not_supported_struct(
    path: impl Into<String>,
    fields: &[&str],
    value: &Value,
    supported: &[&str],
) -> FieldError {
    let mut error = FieldError::not_supported(path, Value::Null, supported);
    error.detail = format!("{}: {}", format_go_struct(fields, value), error.detail);
    error.value = None;
    error
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.body())
    }
}

impl std::error::Error for FieldError {}

/// Runs a validation under the memory budget for validation errors. Exceeding the budget always fails the
/// validation, even if no errors remain, because some may have been missed.
pub fn with_error_budget(step: impl FnOnce() -> Vec<FieldError>) -> Vec<FieldError> {
    let (mut errors, within_budget) = budget::errors::run_limited(step);
    if !within_budget {
        errors.retain(|error| !error.is_placeholder());
    }

    let reported = reportable_count(&errors);
    if !within_budget || errors.len() > reported {
        errors.truncate(reported);
        errors.push(FieldError::truncation_notice());
    }
    errors
}

/// Returns the number of leading errors that fit in a response.
fn reportable_count(errors: &[FieldError]) -> usize {
    // The first error is always reported, whatever its size.
    let mut count = 1;
    let mut bytes = 0;
    for error in errors.iter().take(MAX_REPORTED_ERRORS).skip(1) {
        bytes += cost(error).text;
        if bytes > MAX_REPORTED_BYTES {
            break;
        }
        count += 1;
    }
    count
}

/// Charges a validation error to the memory budget and returns the error, or a placeholder once the budget is
/// exhausted. [`with_error_budget`] removes the placeholders.
pub fn charge_error(error: FieldError) -> FieldError {
    if budget::errors::spend(|| cost(&error)) {
        return error;
    }
    FieldError::placeholder(error.kind)
}

impl FieldError {
    /// Creates the stand-in for an error that exceeds the budget. It owns no heap memory, and lets the
    /// constructors stay infallible, so that validators need not know about the budget.
    fn placeholder(kind: FieldErrorKind) -> Self {
        Self { kind, path: String::new(), value: None, detail: String::new() }
    }

    /// Whether this error names no field, like those from [`Self::placeholder`].
    fn is_placeholder(&self) -> bool {
        self.path.is_empty()
    }

    /// Creates the error that ends an incomplete list. `<nil>` is how upstream prints a missing field path.
    fn truncation_notice() -> Self {
        Self {
            kind: FieldErrorKind::TooMany,
            path: "<nil>".to_owned(),
            value: None,
            detail: "too many errors, the rest is not shown".to_owned(),
        }
    }
}

/// Returns the estimated memory usage of an error, in bytes.
pub fn error_size(error: &FieldError) -> usize {
    cost(error).memory
}

fn cost(error: &FieldError) -> MemoryCost {
    let value = MemoryCost::of(error.value.as_ref().unwrap_or(&Value::Null));
    value + MemoryCost::string((error.path.len() + error.detail.len()).max(MIN_ERROR_BYTES))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn field_error_messages_match_upstream() {
        let cases = [
            (
                FieldError::invalid("spec.replicas", -1, "must be greater than or equal to 0"),
                "spec.replicas: Invalid value: -1: must be greater than or equal to 0",
            ),
            (FieldError::required("spec.containers", ""), "spec.containers: Required value"),
            (
                FieldError::not_supported("spec.dnsPolicy", "x", &["ClusterFirst", "Default"]),
                r#"spec.dnsPolicy: Unsupported value: "x": supported values: "ClusterFirst", "Default""#,
            ),
            (
                FieldError::too_long("metadata.name", 253),
                "metadata.name: Too long: may not be more than 253 bytes",
            ),
            (FieldError::duplicate("spec.x[1]", "a"), r#"spec.x[1]: Duplicate value: "a""#),
            (
                invalid_struct("spec", &["minAvailable", "x"], &json!({"minAvailable": 1}), "no"),
                r#"spec: Invalid value: {"MinAvailable":1,"X":null}: no"#,
            ),
        ];
        for (error, text) in cases {
            assert_eq!(error.to_string(), text);
        }
    }
}
