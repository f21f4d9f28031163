//! Ingress paths as regular expressions: case-insensitive, and anchored at the start only.

use std::collections::HashMap;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

/// Size limit of a compiled regex, in bytes. The same limit applies again to its DFA cache.
const REGEX_SIZE_LIMIT: usize = 256 * 1024;

pub(crate) type PathRegex = Arc<Regex>;

/// Caches the compiled path regexes in use, since routes are rebuilt on every change.
#[derive(Debug, Default)]
pub(crate) struct PathRegexCache(HashMap<String, PathRegex>);

impl PathRegexCache {
    pub(crate) fn get(&mut self, path: &str) -> Result<PathRegex, String> {
        if let Some(cached) = self.0.get(path) {
            return Ok(cached.clone());
        }
        let build = |text: &str| {
            let mut builder = RegexBuilder::new(text);
            let built = builder
                .unicode(false)
                .case_insensitive(true)
                .size_limit(REGEX_SIZE_LIMIT)
                .dfa_size_limit(REGEX_SIZE_LIMIT)
                .build();
            built.map_err(|error| format!("{path} is taken literally: {error}"))
        };
        // Compile the bare path first: an unbalanced parenthesis could otherwise close the anchoring group.
        build(path)?;
        let compiled = Arc::new(build(&format!("^(?:{path})"))?);
        self.0.insert(path.to_owned(), compiled.clone());
        Ok(compiled)
    }

    pub(crate) fn evict_unused(&mut self) {
        self.0.retain(|_, pattern| Arc::strong_count(pattern) > 1);
    }
}
