//! Validation errors of single fields, in Kubernetes' words.

use std::fmt;

use serde_json::Value;

/// What is wrong with a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FieldErrorKind {
    /// A value that must be given is missing.
    Required,
    /// The value is malformed or out of bounds.
    Invalid,
    /// The value is not one of the supported ones.
    NotSupported,
    /// The value is well-formed but not permitted here.
    Forbidden,
    /// The value must be unique and is not.
    Duplicate,
    /// The value is too long.
    TooLong,
    /// The list has too many items.
    TooMany,
    /// The value has the wrong type.
    TypeInvalid,
    /// What the value names does not exist.
    NotFound,
    /// The server failed while looking at the field.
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

    fn words(self) -> &'static str {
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

/// One field that failed validation. Its `Display` is the line a client reads, e.g.
/// `spec.replicas: Invalid value: -1: must be greater than or equal to 0`.
#[derive(Debug, Clone, PartialEq)]
pub struct FieldError {
    /// What is wrong.
    pub kind: FieldErrorKind,
    /// Where: `spec.containers[0].name`.
    pub path: String,
    /// The offending value; left out of the message by the kinds that never show it.
    pub value: Option<Value>,
    /// Why, in words; may be empty.
    pub detail: String,
}

impl FieldError {
    fn new(kind: FieldErrorKind, path: impl Into<String>, value: Option<Value>, detail: String) -> Self {
        crate::budget::errors::charged(Self { kind, path: path.into(), value, detail })
    }

    /// A value that must be given is missing.
    pub fn required(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Required, path, None, detail.into())
    }

    /// The value is malformed or out of bounds.
    pub fn invalid(path: impl Into<String>, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Invalid, path, Some(value.into()), detail.into())
    }

    /// As [`FieldError::invalid`] for a structure, which clients are shown as Go knows it.
    #[doc(hidden)]
    pub fn invalid_struct(path: impl Into<String>, fields: &[&str], value: &Value, detail: &str) -> Self {
        let detail = format!("{}: {detail}", as_go(fields, value));
        Self::new(FieldErrorKind::Invalid, path, None, detail)
    }

    /// As [`FieldError::not_supported`] for a structure, which clients are shown as Go knows it.
    #[doc(hidden)]
    pub fn not_supported_struct(
        path: impl Into<String>,
        fields: &[&str],
        value: &Value,
        supported: &[&str],
    ) -> Self {
        let mut error = Self::not_supported(path, Value::Null, supported);
        error.detail = format!("{}: {}", as_go(fields, value), error.detail);
        error.value = None;
        error
    }

    /// The value is not one of `supported`, which the message lists in the order given.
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

    /// The value is not permitted here.
    pub fn forbidden(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(FieldErrorKind::Forbidden, path, None, detail.into())
    }

    /// The value occurs twice where it must be unique.
    pub fn duplicate(path: impl Into<String>, value: impl Into<Value>) -> Self {
        Self::new(FieldErrorKind::Duplicate, path, Some(value.into()), String::new())
    }

    /// The value is longer than `max` bytes.
    pub fn too_long(path: impl Into<String>, max: usize) -> Self {
        let unit = if max == 1 { "byte" } else { "bytes" };
        Self::new(FieldErrorKind::TooLong, path, None, format!("may not be more than {max} {unit}"))
    }

    /// The list has `actual` items where `max` are allowed.
    pub fn too_many(path: impl Into<String>, actual: usize, max: usize) -> Self {
        let unit = if max == 1 { "item" } else { "items" };
        Self::new(
            FieldErrorKind::TooMany,
            path,
            Some(actual.into()),
            format!("must have at most {max} {unit}"),
        )
    }

    /// What the value names does not exist.
    pub fn not_found(path: impl Into<String>, value: impl Into<Value>) -> Self {
        Self::new(FieldErrorKind::NotFound, path, Some(value.into()), String::new())
    }

    /// The `reason` of this error's cause in a `Status`.
    pub fn reason(&self) -> &'static str {
        self.kind.reason()
    }

    /// The message without the path: what a cause in a `Status` carries as its `message`.
    pub fn body(&self) -> String {
        let mut text = self.kind.words().to_owned();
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

/// A structure with all its fields, in Go's order and with Go's names.
fn as_go(fields: &[&str], value: &Value) -> String {
    let shown = fields.iter().map(|field| {
        let capitals =
            ["api", "seL"].iter().find(|start| field.starts_with(**start)).map_or(1, |start| start.len());
        let (first, rest) = field.split_at(capitals.min(field.len()));
        let value = value.get(*field).map_or_else(|| "null".to_owned(), Value::to_string);
        format!("\"{}{rest}\":{value}", first.to_uppercase())
    });
    format!("{{{}}}", shown.collect::<Vec<_>>().join(","))
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.body())
    }
}

impl std::error::Error for FieldError {}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_read_as_kubernetes_writes_them() {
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
                FieldError::invalid_struct("spec", &["minAvailable", "x"], &json!({"minAvailable": 1}), "no"),
                r#"spec: Invalid value: {"MinAvailable":1,"X":null}: no"#,
            ),
        ];
        for (error, text) in cases {
            assert_eq!(error.to_string(), text);
        }
    }
}
