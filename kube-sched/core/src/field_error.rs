//! Field errors for configuration validation. The messages match upstream's, because users search for them.

use std::fmt;
use std::fmt::Display;

/// A validation error for one field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// The field path, such as `scoringStrategy.resources[0].weight`; empty for the whole document.
    pub field: String,
    /// The error message, such as `Invalid value: 101: not in valid range [0, 100]`.
    pub reason: String,
}

impl FieldError {
    /// Creates a validation error for the whole document.
    #[must_use]
    pub fn general(reason: impl Into<String>) -> Self {
        Self { field: String::new(), reason: reason.into() }
    }
}

impl Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => f.write_str(&self.reason),
            field => write!(f, "{field}: {}", self.reason),
        }
    }
}

/// Formats a single error as is, and multiple errors as a bracketed list.
pub fn format_errors(errors: &[FieldError]) -> String {
    match errors {
        [single] => single.to_string(),
        several => {
            let texts: Vec<_> = several.iter().map(ToString::to_string).collect();
            format!("[{}]", texts.join(", "))
        }
    }
}

/// Collects all validation errors of a document.
#[derive(Debug, Default)]
pub struct FieldErrors(Vec<FieldError>);

#[expect(missing_docs, reason = "internal")]
impl FieldErrors {
    fn push(&mut self, field: impl Display, reason: String) {
        self.0.push(FieldError { field: field.to_string(), reason });
    }

    /// Adds an `Invalid value` error. Format `value` as upstream does: numbers as is, strings quoted,
    /// everything else as JSON.
    pub fn invalid(&mut self, field: impl Display, value: impl Display, reason: impl Display) {
        self.push(field, format!("Invalid value: {value}: {reason}"));
    }

    pub fn invalid_if(
        &mut self,
        is_invalid: bool,
        field: impl Display,
        value: impl Display,
        reason: impl Display,
    ) {
        if is_invalid {
            self.invalid(field, value, reason);
        }
    }

    /// Adds an error for the whole document.
    pub fn general(&mut self, reason: impl Display) {
        self.0.push(FieldError::general(reason.to_string()));
    }

    pub fn required(&mut self, field: impl Display, detail: &str) {
        let colon = if detail.is_empty() { "" } else { ": " };
        self.push(field, format!("Required value{colon}{detail}"));
    }

    pub fn duplicate(&mut self, field: impl Display, value: impl Display) {
        self.push(field, format!("Duplicate value: {value}"));
    }

    pub fn forbidden(&mut self, field: impl Display, detail: &str) {
        self.push(field, format!("Forbidden: {detail}"));
    }

    pub fn unsupported(&mut self, field: impl Display, value: &str, supported: &[&str]) {
        let quoted: Vec<_> = supported.iter().map(|value| format!("{value:?}")).collect();
        self.push(field, format!("Unsupported value: {value:?}: supported values: {}", quoted.join(", ")));
    }

    /// Adds the errors of a nested object, prefixing their field paths with `path`.
    pub fn nest(&mut self, path: impl Display, nested: Vec<FieldError>) {
        for FieldError { field, reason } in nested {
            let dot = if field.is_empty() { "" } else { "." };
            self.push(format_args!("{path}{dot}{field}"), reason);
        }
    }

    /// Returns `Err` with all collected errors, if there are any.
    pub fn into_result(self) -> Result<(), Vec<FieldError>> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_field_errors_are_prefixed_with_parent_path() {
        let mut part = FieldErrors::default();
        let mut whole = FieldErrors::default();
        part.required("name", "can not be empty");
        whole.nest("list[2]", part.into_result().unwrap_err());
        whole.nest("list[3]", vec![FieldError::general("not an object")]);
        let found = format_errors(&whole.into_result().unwrap_err());
        assert_eq!(found, "[list[2].name: Required value: can not be empty, list[3]: not an object]");
    }
}
