//! Brings a decoded value into the shape of its definition.

use serde_json::{Map, Value};

use super::node::Definition;
use super::walk::Walk;

/// What to do about fields nobody knows and keys that occur twice (the `fieldValidation` parameter).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FieldValidation {
    /// Drop them silently.
    Ignore,
    /// Drop them and warn.
    #[default]
    Warn,
    /// Refuse the request.
    Strict,
}

impl FieldValidation {
    /// The value of the query parameter; empty means `Warn`. `None`: not a valid value.
    pub fn from_parameter(text: &str) -> Option<Self> {
        match text {
            "" | "Warn" => Some(Self::Warn),
            "Ignore" => Some(Self::Ignore),
            "Strict" => Some(Self::Strict),
            _ => None,
        }
    }
}

/// A value that does not fit its schema. The caller answers 400 BadRequest; [`CheckError::for_kind`] is the whole message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// A value of the wrong type, as Go's decoder words it.
    #[error("{0}")]
    Type(String),
    /// Unknown and duplicate fields under [`FieldValidation::Strict`].
    #[error("strict decoding error: {}", .0.join(", "))]
    Strict(Vec<String>),
    /// With the fields that are always written the object takes too much memory. The caller answers 413.
    #[error("{}", crate::budget::Exceeded)]
    TooLarge,
}

impl CheckError {
    /// The message a client gets: `Pod in version "v1" cannot be handled as a Pod: …`.
    pub fn for_kind(&self, kind: &str, version: &str) -> String {
        format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {self}")
    }
}

/// A value that does not fit its schema, and where it was.
#[doc(hidden)]
pub type Fault = (String, Value);

impl Definition {
    /// Checks types, drops unknown fields, and writes zeros, quantities and times as upstream does. Returns warnings: one per
    /// unknown field and per duplicate (the paths found while decoding) unless `Ignore` was asked for.
    ///
    /// # Errors
    /// [`CheckError::Type`] for the first value of a wrong type, otherwise [`CheckError::Strict`] when `Strict` was asked for
    /// and there is something to complain about.
    pub fn check(
        &self,
        value: &mut Value,
        duplicates: &[String],
        validation: FieldValidation,
    ) -> Result<Vec<String>, CheckError> {
        let mut walk = Walk::default();
        walk.definition(self, value, None)?;
        let unknown = walk.unknown.iter().map(|path| format!("unknown field \"{path}\""));
        let duplicate = duplicates.iter().map(|path| format!("duplicate field \"{path}\""));
        let found: Vec<String> = unknown.chain(duplicate).collect();
        match validation {
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Strict if !found.is_empty() => Err(CheckError::Strict(found)),
            _ => Ok(found),
        }
    }

    /// As [`Definition::check`], but takes out what does not fit instead of refusing it, and returns that.
    #[doc(hidden)]
    pub fn mend(&self, value: &mut Value) -> Vec<Fault> {
        self.mend_with(value, false).0
    }

    /// As [`Definition::mend`], but returns the paths of the unknown fields.
    #[doc(hidden)]
    pub fn mend_and_prune(&self, value: &mut Value) -> Vec<String> {
        self.mend_with(value, false).1
    }

    /// Does so for a comparison with another value: equal amounts become equal texts, which say nothing to a client.
    #[doc(hidden)]
    pub fn level(&self, value: &mut Value) {
        self.mend_with(value, true);
    }

    fn mend_with(&self, value: &mut Value, level: bool) -> (Vec<Fault>, Vec<String>) {
        let mut walk = Walk::mending(level);
        let _ = walk.value(value, |walk, value| walk.definition(self, value, None));
        if value.is_null() {
            *value = Value::Object(Map::new());
        }
        (walk.faults.unwrap_or_default(), walk.unknown)
    }
}
