//! Type-checks, prunes and normalizes a decoded value against its schema.

use serde_json::{Map, Value};

use super::mismatch::TypeMismatch;
use super::node::Definition;
use super::scalar::QuantityForm;
use super::walk::SchemaChecker;

const STRICT_PREFIX: &str = "strict decoding error: ";
const STRICT_SEPARATOR: &str = ", ";
const UNKNOWN_FIELD: &str = "unknown field ";

/// How unknown and duplicate fields are handled (the `fieldValidation` query parameter).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FieldValidation {
    /// Drop unknown and duplicate fields silently.
    Ignore,
    /// Drop unknown and duplicate fields, and return a warning for each.
    #[default]
    Warn,
    /// Reject the request.
    Strict,
}

impl FieldValidation {
    /// Parses the `fieldValidation` query parameter. An empty value means `Warn`, and an invalid one returns
    /// `None`.
    pub fn from_parameter(text: &str) -> Option<Self> {
        match text {
            "" | "Warn" => Some(Self::Warn),
            "Ignore" => Some(Self::Ignore),
            "Strict" => Some(Self::Strict),
            _ => None,
        }
    }
}

/// A value does not match its schema. The caller responds with 400 BadRequest and the message from
/// [`CheckError::for_kind`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// A value has the wrong JSON type.
    #[error("{0}")]
    Mismatch(TypeMismatch),
    /// A quantity, a time or base64 data does not parse. The message matches Go's JSON decoder.
    #[error("{0}")]
    Type(String),
    /// Unknown and duplicate fields under [`FieldValidation::Strict`].
    #[error("{STRICT_PREFIX}{}", .0.join(STRICT_SEPARATOR))]
    Strict(Vec<String>),
    /// The object exceeds the memory budget once the zero-valued fields that Go always serializes are added.
    /// The caller responds with 413.
    #[error("{}", crate::budget::MemoryBudgetExceeded)]
    TooLarge,
}

impl CheckError {
    /// Returns the full message for the client: `Pod in version "v1" cannot be handled as a Pod: …`.
    pub fn for_kind(&self, kind: &str, version: &str) -> String {
        format!("{}{self}", kind_prefix(kind, version))
    }

    /// Returns the cause within a message from [`for_kind`](Self::for_kind), or `None` for any other message.
    ///
    /// As upstream's does, the Status of a decoding error has no details, so a client has only its message.
    pub fn parse_cause<'m>(message: &'m str, kind: &str, version: &str) -> Option<&'m str> {
        message.strip_prefix(&kind_prefix(kind, version))
    }

    /// Returns the paths in the text of a [`Strict`](Self::Strict) error about unknown fields, or `None` for any
    /// other cause.
    pub fn parse_unknown_fields(cause: &str) -> Option<Vec<&str>> {
        let quoted = cause.strip_prefix(STRICT_PREFIX)?.strip_prefix(UNKNOWN_FIELD)?;
        let separator = format!("\"{STRICT_SEPARATOR}{UNKNOWN_FIELD}\"");
        Some(quoted.strip_circumfix('"', '"')?.split(&separator).collect())
    }
}

fn kind_prefix(kind: &str, version: &str) -> String {
    format!("{kind} in version \"{version}\" cannot be handled as a {kind}: ")
}

/// Returns the warning about the unknown field at `path`.
pub fn unknown_field_warning(path: &str) -> String {
    format!("{UNKNOWN_FIELD}\"{path}\"")
}

/// The path and value of a field that does not match its schema.
pub type MismatchedValue = (String, Value);

impl Definition {
    /// Checks types, drops unknown fields, and normalizes zero values, quantities and times as upstream does.
    /// Unless `validation` is `Ignore`, returns a warning for each unknown field and for each path in
    /// `duplicates`.
    ///
    /// Unknown fields are reported in alphabetical order, not in the order of the body.
    ///
    /// # Errors
    /// Returns [`CheckError::Mismatch`] or [`CheckError::Type`] for the first malformed value. Otherwise returns
    /// [`CheckError::Strict`] if `validation` is `Strict` and there are unknown or duplicate fields.
    pub fn check(
        &self,
        value: &mut Value,
        duplicates: &[String],
        validation: FieldValidation,
    ) -> Result<Vec<String>, CheckError> {
        let mut checker = SchemaChecker::default();
        checker.check_definition(self, value, None)?;
        let unknown = checker.unknown.iter().map(|path| unknown_field_warning(path));
        let duplicate = duplicates.iter().map(|path| format!("duplicate field \"{path}\""));
        let warnings: Vec<String> = unknown.chain(duplicate).collect();
        match validation {
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Strict if !warnings.is_empty() => Err(CheckError::Strict(warnings)),
            _ => Ok(warnings),
        }
    }

    /// Like [`Definition::check`], but removes and returns mismatched values instead of failing.
    pub fn coerce(&self, value: &mut Value) -> Vec<MismatchedValue> {
        self.coerce_with(value, QuantityForm::Canonical).mismatches
    }

    /// Like [`Definition::coerce`], but returns the paths of the unknown fields.
    pub fn coerce_and_prune(&self, value: &mut Value) -> Vec<String> {
        self.coerce_with(value, QuantityForm::Canonical).unknown
    }

    /// Normalizes a value for comparison: equal quantities become equal strings, in a form that is not meant
    /// for clients.
    pub fn normalize_for_comparison(&self, value: &mut Value) {
        self.coerce_with(value, QuantityForm::Nanos);
    }

    /// Coerces a value, and returns the checker with its findings.
    fn coerce_with(&self, value: &mut Value, quantity_form: QuantityForm) -> SchemaChecker<'_> {
        let mut checker = SchemaChecker::coercing(quantity_form);
        // This fails only if the memory budget is exhausted, which the owner of that budget reports.
        let _ = checker.check_or_remove(value, |checker, value| checker.check_definition(self, value, None));

        if value.is_null() {
            *value = Value::Object(Map::new());
        }
        checker
    }
}
