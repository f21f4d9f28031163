//! YAML as Kubernetes reads it: version 1.1, as data that JSON can hold.
//!
//! - Plain `0400` is octal, `1_000` a number, and `yes`, `no`, `on`, `off`, `y` and `n` are booleans. Keys are strings.
//! - `<<` merges mappings at its place: it overrides the keys before it, and those after it override it.
//! - A field that is `null` is absent, and `null` is an empty list or map. Any scalar is good for a string.
//! - Errors name the line and quote no other text than the offending key or value.
//! - A text may nest 128 levels deep and have 800,000 nodes. Aliases may make a hundred times as many nodes of it and 100,000
//!   more, up to 2 million nodes and 64 MiB of scalars.
//!
//! Three things that the specification forbids and Go overlooks are errors here: a quoted string whose further lines are not
//! indented, a comment directly after a quote or bracket, and a lone `-` in brackets.

mod deserialize;
mod json;
mod node;
mod parser;
mod scalar;

#[cfg(test)]
mod tests;

use std::fmt;

use serde::de::{DeserializeOwned, Deserializer};

use node::Node;

/// Reads the first document of a configuration file, in which a key must not be repeated. An empty text is `null`.
///
/// # Errors
/// If it is malformed, or no `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    Document::parse(text)?.strict()?.decode()
}

/// Reads all documents that are not empty. Of repeated keys the last one counts.
///
/// # Errors
/// If one is malformed, or no `T`.
pub fn documents<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, Error> {
    Document::all(text)?.iter().map(Document::decode).collect()
}

/// A parsed document, which knows the line of each value.
#[derive(Debug, Clone, Default)]
pub struct Document {
    root: Node,
    duplicate: Option<Error>,
}

impl Document {
    /// Parses the first document of a text; what follows it is not looked at.
    ///
    /// # Errors
    /// If it is malformed or exceeds the limits.
    pub fn parse(text: &str) -> Result<Self, Error> {
        parser::Parser::new(text).next().unwrap_or_else(|| Ok(Self::default()))
    }

    /// [`Document::parse`] for UTF-8, or UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// As that, and for any other encoding.
    pub fn from_slice(bytes: &[u8]) -> Result<Self, Error> {
        Self::parse(&crate::text::decode(bytes).map_err(|_| Error::new(0, "invalid UTF-8"))?)
    }

    /// Parses all documents of a text that are not empty.
    ///
    /// # Errors
    /// If one is malformed, or they exceed the limits together.
    pub fn all(text: &str) -> Result<Vec<Self>, Error> {
        parser::Parser::new(text)
            .filter(|found| !found.as_ref().is_ok_and(|one| one.root.is_null()))
            .collect()
    }

    /// Refuses repeated keys.
    ///
    /// # Errors
    /// The first key that a mapping has twice.
    pub fn strict(mut self) -> Result<Self, Error> {
        self.duplicate.take().map_or(Ok(self), Err)
    }

    /// The document without these keys of its top level, and without the entries of any mapping that are `null`.
    #[must_use]
    pub fn without(self, keys: &[&str]) -> Self {
        Self { root: self.root.without(keys), ..self }
    }

    /// The document as a `T`.
    ///
    /// # Errors
    /// What `T` objects to, with the line.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(&self.root)
    }

    /// The document for a visitor of the caller's, which sees repeated keys each time.
    pub fn deserializer(&self) -> impl Deserializer<'_, Error = Error> {
        &self.root
    }
}

/// The text is malformed, too large, or not of the expected shape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// From 1; 0 while it is not known.
    line: u32,
    message: String,
}

impl Error {
    fn new(line: u32, message: impl Into<String>) -> Self {
        Self { line, message: message.into() }
    }

    /// Whether the text has more nodes than the limit allows.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        self.message == parser::TOO_LARGE
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.message),
            line => write!(f, "line {line}: {}", self.message),
        }
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(0, message.to_string())
    }
}
