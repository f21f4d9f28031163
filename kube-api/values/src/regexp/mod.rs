//! Regular expressions with the syntax and semantics of Go's `regexp` (RE2).
//!
//! Unlike in the `regex` crate, `\w`, `\d`, `\s` and `\b` are ASCII only; `\Q…\E` and octal escapes exist;
//! `[`, `&&` and `--` have no special meaning inside brackets; and a brace that starts no repetition is a
//! literal. Error messages match Go's.
//!
//! The limits are lower than Go's: 250 levels of nesting, and a [size](Regex::size) of 200,000, and about a
//! million ranges and case-folded letters in all classes.

mod alphabet;
mod class;
mod cursor;
mod parser;
mod subexpression;

#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::util::interpolate;
use regex_syntax::hir::{Capture, Hir, HirKind};

use alphabet::ReducedAlphabet;

/// The capacity in bytes of the lazy DFA cache, per thread and regex.
const DFA_CACHE_CAPACITY: usize = 256 << 10;

/// A regular expression. Its automaton is built on first use.
#[derive(Debug, Clone)]
pub struct Regex {
    pattern: String,
    size: usize,
    /// The names of the capture groups, starting with group 1.
    capture_names: Vec<String>,
    alphabet: ReducedAlphabet,
    hir: Hir,
    automaton: OnceLock<Option<meta::Regex>>,
}

/// The pattern is not a valid regular expression.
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
    /// Fails if the pattern is malformed or exceeds the size or nesting limit.
    pub fn new(pattern: &str) -> Result<Self, Error> {
        let (piece, names) = parser::parse(pattern)?;
        let alphabet = ReducedAlphabet::from_hir(&piece.hir)
            .ok_or_else(|| Error::new(subexpression::TOO_LARGE, pattern))?;
        let hir = alphabet.reduce(&piece.hir);
        let size = piece.size.saturating_add(subexpression::large_classes_size(&hir));
        if size > subexpression::MAX_SIZE {
            return Err(Error::new(subexpression::TOO_LARGE, pattern));
        }

        Ok(Self {
            pattern: pattern.to_owned(),
            size,
            capture_names: names,
            alphabet,
            hir,
            automaton: OnceLock::new(),
        })
    }

    /// Returns the original pattern.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.pattern
    }

    /// Returns the number of characters and operators, with counted repetitions expanded. The time and memory
    /// to build the automaton are proportional to this size: about 100 bytes per unit.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// Whether the regex matches anywhere in `text`.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.automaton().is_some_and(|automaton| automaton.is_match(&*self.alphabet.translate(text)))
    }

    /// Returns up to `limit` non-overlapping matches, from left to right.
    #[must_use]
    pub fn find_all<'t>(&self, text: &'t str, limit: usize) -> Vec<&'t str> {
        let Some(automaton) = self.automaton() else { return Vec::new() };
        let translated = self.alphabet.translate(text);
        let offset = alphabet::offset_mapper(text, &translated);
        let found = automaton.find_iter(&*translated).take(limit);
        found.filter_map(|found| text.get(offset(found.start())..offset(found.end()))).collect()
    }

    /// Replaces every match with `template`, in which `$1`, `${1}` and `$name` refer to capture groups.
    /// Each call builds an automaton that tracks these groups.
    #[must_use]
    pub fn replace_all(&self, text: &str, template: &str) -> String {
        let translated = self.alphabet.translate(text);
        let offset = alphabet::offset_mapper(text, &translated);
        let part = |start, end| text.get(offset(start)..offset(end)).unwrap_or_default();

        // Every tracked group takes memory, so those that the template cannot need are left out.
        let hir = without_groups_after(&self.hir, self.last_group_in(template));
        let Some(automaton) = build(&hir, WhichCaptures::All) else { return text.to_owned() };

        let mut replaced = String::new();
        let mut done = 0;
        for captures in automaton.captures_iter(&*translated) {
            let Some(whole) = captures.get_match() else { continue };
            replaced.push_str(part(done, whole.start()));
            interpolate::string(
                template,
                |index, out| {
                    if let Some(span) = captures.get_group(index) {
                        out.push_str(part(span.start, span.end));
                    }
                },
                |name| self.group_number(name),
                &mut replaced,
            );
            done = whole.end();
        }
        replaced + part(done, translated.len())
    }

    /// Returns the highest group number that a replacement template refers to.
    fn last_group_in(&self, template: &str) -> usize {
        let mut last_group = 0;
        interpolate::string(
            template,
            |index, _| last_group = last_group.max(index),
            |name| self.group_number(name),
            &mut String::new(),
        );
        last_group
    }

    fn group_number(&self, name: &str) -> Option<usize> {
        self.capture_names.iter().position(|candidate| candidate == name).map(|index| index + 1)
    }

    /// Returns the automaton, building it on first use. Building does not fail, because the parser has
    /// bounded the size.
    fn automaton(&self) -> Option<&meta::Regex> {
        self.automaton.get_or_init(|| build(&self.hir, WhichCaptures::Implicit)).as_ref()
    }
}

/// Builds an automaton. A search takes memory for each pair of a state and a tracked group.
fn build(hir: &Hir, captures: WhichCaptures) -> Option<meta::Regex> {
    let config = meta::Config::new()
        .nfa_size_limit(None)
        .hybrid_cache_capacity(DFA_CACHE_CAPACITY)
        .which_captures(captures)
        .onepass(false)
        .dfa(false);
    meta::Builder::new().configure(config).build_from_hir(hir).ok()
}

fn without_groups_after(hir: &Hir, last: usize) -> Hir {
    let convert = |part: &Hir| without_groups_after(part, last);
    match hir.kind() {
        HirKind::Capture(group) if group.index as usize > last => convert(&group.sub),
        HirKind::Capture(group) => {
            Hir::capture(Capture { index: group.index, name: None, sub: Box::new(convert(&group.sub)) })
        }
        HirKind::Repetition(repetition) => Hir::repetition(repetition.with(convert(&repetition.sub))),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(convert).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(convert).collect()),
        _ => hir.clone(),
    }
}
