//! The `pattern` keyword of a CRD schema.

use std::sync::OnceLock;

use kube_api_values::regexp::{Error, Regex};

/// A schema's `pattern`, compiled lazily on first use.
#[derive(Debug)]
pub struct SchemaPattern {
    pub(super) text: String,
    parsed: OnceLock<Result<Regex, Error>>,
}

impl SchemaPattern {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), parsed: OnceLock::new() }
    }

    /// Whether `text` matches the pattern. A malformed pattern matches nothing.
    pub(super) fn matches(&self, text: &str) -> bool {
        self.parsed.get_or_init(|| Regex::new(&self.text)).as_ref().is_ok_and(|regex| regex.is_match(text))
    }
}
