//! Alphabet reduction: non-ASCII characters that a regex does not distinguish are mapped to one
//! representative, in both the regex and the input.
//!
//! The automata run over bytes, where `\p{L}` has hundreds of states, and `\p{L}{1,256}` takes megabytes and tens of
//! milliseconds to build. Over the reduced alphabet it is `[A-Za-z\x80]{1,256}`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

const FIRST_NON_ASCII: u32 = 0x80;
/// The maximum number of steps for partitioning the characters, and the maximum number of representatives,
/// which keeps them below the surrogate range.
const MAX_PARTITION_STEPS: usize = 4_000_000;
const MAX_REPRESENTATIVES: u32 = 50_000;

/// A partition of the non-ASCII characters into intervals, each with a representative character.
#[derive(Debug, Clone)]
pub(super) struct ReducedAlphabet {
    /// The first code point of each interval, in ascending order.
    starts: Vec<u32>,
    /// The representative character of each interval.
    representatives: Vec<char>,
}

/// A half-open range of code points. Unlike [`Range`], it can be part of a sorted map's key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CodePointRange {
    start: u32,
    end: u32,
}

/// A set of non-ASCII characters.
type CodePointSet = Vec<CodePointRange>;
/// The distinct sets of a regex, and how often each occurs.
type SetCounts = BTreeMap<CodePointSet, usize>;

impl ReducedAlphabet {
    /// Computes the reduced alphabet of a regex; `None` if the regex distinguishes too many characters.
    pub(super) fn from_hir(hir: &Hir) -> Option<Self> {
        let mut sets = SetCounts::new();
        collect_sets(hir, &mut sets);

        // Cutting at every bound leaves intervals that are each wholly inside or outside of every set.
        let mut starts: Vec<u32> = sets.keys().flatten().flat_map(|range| [range.start, range.end]).collect();
        starts.push(FIRST_NON_ASCII);
        starts.sort_unstable();
        starts.dedup();

        let mut alphabet = Self { starts, representatives: Vec::new() };
        let classes = alphabet.partition(&sets)?;
        alphabet.representatives = assign_representatives(&classes)?;
        Some(alphabet)
    }

    /// Assigns each interval an equivalence class. Intervals that belong to the same sets get the same class.
    fn partition(&self, sets: &SetCounts) -> Option<Vec<usize>> {
        let mut classes = vec![0; self.starts.len()];
        let mut work = 0;
        for (set, count) in sets {
            // Each set splits the classes that it overlaps. `work` only grows, so it also numbers the new classes.
            let mut new_classes = HashMap::new();
            for interval in set.iter().flat_map(|range| self.intervals(*range)) {
                // `reduce` takes this step again for each occurrence.
                work += count;
                classes[interval] = *new_classes.entry(classes[interval]).or_insert(work);
            }
            if work > MAX_PARTITION_STEPS {
                return None;
            }
        }
        Some(classes)
    }

    /// Returns the indices of the intervals that make up a range.
    fn intervals(&self, range: CodePointRange) -> Range<usize> {
        let first = self.starts.partition_point(|start| *start < range.start);
        let end = self.starts.partition_point(|start| *start < range.end);
        first..end
    }

    fn representative(&self, char: char) -> char {
        let interval = self.starts.partition_point(|at| *at <= u32::from(char)).checked_sub(1);
        interval.map_or(char, |interval| self.representatives[interval])
    }

    /// Translates an input string into the reduced alphabet.
    pub(super) fn translate<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() {
            text.into()
        } else {
            text.chars().map(|char| self.representative(char)).collect()
        }
    }

    /// Translates a regex into the reduced alphabet.
    pub(super) fn reduce(&self, hir: &Hir) -> Hir {
        let all = |parts: &[Hir]| parts.iter().map(|part| self.reduce(part)).collect();
        match hir.kind() {
            HirKind::Literal(literal) => {
                Hir::literal(self.translate(&String::from_utf8_lossy(&literal.0)).as_bytes())
            }
            HirKind::Class(Class::Unicode(class)) => Hir::class(Class::Unicode(self.reduce_class(class))),
            HirKind::Repetition(repetition) => Hir::repetition(repetition.with(self.reduce(&repetition.sub))),
            HirKind::Capture(Capture { index, sub, .. }) => {
                Hir::capture(Capture { index: *index, name: None, sub: Box::new(self.reduce(sub)) })
            }
            HirKind::Concat(parts) => Hir::concat(all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(all(parts)),
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => hir.clone(),
        }
    }

    fn reduce_class(&self, class: &ClassUnicode) -> ClassUnicode {
        let ascii = class.iter().filter(|range| range.start().is_ascii());
        let ascii = ascii.map(|range| ClassUnicodeRange::new(range.start(), range.end().min('\x7f')));
        let letters: BTreeSet<char> = non_ascii_set(class)
            .into_iter()
            .flat_map(|range| &self.representatives[self.intervals(range)])
            .copied()
            .collect();
        ClassUnicode::new(
            ascii.chain(letters.into_iter().map(|letter| ClassUnicodeRange::new(letter, letter))),
        )
    }
}

/// Returns a function that maps a byte offset in the translated string to the offset in the original.
pub(super) fn offset_mapper(text: &str, translated: &str) -> impl Fn(usize) -> usize + use<> {
    let mut table = Vec::new();
    if !text.is_ascii() {
        for ((offset, _), letter) in text.char_indices().zip(translated.chars()) {
            table.resize(table.len() + letter.len_utf8(), offset);
        }
        table.push(text.len());
    }
    move |offset| table.get(offset).copied().unwrap_or(offset)
}

/// Maps the equivalence classes to consecutive non-ASCII characters. Returns `None` if there are too many.
fn assign_representatives(classes: &[usize]) -> Option<Vec<char>> {
    let mut numbers = HashMap::new();
    let mut representatives = Vec::with_capacity(classes.len());
    for class in classes {
        let next = u32::try_from(numbers.len()).ok()?;
        if next >= MAX_REPRESENTATIVES {
            return None;
        }
        let number = *numbers.entry(*class).or_insert(next);
        representatives.push(char::from_u32(FIRST_NON_ASCII + number)?);
    }
    Some(representatives)
}

fn non_ascii_set(class: &ClassUnicode) -> CodePointSet {
    class
        .iter()
        .filter(|range| !range.end().is_ascii())
        .map(|range| CodePointRange {
            start: u32::from(range.start()).max(FIRST_NON_ASCII),
            end: u32::from(range.end()) + 1,
        })
        .collect()
}

/// Counts the sets of non-ASCII characters in a regex. Each character of a literal is a set of its own.
fn collect_sets(hir: &Hir, sets: &mut SetCounts) {
    match hir.kind() {
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            for code in text.chars().filter(|char| !char.is_ascii()).map(u32::from) {
                let set = vec![CodePointRange { start: code, end: code + 1 }];
                *sets.entry(set).or_default() += 1;
            }
        }
        HirKind::Class(Class::Unicode(class)) => *sets.entry(non_ascii_set(class)).or_default() += 1,
        kind => {
            for sub in kind.subs() {
                collect_sets(sub, sets);
            }
        }
    }
}
