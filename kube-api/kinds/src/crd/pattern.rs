//! The `pattern` of a schema.

use std::sync::OnceLock;

use kube_api_compat::regexp::{Error, Regex};

/// A pattern, parsed when the first value is compared with it.
#[derive(Debug)]
pub struct Pattern {
    pub(super) text: String,
    parsed: OnceLock<Result<Regex, Error>>,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), parsed: OnceLock::new() }
    }

    /// Whether a text matches; nothing matches a malformed pattern.
    pub(super) fn matches(&self, text: &str) -> bool {
        self.parsed.get_or_init(|| Regex::new(&self.text)).as_ref().is_ok_and(|regex| regex.is_match(text))
    }
}
