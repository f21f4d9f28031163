//! The regular expressions of Ingresses, in paths and in `canary-by-header-pattern`.

use std::collections::HashMap;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

/// Size limit of a compiled regex, in bytes. The same limit applies again to its DFA cache.
const REGEX_SIZE_LIMIT: usize = 256 * 1024;

pub(crate) type PathRegex = Arc<Regex>;

/// A path that is not a valid regular expression.
#[derive(Debug, thiserror::Error)]
#[error("{path} is taken literally: {cause}")]
pub(crate) struct InvalidPathRegex {
    path: String,
    cause: regex::Error,
}

/// Caches the compiled regexes in use by their source, since routes are rebuilt on every change.
#[derive(Debug, Default)]
pub(crate) struct PathRegexCache {
    paths: HashMap<String, PathRegex>,
    plain: HashMap<String, PathRegex>,
}

impl PathRegexCache {
    /// Compiles a path: case-insensitive, and anchored at the start only.
    pub(crate) fn get(&mut self, path: &str) -> Result<PathRegex, InvalidPathRegex> {
        cached(&mut self.paths, path, compile_path)
            .map_err(|cause| InvalidPathRegex { path: path.to_owned(), cause })
    }

    /// Compiles a regex as it is written.
    pub(crate) fn get_plain(&mut self, source: &str) -> Result<PathRegex, regex::Error> {
        cached(&mut self.plain, source, compile)
    }

    pub(crate) fn evict_unused(&mut self) {
        for cache in [&mut self.paths, &mut self.plain] {
            cache.retain(|_, pattern| Arc::strong_count(pattern) > 1);
        }
    }
}

/// Returns the literal prefix of all paths that an ingress-nginx `use-regex` path matches, or `None` if the
/// path is not a regex.
pub(crate) fn regex_literal_prefix(path: &str) -> Option<&str> {
    let index = path.find(['(', '[', '{', '*', '+', '?', '|', '^', '$', '\\'])?;
    let (literal, rest) = path.split_at(index);

    // An alternative outside any group, as in `/a|/b`, need not start with the literal.
    if rest.contains('|') && !rest.contains('(') {
        return Some("");
    }
    // A dot alone does not make a path a regex, but within one it matches any character.
    if let Some((before_wildcard, _)) = literal.split_once('.') {
        return Some(before_wildcard);
    }
    // The quantifiers `*`, `?` and `{` can make the preceding character optional.
    if rest.starts_with(['*', '?', '{']) {
        return literal.get(..literal.floor_char_boundary(literal.len().saturating_sub(1)));
    }
    Some(literal)
}

/// Returns a prefix that all matches of a path regex have, apart from case. Unlike [`regex_literal_prefix`], which
/// guesses what a literal path was meant to match, it errs on the short side.
pub(crate) fn common_match_prefix(pattern: &str) -> &str {
    if has_top_level_alternative(pattern) {
        return "";
    }
    regex_literal_prefix(pattern).or_else(|| pattern.split('.').next()).unwrap_or_default()
}

fn has_top_level_alternative(pattern: &str) -> bool {
    let mut groups = 0_usize;
    let mut classes = 0_usize;
    let mut bytes = pattern.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => {
                // The escaped character is a literal.
                bytes.next();
            }
            b'[' => classes += 1,
            b']' => classes = classes.saturating_sub(1),
            b'(' if classes == 0 => groups += 1,
            b')' if classes == 0 => groups = groups.saturating_sub(1),
            b'|' if classes == 0 && groups == 0 => return true,
            _ => {}
        }
    }
    false
}

fn cached(
    cache: &mut HashMap<String, PathRegex>,
    source: &str,
    build: fn(&str) -> Result<Regex, regex::Error>,
) -> Result<PathRegex, regex::Error> {
    if let Some(cached) = cache.get(source) {
        return Ok(cached.clone());
    }

    let compiled = Arc::new(build(source)?);
    cache.insert(source.to_owned(), compiled.clone());
    Ok(compiled)
}

fn compile_path(path: &str) -> Result<Regex, regex::Error> {
    // Compile the bare path first: an unbalanced parenthesis could otherwise close the anchoring group.
    compile(path)?;
    compile(&format!("(?i)^(?:{path})"))
}

fn compile(source: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(source)
        .unicode(false)
        .size_limit(REGEX_SIZE_LIMIT)
        .dfa_size_limit(REGEX_SIZE_LIMIT)
        .build()
}
