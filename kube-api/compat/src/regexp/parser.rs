//! From a pattern to a syntax tree.

use std::mem::{replace, take};

use regex_syntax::hir::{ClassUnicode, Hir, Look};

use super::Error;
use super::class::Case;
use super::cursor::Cursor;
use super::piece::{MAX_HEIGHT, MAX_REPEAT, MAX_SIZE, Piece, TOO_LARGE};

/// The most ranges that all classes of a pattern may have together: `\pL` is three bytes and 700 ranges.
const MAX_RANGES: usize = 1 << 20;

const ASSERTIONS: [(&str, Look); 4] =
    [(r"\A", Look::Start), (r"\z", Look::End), (r"\b", Look::WordAscii), (r"\B", Look::WordAsciiNegate)];

#[derive(Clone, Copy, Default)]
struct Flags {
    case: Case,
    multi_line: bool,
    dot_all: bool,
    lazy: bool,
}

/// A group whose closing parenthesis has not been read.
#[derive(Default)]
struct Group {
    flags: Flags,
    capture: Option<u32>,
    alternatives: Vec<Piece>,
    sequence: Vec<Piece>,
}

impl Group {
    fn end_alternative(&mut self) {
        self.alternatives.push(Piece::join(take(&mut self.sequence), Hir::concat));
    }

    fn end(mut self) -> Piece {
        self.end_alternative();
        let piece = Piece::join(self.alternatives, Hir::alternation);
        if let Some(index) = self.capture { piece.captured(index) } else { piece }
    }
}

struct Parser<'p> {
    pattern: &'p str,
    cursor: Cursor<'p>,
    group: Group,
    outer: Vec<Group>,
    names: Vec<String>,
    ranges: usize,
}

/// The tree, and the name of each capture group.
pub(super) fn parse(pattern: &str) -> Result<(Piece, Vec<String>), Error> {
    let (cursor, group) = (Cursor { rest: pattern }, Group::default());
    let mut parser = Parser { pattern, cursor, group, outer: Vec::new(), names: Vec::new(), ranges: 0 };
    parser.limit(pattern.len() <= MAX_SIZE)?;
    while !parser.cursor.rest.is_empty() {
        parser.token()?;
    }
    if !parser.outer.is_empty() {
        return Err(Error::new("missing closing )", pattern));
    }
    let piece = take(&mut parser.group).end();
    parser.limit(piece.size <= MAX_SIZE)?;
    Ok((piece, parser.names))
}

impl Parser<'_> {
    fn limit(&self, is_kept: bool) -> Result<(), Error> {
        if is_kept { Ok(()) } else { Err(Error::new(TOO_LARGE, self.pattern)) }
    }

    fn push(&mut self, piece: Piece) -> Result<(), Error> {
        if piece.height > MAX_HEIGHT {
            return Err(Error::new("expression nests too deeply", self.pattern));
        }
        self.group.sequence.push(piece);
        Ok(())
    }

    fn push_class(&mut self, class: ClassUnicode) -> Result<(), Error> {
        self.ranges += class.ranges().len();
        self.limit(self.ranges <= MAX_RANGES)?;
        self.push(Piece::class(class))
    }

    fn token(&mut self) -> Result<(), Error> {
        let (start, flags) = (self.cursor, self.group.flags);
        if let Some(counts) = self.cursor.repetition() {
            return self.repeat(counts, start, None);
        }
        if let Some((_, look)) = ASSERTIONS.iter().find(|(name, _)| self.cursor.skip(name)) {
            return self.push(Piece::look(*look));
        }
        match self.cursor.next() {
            Some('(') => self.open(start),
            Some(')') => {
                let outer = self.outer.pop().ok_or_else(|| Error::new("unexpected )", self.pattern))?;
                let piece = replace(&mut self.group, outer).end();
                self.push(piece)
            }
            Some('|') => {
                self.group.end_alternative();
                Ok(())
            }
            Some('^') => self.push(Piece::look(if flags.multi_line { Look::StartLF } else { Look::Start })),
            Some('$') => self.push(Piece::look(if flags.multi_line { Look::EndLF } else { Look::End })),
            Some('.') => {
                let mut class =
                    if flags.dot_all { ClassUnicode::empty() } else { Case::Exact.range(0x0a, 0x0a) };
                class.negate();
                self.push_class(class)
            }
            _ => {
                self.cursor = start;
                self.characters(flags.case)
            }
        }
    }

    /// A class, a character, or quoted text.
    fn characters(&mut self, case: Case) -> Result<(), Error> {
        if self.cursor.skip(r"\Q") {
            let quoted = self.cursor.until(r"\E").unwrap_or_else(|| take(&mut self.cursor.rest));
            return quoted.chars().try_for_each(|char| self.push_class(case.range(char.into(), char.into())));
        }
        let class = match self.cursor.escaped_class(case) {
            Some(class) => class?,
            None if self.cursor.rest.starts_with('[') => self.cursor.brackets(case)?,
            None => self.cursor.literal().map(|code| case.range(code, code))?,
        };
        self.push_class(class)
    }

    /// Applies the operator that was read since `start`. `before` is where an operator directly before it starts.
    fn repeat(
        &mut self,
        (min, max): (u32, Option<u32>),
        start: Cursor<'_>,
        before: Option<Cursor<'_>>,
    ) -> Result<(), Error> {
        if max.unwrap_or(min) > MAX_REPEAT || max.is_some_and(|max| max < min) {
            return Err(self.cursor.error("invalid repeat count", start));
        }
        let greedy = self.cursor.skip("?") == self.group.flags.lazy;
        if let Some(before) = before {
            return Err(self.cursor.error("invalid nested repetition operator", before));
        }
        let missing = || self.cursor.error("missing argument to repetition operator", start);
        let piece = self.group.sequence.pop().ok_or_else(missing)?.repeated((min, max), greedy);
        if piece.repeat > MAX_REPEAT {
            return Err(self.cursor.error("invalid repeat count", start));
        }
        self.push(piece)?;
        let next = self.cursor;
        self.cursor.repetition().map_or(Ok(()), |counts| self.repeat(counts, next, Some(start)))
    }

    /// What follows an opening parenthesis.
    fn open(&mut self, start: Cursor<'_>) -> Result<(), Error> {
        let name = if self.cursor.skip("?P<") || self.cursor.skip("?<") {
            let name =
                self.cursor.until(">").ok_or_else(|| Error::new("invalid named capture", start.rest))?;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return Err(self.cursor.error("invalid named capture", start));
            }
            name
        } else if self.cursor.skip("?") {
            return self
                .flags()
                .ok_or_else(|| self.cursor.error("invalid or unsupported Perl syntax", start));
        } else {
            ""
        };
        self.names.push(name.to_owned());
        self.enter(self.group.flags, u32::try_from(self.names.len()).ok());
        Ok(())
    }

    fn enter(&mut self, flags: Flags, capture: Option<u32>) {
        self.outer.push(replace(&mut self.group, Group { flags, capture, ..Group::default() }));
    }

    /// The rest of `(?i-s)` or `(?i-s:`.
    fn flags(&mut self) -> Option<()> {
        let (mut flags, mut on, mut last) = (self.group.flags, true, '?');
        loop {
            let char = self.cursor.next()?;
            match char {
                'i' => flags.case = if on { Case::Folded } else { Case::Exact },
                'm' => flags.multi_line = on,
                's' => flags.dot_all = on,
                'U' => flags.lazy = on,
                '-' if on => on = false,
                ':' if last != '-' => break self.enter(flags, None),
                ')' if last != '-' => break self.group.flags = flags,
                _ => return None,
            }
            last = char;
        }
        Some(())
    }
}
