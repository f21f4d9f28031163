//! Regular expressions in route rules, in the Go/RE2 syntax that other Gateway implementations accept.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_values::regexp;

use super::error::RuleError;

/// The match type for regular expressions.
pub(super) const REGULAR_EXPRESSION: &str = "RegularExpression";
/// Maximum size of an expression, in characters and operators with repetitions expanded; each takes about 100
/// bytes. Matching always takes linear time.
const MAX_REGEX_SIZE: usize = 2_500;

/// A shared compiled expression, so that its automaton is built only once.
pub(super) type Regex = Arc<regexp::Regex>;

/// Compiles a regular expression, or returns it from a cache.
pub(super) type CompileRegexFn<'a> = &'a dyn Fn(&str) -> Result<Regex, RuleError>;

/// Caches the compiled expressions in use, since rules are rebuilt on every change.
#[derive(Debug, Default)]
pub(crate) struct RegexCache {
    current: HashMap<String, Regex>,
    previous: HashMap<String, Regex>,
}

impl RegexCache {
    /// Starts a new cache generation, evicting the regexes that were not used since the previous call.
    pub(crate) fn next_generation(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    /// Returns the compiled expression for `text`, anchored to match whole values.
    pub(crate) fn get(&mut self, text: &str) -> Result<Regex, RuleError> {
        if let Some(cached) = self.current.get(text) {
            return Ok(cached.clone());
        }

        let compiled = match self.previous.remove(text) {
            Some(cached) => cached,
            None => compile_anchored(text)?,
        };
        self.current.insert(text.to_owned(), compiled.clone());
        Ok(compiled)
    }
}

fn compile_anchored(text: &str) -> Result<Regex, RuleError> {
    // Compile the bare expression first: an unbalanced parenthesis could otherwise close the anchoring group.
    compile(text)?;
    compile(&format!("^(?:{text})$"))
}

fn compile(text: &str) -> Result<Regex, RuleError> {
    let regex = regexp::Regex::new(text).map_err(RuleError::InvalidRegex)?;
    if regex.size() > MAX_REGEX_SIZE {
        return Err(RuleError::RegexTooLarge);
    }
    Ok(Arc::new(regex))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regex_cache_anchors_limits_and_evicts_expressions() {
        let mut patterns = RegexCache::default();
        for (text, value, matches) in [
            ("a|b+", "bb", true),
            ("a|b+", "ab", false),
            ("a.*", "xa", false),
            ("", "", true),
            (r"[\w-.]+", "a-.", true),
            (r"\d", "٣", false),
        ] {
            assert_eq!(patterns.get(text).unwrap().is_match(value), matches, "{text} {value}");
        }
        for invalid in ["(", "a)|(?:b", "(?:a{1000}){1000}"] {
            assert!(patterns.get(invalid).is_err(), "{invalid}");
        }
        patterns.next_generation();
        patterns.get("a.*").unwrap();
        patterns.next_generation();
        assert_eq!(patterns.previous.len(), 1, "the others are forgotten");
    }
}
