//! Non-ASCII characters that an expression does not tell apart become one character, in the expression and in the text.
//!
//! The automata run over bytes, where `\p{L}` has hundreds of states, and `\p{L}{1,256}` takes megabytes and tens of
//! milliseconds to build. Over the reduced alphabet it is `[A-Za-z\x80]{1,256}`.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

const FIRST: u32 = 0x80;
/// The most steps that sorting the characters may take, and the most stand-ins, which keeps them below the surrogates.
const MAX_WORK: usize = 4_000_000;
const MAX_LETTERS: u32 = 50_000;

/// The non-ASCII characters, divided into intervals.
#[derive(Debug, Clone)]
pub(super) struct Alphabet {
    starts: Vec<u32>,
    /// The stand-in of each interval.
    letters: Vec<char>,
}

/// Half-open ranges of non-ASCII characters.
type Set = Vec<(u32, u32)>;

impl Alphabet {
    /// `None` if the expression tells too many characters apart.
    pub(super) fn of(hir: &Hir) -> Option<Self> {
        let mut sets = BTreeSet::new();
        collect(hir, &mut sets);
        let mut starts: Vec<u32> = sets.iter().flatten().flat_map(|range| [range.0, range.1]).collect();
        starts.push(FIRST);
        starts.sort_unstable();
        starts.dedup();
        let mut alphabet = Self { starts, letters: Vec::new() };
        alphabet.letters = letters(&alphabet.partition(&sets)?)?;
        Some(alphabet)
    }

    /// A number for each interval, which is equal for those that are in the same sets.
    fn partition(&self, sets: &BTreeSet<Set>) -> Option<Vec<usize>> {
        let (mut parts, mut work) = (vec![0; self.starts.len()], 0);
        for set in sets {
            let mut split = HashMap::new();
            for interval in set.iter().flat_map(|range| self.intervals(*range)) {
                work += 1;
                parts[interval] = *split.entry(parts[interval]).or_insert(work);
            }
            if work > MAX_WORK {
                return None;
            }
        }
        Some(parts)
    }

    fn intervals(&self, (start, end): (u32, u32)) -> Range<usize> {
        self.starts.partition_point(|at| *at < start)..self.starts.partition_point(|at| *at < end)
    }

    fn letter(&self, char: char) -> char {
        let interval = self.starts.partition_point(|at| *at <= u32::from(char)).checked_sub(1);
        interval.map_or(char, |interval| self.letters[interval])
    }

    /// The same text in this alphabet.
    pub(super) fn translate<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() { text.into() } else { text.chars().map(|char| self.letter(char)).collect() }
    }

    /// The same expression in this alphabet.
    pub(super) fn reduce(&self, hir: &Hir) -> Hir {
        let all = |parts: &[Hir]| parts.iter().map(|part| self.reduce(part)).collect();
        match hir.kind() {
            HirKind::Literal(literal) => {
                Hir::literal(self.translate(&String::from_utf8_lossy(&literal.0)).as_bytes())
            }
            HirKind::Class(Class::Unicode(class)) => Hir::class(Class::Unicode(self.class(class))),
            HirKind::Repetition(repetition) => Hir::repetition(repetition.with(self.reduce(&repetition.sub))),
            HirKind::Capture(Capture { index, sub, .. }) => {
                Hir::capture(Capture { index: *index, name: None, sub: Box::new(self.reduce(sub)) })
            }
            HirKind::Concat(parts) => Hir::concat(all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(all(parts)),
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => hir.clone(),
        }
    }

    fn class(&self, class: &ClassUnicode) -> ClassUnicode {
        let ascii = class.iter().filter(|range| range.start().is_ascii());
        let ascii = ascii.map(|range| ClassUnicodeRange::new(range.start(), range.end().min('\x7f')));
        let letters: BTreeSet<char> =
            set(class).into_iter().flat_map(|range| &self.letters[self.intervals(range)]).copied().collect();
        ClassUnicode::new(
            ascii.chain(letters.into_iter().map(|letter| ClassUnicodeRange::new(letter, letter))),
        )
    }
}

/// Maps the offset of a character in a translated text to its offset in the original.
pub(super) fn offsets(text: &str, translated: &str) -> impl Fn(usize) -> usize + use<> {
    let mut table = Vec::new();
    if !text.is_ascii() {
        for ((offset, _), letter) in text.char_indices().zip(translated.chars()) {
            table.resize(table.len() + letter.len_utf8(), offset);
        }
        table.push(text.len());
    }
    move |offset| table.get(offset).copied().unwrap_or(offset)
}

fn letters(parts: &[usize]) -> Option<Vec<char>> {
    let mut known = HashMap::new();
    let letter = |part: &usize| {
        let next = u32::try_from(known.len()).ok().filter(|count| *count < MAX_LETTERS)?;
        char::from_u32(FIRST + *known.entry(*part).or_insert(next))
    };
    parts.iter().map(letter).collect()
}

fn set(class: &ClassUnicode) -> Set {
    let ranges = class.iter().filter(|range| !range.end().is_ascii());
    ranges.map(|range| (u32::from(range.start()).max(FIRST), u32::from(range.end()) + 1)).collect()
}

fn collect(hir: &Hir, sets: &mut BTreeSet<Set>) {
    match hir.kind() {
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            let foreign = text.chars().map(u32::from).filter(|char| *char >= FIRST);
            sets.extend(foreign.map(|char| vec![(char, char + 1)]));
        }
        HirKind::Class(Class::Unicode(class)) => _ = sets.insert(set(class)),
        kind => kind.subs().iter().for_each(|sub| collect(sub, sets)),
    }
}
