//! Parses YAML as Kubernetes does: YAML 1.1, restricted to data that JSON can represent.
//!
//! - Plain `0400` is octal, `1_000` a number, and `yes`, `no`, `on`, `off`, `y` and `n` are booleans. Keys are strings.
//! - `<<` merges mappings at its position: it overrides earlier keys, and later keys override it.
//! - A `null` field is treated as absent, and `null` deserializes as an empty list or map. Any scalar
//!   deserializes as a string.
//! - Errors give the line number and quote only the offending key or value.
//! - A text may nest 128 levels deep and have 800,000 nodes, or 2 million with its aliases expanded. Merge keys may
//!   copy 100 times its nodes plus 100,000.
//! - Aliases may add 100 times the input's nodes plus 100,000, but no more than 10 times plus 500,000. They may
//!   add 64 MiB of scalars, or 10 times those of the input, but 8 MiB if only one document is read. An
//!   [`AliasBudget`] makes several texts one input.
//!
//! Three things that the YAML specification forbids but Go accepts are errors here: a quoted string with
//! unindented continuation lines, a comment directly after a quote or bracket, and a lone `-` in brackets.

mod alias_budget;
mod deserialize;
mod json;
mod node;
mod parser;
mod scalar;

#[cfg(test)]
mod tests;

use std::fmt;
use std::num::NonZeroU32;

use serde::de::{DeserializeOwned, Deserializer};

pub use alias_budget::AliasBudget;
use node::YamlNode;

/// Deserializes the first document of a configuration file, rejecting duplicate keys. Empty input is `null`.
///
/// # Errors
/// Fails if the document is malformed or does not match `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    Document::parse(text)?.strict()?.decode()
}

/// Deserializes all non-empty documents. For duplicate keys, the last value wins.
///
/// # Errors
/// Fails if a document is malformed or does not match `T`.
pub fn documents<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, Error> {
    documents_within(text, &mut AliasBudget::default())
}

/// Like [`documents`], for one of the texts that share `budget`.
///
/// # Errors
/// Fails if [`Document::all_within`] fails, or a document does not match `T`.
pub fn documents_within<T: DeserializeOwned>(text: &str, budget: &mut AliasBudget) -> Result<Vec<T>, Error> {
    Document::all_within(text, budget)?.iter().map(Document::decode).collect()
}

/// A parsed YAML document, with the line number of each value.
#[derive(Debug, Clone, Default)]
pub struct Document {
    root: YamlNode,
    duplicate_key_error: Option<Error>,
}

impl Document {
    /// Parses the first document in `text` and ignores the rest.
    ///
    /// # Errors
    /// Fails if the document is malformed or exceeds the size or depth limits.
    pub fn parse(text: &str) -> Result<Self, Error> {
        parser::YamlParser::new(text, AliasBudget::for_single_document())
            .next()
            .unwrap_or_else(|| Ok(Self::default()))
    }

    /// Like [`Document::parse`], for UTF-8, or UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// Fails if [`Document::parse`] fails, or the input is neither UTF-8 nor UTF-16 with a byte order mark.
    pub fn from_slice(bytes: &[u8]) -> Result<Self, Error> {
        // The decoder's message has the line number.
        let text =
            kube_shared_base::text::decode(bytes).map_err(|error| Error::unlocated(error.to_string()))?;
        Self::parse(&text)
    }

    /// Parses all non-empty documents in `text`.
    ///
    /// # Errors
    /// Fails if a document is malformed, or the documents together exceed the size limits.
    pub fn all(text: &str) -> Result<Vec<Self>, Error> {
        Self::all_within(text, &mut AliasBudget::default())
    }

    /// Like [`Document::all`], for one of the texts that share `budget`.
    ///
    /// # Errors
    /// Also fails if the aliases of all these texts add too much. A text that fails is not charged to the budget.
    pub fn all_within(text: &str, budget: &mut AliasBudget) -> Result<Vec<Self>, Error> {
        let mut parser = parser::YamlParser::new(text, *budget);
        let mut documents = Vec::new();
        for document in &mut parser {
            let document = document?;
            if !document.root.is_null() {
                documents.push(document);
            }
        }

        *budget = parser.budget;
        Ok(documents)
    }

    /// Rejects a document with duplicate keys.
    ///
    /// # Errors
    /// Reports the first duplicate key in a mapping.
    pub fn strict(self) -> Result<Self, Error> {
        match self.duplicate_key_error {
            Some(error) => Err(error),
            None => Ok(self),
        }
    }

    /// Removes the given top-level keys, and the `null` entries of every mapping.
    #[must_use]
    pub fn without(self, keys: &[&str]) -> Self {
        Self { root: self.root.without(keys), ..self }
    }

    /// Deserializes the document as a `T`.
    ///
    /// # Errors
    /// Fails if the document does not match `T`. The error includes the line number.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(&self.root)
    }

    /// Returns a deserializer for a custom visitor, which sees every occurrence of a duplicate key.
    pub fn deserializer(&self) -> impl Deserializer<'_, Error = Error> {
        &self.root
    }
}

/// The YAML input is malformed, too large, or does not match the expected type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The one-based line number, if it is known.
    line: Option<NonZeroU32>,
    kind: ErrorKind,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum ErrorKind {
    #[error("document has too many nodes")]
    TooLarge,
    /// Invalid input, with the message for its author. serde passes its errors only as text.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    fn new(line: u32, message: impl Into<String>) -> Self {
        Self::unlocated(message).or_at_line(line)
    }

    fn unlocated(message: impl Into<String>) -> Self {
        Self { line: None, kind: ErrorKind::Invalid(message.into()) }
    }

    fn too_large(line: u32) -> Self {
        Self { line: NonZeroU32::new(line), kind: ErrorKind::TooLarge }
    }

    /// Sets the line, unless the error already has one.
    fn or_at_line(self, line: u32) -> Self {
        Self { line: self.line.or(NonZeroU32::new(line)), kind: self.kind }
    }

    /// Returns the same error without its line number, for a text that the user has not written.
    #[must_use]
    pub fn without_line(&self) -> Self {
        Self { line: None, kind: self.kind.clone() }
    }

    /// Whether the input has more nodes than the limit allows.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        self.kind == ErrorKind::TooLarge
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            None => write!(f, "{}", self.kind),
            Some(line) => write!(f, "line {line}: {}", self.kind),
        }
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::unlocated(message.to_string())
    }
}
