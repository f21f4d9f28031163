//! Paths as regular expressions: without regard to case, and anchored at the start only.

use std::collections::HashMap;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

/// Bytes that one may take, and as many again while it is used.
const SIZE: usize = 256 * 1024;

pub(crate) type PathPattern = Arc<Regex>;

/// Those that routes use, since routes are built anew at every change.
#[derive(Debug, Default)]
pub(crate) struct PathPatterns(HashMap<String, PathPattern>);

impl PathPatterns {
    pub(crate) fn get(&mut self, path: &str) -> Result<PathPattern, String> {
        if let Some(known) = self.0.get(path) {
            return Ok(known.clone());
        }
        let build = |text: &str| {
            let mut builder = RegexBuilder::new(text);
            let built =
                builder.unicode(false).case_insensitive(true).size_limit(SIZE).dfa_size_limit(SIZE).build();
            built.map_err(|error| format!("{path} is taken literally: {error}"))
        };
        // Alone first: a parenthesis too many would end the group around it.
        build(path)?;
        let made = Arc::new(build(&format!("^(?:{path})"))?);
        self.0.insert(path.to_owned(), made.clone());
        Ok(made)
    }

    pub(crate) fn forget_unused(&mut self) {
        self.0.retain(|_, pattern| Arc::strong_count(pattern) > 1);
    }
}
