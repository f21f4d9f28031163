//! Field errors for configuration validation. The messages match upstream's, because users search for them.

use std::fmt;
use std::fmt::Display;

/// A validation error for one field.
#[doc(alias = "Complaint")]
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
pub(crate) fn format_errors(errors: &[FieldError]) -> String {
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
pub(crate) struct FieldErrors(Vec<FieldError>);

impl FieldErrors {
    fn push(&mut self, field: impl Display, reason: String) {
        self.0.push(FieldError { field: field.to_string(), reason });
    }

    /// Adds an `Invalid value` error. Format `value` as upstream does: numbers as is, strings quoted,
    /// everything else as JSON.
    pub(crate) fn invalid(&mut self, field: impl Display, value: impl Display, reason: impl Display) {
        self.push(field, format!("Invalid value: {value}: {reason}"));
    }

    pub(crate) fn invalid_if(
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
    pub(crate) fn general(&mut self, reason: impl Display) {
        self.0.push(FieldError::general(reason.to_string()));
    }

    pub(crate) fn required(&mut self, field: impl Display, detail: &str) {
        let colon = if detail.is_empty() { "" } else { ": " };
        self.push(field, format!("Required value{colon}{detail}"));
    }

    pub(crate) fn duplicate(&mut self, field: impl Display, value: impl Display) {
        self.push(field, format!("Duplicate value: {value}"));
    }

    pub(crate) fn forbidden(&mut self, field: impl Display, detail: &str) {
        self.push(field, format!("Forbidden: {detail}"));
    }

    pub(crate) fn unsupported(&mut self, field: impl Display, value: &str, supported: &[&str]) {
        let quoted: Vec<_> = supported.iter().map(|value| format!("{value:?}")).collect();
        self.push(field, format!("Unsupported value: {value:?}: supported values: {}", quoted.join(", ")));
    }

    /// Adds the errors of a nested object, prefixing their field paths with `path`.
    pub(crate) fn nest(&mut self, path: impl Display, nested: Vec<FieldError>) {
        for FieldError { field, reason } in nested {
            let dot = if field.is_empty() { "" } else { "." };
            self.push(format_args!("{path}{dot}{field}"), reason);
        }
    }

    /// Returns `Err` with all collected errors, if there are any.
    pub(crate) fn into_result(self) -> Result<(), Vec<FieldError>> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0) }
    }
}

const QUALIFIED_NAME_MESSAGE: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character \
    (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const DNS_SUBDOMAIN_MESSAGE: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with \
    an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";

/// Returns the reasons why `text` is not a qualified name (`name` or `example.com/name`), the format of label
/// keys and resource names.
pub(crate) fn validate_qualified_name(text: &str) -> Vec<String> {
    let parts: Vec<_> = text.split('/').collect();
    let (prefix, name) = match parts.as_slice() {
        [name] => (None, *name),
        [prefix, name] => (Some(*prefix), *name),
        _ => {
            return vec![format!(
                "a qualified name {QUALIFIED_NAME_MESSAGE} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
            )];
        }
    };
    let mut reasons = prefix.map(validate_name_prefix).unwrap_or_default();
    if name.is_empty() {
        reasons.push("name part must be non-empty".to_owned());
    } else if name.len() > 63 {
        reasons.push("name part must be no more than 63 characters".to_owned());
    }
    if !is_valid_segment(name, |c| c.is_ascii_alphanumeric(), "-_.") {
        reasons.push(format!("name part {QUALIFIED_NAME_MESSAGE}"));
    }
    reasons
}

fn validate_name_prefix(prefix: &str) -> Vec<String> {
    let lower = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if prefix.is_empty() {
        return vec!["prefix part must be non-empty".to_owned()];
    }
    let mut reasons = Vec::new();
    if prefix.len() > 253 {
        reasons.push("prefix part must be no more than 253 characters".to_owned());
    }
    if !prefix.split('.').all(|part| is_valid_segment(part, lower, "-")) {
        reasons.push(format!("prefix part {DNS_SUBDOMAIN_MESSAGE}"));
    }
    reasons
}

/// Returns whether `text` starts and ends with an `is_alphanumeric` character, and otherwise contains only
/// such characters or those in `inner`.
fn is_valid_segment(text: &str, is_alphanumeric: impl Fn(char) -> bool, inner: &str) -> bool {
    text.starts_with(&is_alphanumeric)
        && text.chars().next_back().is_some_and(&is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || inner.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualified_name_validation_reports_upstream_messages() {
        for good in ["cpu", "example.com/gpu", "A.b_c-1", "a-b.c1/x", &"x".repeat(63)] {
            assert_eq!(validate_qualified_name(good), [""; 0], "{good}");
        }
        for (bad, reason) in [
            ("", "name part must be non-empty"),
            ("-a", "name part must consist of alphanumeric characters"),
            ("a_", "name part must consist of"),
            ("a/b/c", "a qualified name must consist of alphanumeric characters"),
            ("/b", "prefix part must be non-empty"),
            ("Example.com/b", "prefix part a lowercase RFC 1123 subdomain must consist of lower case"),
            ("a..b/c", "prefix part a lowercase RFC 1123 subdomain"),
            (&"x".repeat(64), "name part must be no more than 63 characters"),
        ] {
            assert!(
                validate_qualified_name(bad)[0].starts_with(reason),
                "{bad}: {:?}",
                validate_qualified_name(bad)
            );
        }
    }

    #[test]
    fn nested_field_errors_are_prefixed_with_parent_path() {
        let (mut part, mut whole) = (FieldErrors::default(), FieldErrors::default());
        part.required("name", "can not be empty");
        whole.nest("list[2]", part.into_result().unwrap_err());
        whole.nest("list[3]", vec![FieldError::general("not an object")]);
        let found = format_errors(&whole.into_result().unwrap_err());
        assert_eq!(found, "[list[2].name: Required value: can not be empty, list[3]: not an object]");
    }
}
