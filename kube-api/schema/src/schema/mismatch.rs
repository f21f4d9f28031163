//! The error for a JSON value that does not fit its Go type.

use serde_json::Value;

/// A value has the wrong JSON type. `Display` gives the message of Go's JSON decoder.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TypeMismatch {
    /// The Go kind that the value has in an unstructured object.
    found: &'static str,
    expected: GoKind,
    message: String,
}

/// The kind of a Go type, as far as upstream's unstructured converter tells them apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GoKind {
    Map,
    Slice,
    Struct,
    Scalar,
}

impl TypeMismatch {
    pub(super) fn new(value: &Value, expected: GoKind, message: String) -> Self {
        let found = match value {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "int64",
            Value::String(_) => "string",
            Value::Array(_) => "slice",
            Value::Object(_) => "map",
        };
        Self { found, expected, message }
    }

    /// Returns the message of upstream's unstructured converter, which checks the result of a strategic merge patch.
    /// Returns `None` if a scalar was expected.
    pub fn converter_message(&self) -> Option<String> {
        let found = self.found;
        match self.expected {
            GoKind::Map => Some(format!("cannot restore map from {found}")),
            GoKind::Slice => Some(format!("cannot restore slice from {found}")),
            GoKind::Struct => Some(format!("cannot restore struct from: {found}")),
            GoKind::Scalar => None,
        }
    }
}
