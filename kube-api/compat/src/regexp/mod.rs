//! Regular expressions with the syntax and meaning of Go's `regexp` (RE2).
//!
//! Unlike in the `regex` crate, `\w`, `\d`, `\s` and `\b` are ASCII only; `\Q…\E` and octal escapes exist; `[`, `&&` and `--`
//! mean nothing inside brackets; and a brace that starts no repetition is a literal. Errors have Go's wording.
//!
//! The limits are lower than Go's: 250 levels of nesting, and a [size](Regex::size) of 200,000.

mod alphabet;
mod class;
mod cursor;
mod parser;
mod piece;

#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use regex_automata::meta;
use regex_automata::util::interpolate;
use regex_syntax::hir::Hir;

use alphabet::Alphabet;

/// Bytes that each thread may spend on the lazy DFA of one expression.
const DFA_CACHE: usize = 256 << 10;

/// A regular expression. Its automaton is built when it is first used.
#[derive(Debug, Clone)]
pub struct Regex {
    pattern: String,
    size: usize,
    /// The names of capture groups, from group 1 on.
    names: Vec<String>,
    alphabet: Alphabet,
    hir: Hir,
    automaton: OnceLock<Option<meta::Regex>>,
}

/// The pattern is no regular expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {cause}: `{part}`")]
pub struct Error {
    cause: &'static str,
    part: String,
}

impl Error {
    fn new(cause: &'static str, part: &str) -> Self {
        Self { cause, part: part.to_owned() }
    }
}

impl Regex {
    /// Parses a pattern.
    ///
    /// # Errors
    /// If it is malformed or exceeds the limits.
    pub fn new(pattern: &str) -> Result<Self, Error> {
        let (piece, names) = parser::parse(pattern)?;
        let alphabet = Alphabet::of(&piece.hir).ok_or_else(|| Error::new(piece::TOO_LARGE, pattern))?;
        let (hir, automaton) = (alphabet.reduce(&piece.hir), OnceLock::new());
        Ok(Self { pattern: pattern.to_owned(), size: piece.size, names, alphabet, hir, automaton })
    }

    /// The pattern as it was given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.pattern
    }

    /// The number of characters and operators with all counted repetitions written out. Time and memory to build the automaton
    /// are proportional to it: about 100 bytes each.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// Whether it matches anywhere in a text.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.automaton().is_some_and(|automaton| automaton.is_match(&*self.alphabet.translate(text)))
    }

    /// The first `most` matches that do not overlap, from the left.
    #[must_use]
    pub fn find_all<'t>(&self, text: &'t str, most: usize) -> Vec<&'t str> {
        let Some(automaton) = self.automaton() else { return Vec::new() };
        let translated = self.alphabet.translate(text);
        let offset = alphabet::offsets(text, &translated);
        let found = automaton.find_iter(&*translated).take(most);
        found.filter_map(|found| text.get(offset(found.start())..offset(found.end()))).collect()
    }

    /// Replaces every match by a template, in which `$1`, `${1}` and `$name` stand for capture groups.
    #[must_use]
    pub fn replace_all(&self, text: &str, template: &str) -> String {
        let Some(automaton) = self.automaton() else { return text.to_owned() };
        let translated = self.alphabet.translate(text);
        let offset = alphabet::offsets(text, &translated);
        let part = |start, end| text.get(offset(start)..offset(end)).unwrap_or_default();
        let number = |name: &str| self.names.iter().position(|known| known == name).map(|place| place + 1);
        let (mut replaced, mut done) = (String::new(), 0);
        for captures in automaton.captures_iter(&*translated) {
            let Some(whole) = captures.get_match() else { continue };
            replaced.push_str(part(done, whole.start()));
            let group = |index, out: &mut String| {
                out.extend(captures.get_group(index).map(|span| part(span.start, span.end)));
            };
            interpolate::string(template, group, number, &mut replaced);
            done = whole.end();
        }
        replaced + part(done, translated.len())
    }

    /// Building does not fail, since the parser has bounded the size.
    fn automaton(&self) -> Option<&meta::Regex> {
        let build = || {
            let config = meta::Config::new().nfa_size_limit(None).hybrid_cache_capacity(DFA_CACHE);
            meta::Builder::new().configure(config.onepass(false).dfa(false)).build_from_hir(&self.hir).ok()
        };
        self.automaton.get_or_init(build).as_ref()
    }
}
