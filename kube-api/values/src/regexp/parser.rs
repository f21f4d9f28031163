//! Parses a regex pattern into a syntax tree.

use std::mem::{replace, take};

use regex_syntax::hir::{ClassUnicode, Hir, Look};

use super::Error;
use super::class::{CaseSensitivity, MAX_CLASS_WORK};
use super::cursor::{PatternCursor, RepeatBounds};
use super::subexpression::{MAX_HEIGHT, MAX_REPEAT, MAX_SIZE, Subexpression, TOO_LARGE};

const ASSERTIONS: [(&str, Look); 4] =
    [(r"\A", Look::Start), (r"\z", Look::End), (r"\b", Look::WordAscii), (r"\B", Look::WordAsciiNegate)];

#[derive(Clone, Copy, Default)]
struct RegexFlags {
    case: CaseSensitivity,
    multi_line: bool,
    dot_all: bool,
    lazy: bool,
}

/// A regex group whose closing parenthesis has not been parsed yet.
#[derive(Default)]
struct UnclosedGroup {
    flags: RegexFlags,
    capture: Option<u32>,
    alternatives: Vec<Subexpression>,
    sequence: Vec<Subexpression>,
}

impl UnclosedGroup {
    fn end_alternative(&mut self) {
        self.alternatives.push(Subexpression::join(take(&mut self.sequence), Hir::concat));
    }

    fn end(mut self) -> Subexpression {
        self.end_alternative();
        let piece = Subexpression::join(self.alternatives, Hir::alternation);
        if let Some(index) = self.capture { piece.captured(index) } else { piece }
    }
}

struct RegexParser<'p> {
    pattern: &'p str,
    cursor: PatternCursor<'p>,
    /// The innermost open group. The pattern as a whole counts as one.
    group: UnclosedGroup,
    /// The groups around it, outermost first.
    outer: Vec<UnclosedGroup>,
    /// The name of each capture group so far, which is empty for an unnamed one.
    names: Vec<String>,
}

/// Parses a pattern, and returns its syntax tree and the names of its capture groups.
pub(super) fn parse(pattern: &str) -> Result<(Subexpression, Vec<String>), Error> {
    if pattern.len() > MAX_SIZE {
        return Err(Error::new(TOO_LARGE, pattern));
    }

    let cursor = PatternCursor { rest: pattern, class_work: 0 };
    let group = UnclosedGroup::default();
    let mut parser = RegexParser { pattern, cursor, group, outer: Vec::new(), names: Vec::new() };
    while !parser.cursor.rest.is_empty() {
        parser.parse_token()?;
    }
    if !parser.outer.is_empty() {
        return Err(Error::new("missing closing )", pattern));
    }

    let piece = parser.group.end();
    if piece.size > MAX_SIZE {
        return Err(Error::new(TOO_LARGE, pattern));
    }
    Ok((piece, parser.names))
}

impl RegexParser<'_> {
    fn push(&mut self, piece: Subexpression) -> Result<(), Error> {
        if piece.height > MAX_HEIGHT {
            return Err(Error::new("expression nests too deeply", self.pattern));
        }
        self.group.sequence.push(piece);
        Ok(())
    }

    fn push_class(&mut self, class: ClassUnicode) -> Result<(), Error> {
        if self.cursor.class_work > MAX_CLASS_WORK {
            return Err(Error::new(TOO_LARGE, self.pattern));
        }
        self.push(Subexpression::class(class))
    }

    fn parse_token(&mut self) -> Result<(), Error> {
        let start = self.cursor;
        let flags = self.group.flags;
        if let Some(bounds) = self.cursor.parse_repetition() {
            return self.apply_repetition(bounds, start, None);
        }
        for (escape, look) in ASSERTIONS {
            if self.cursor.eat(escape) {
                return self.push(Subexpression::look(look));
            }
        }

        match self.cursor.next() {
            Some('(') => self.parse_group_start(start),
            Some(')') => {
                let outer = self.outer.pop().ok_or_else(|| Error::new("unexpected )", self.pattern))?;
                let piece = replace(&mut self.group, outer).end();
                self.push(piece)
            }
            Some('|') => {
                self.group.end_alternative();
                Ok(())
            }
            Some('^') => {
                self.push(Subexpression::look(if flags.multi_line { Look::StartLF } else { Look::Start }))
            }
            Some('$') => {
                self.push(Subexpression::look(if flags.multi_line { Look::EndLF } else { Look::End }))
            }
            Some('.') => {
                let mut class = if flags.dot_all {
                    ClassUnicode::empty()
                } else {
                    self.cursor.range(CaseSensitivity::Sensitive, '\n'.into(), '\n'.into())
                };
                class.negate();
                self.push_class(class)
            }
            _ => {
                self.cursor = start;
                self.parse_characters(flags.case)
            }
        }
    }

    /// Parses a character class, a literal character or `\Q…\E` text.
    fn parse_characters(&mut self, case: CaseSensitivity) -> Result<(), Error> {
        if self.cursor.eat(r"\Q") {
            let quoted = self.cursor.take_until(r"\E").unwrap_or_else(|| take(&mut self.cursor.rest));
            for char in quoted.chars() {
                let class = self.cursor.range(case, char.into(), char.into());
                self.push_class(class)?;
            }
            return Ok(());
        }

        let class = match self.cursor.parse_escaped_class(case)? {
            Some(class) => class,
            None if self.cursor.rest.starts_with('[') => self.cursor.parse_bracketed_class(case)?,
            None => {
                let code = self.cursor.parse_literal()?;
                self.cursor.range(case, code, code)
            }
        };
        self.push_class(class)
    }

    /// Applies the repetition operator consumed since `start`. `before` is the start of an immediately
    /// preceding repetition operator, which is an error.
    fn apply_repetition(
        &mut self,
        bounds: RepeatBounds,
        start: PatternCursor<'_>,
        before: Option<PatternCursor<'_>>,
    ) -> Result<(), Error> {
        let largest = bounds.max.unwrap_or(bounds.min);
        if largest > MAX_REPEAT || largest < bounds.min {
            return Err(self.cursor.error("invalid repeat count", start));
        }

        // The flag `U` swaps the meanings of `x*` and `x*?`.
        let has_question_mark = self.cursor.eat("?");
        let greedy = has_question_mark == self.group.flags.lazy;
        if let Some(before) = before {
            return Err(self.cursor.error("invalid nested repetition operator", before));
        }

        let Some(operand) = self.group.sequence.pop() else {
            return Err(self.cursor.error("missing argument to repetition operator", start));
        };
        let piece = operand.repeated(bounds, greedy);
        if piece.repeat_count > MAX_REPEAT {
            return Err(self.cursor.error("invalid repeat count", start));
        }
        self.push(piece)?;

        let next = self.cursor;
        match self.cursor.parse_repetition() {
            Some(bounds) => self.apply_repetition(bounds, next, Some(start)),
            None => Ok(()),
        }
    }

    /// Parses the start of a group, after its opening parenthesis.
    fn parse_group_start(&mut self, start: PatternCursor<'_>) -> Result<(), Error> {
        let name = if self.cursor.eat("?P<") || self.cursor.eat("?<") {
            let name =
                self.cursor.take_until(">").ok_or_else(|| Error::new("invalid named capture", start.rest))?;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return Err(self.cursor.error("invalid named capture", start));
            }
            name
        } else if self.cursor.eat("?") {
            return self
                .parse_flags()
                .ok_or_else(|| self.cursor.error("invalid or unsupported Perl syntax", start));
        } else {
            ""
        };
        self.names.push(name.to_owned());
        self.enter_group(self.group.flags, u32::try_from(self.names.len()).ok());
        Ok(())
    }

    fn enter_group(&mut self, flags: RegexFlags, capture: Option<u32>) {
        let inner = UnclosedGroup { flags, capture, ..UnclosedGroup::default() };
        let outer = replace(&mut self.group, inner);
        self.outer.push(outer);
    }

    /// Parses and applies the flags in `(?i-s)` or `(?i-s:`, after the `?`. Returns `None` if they are malformed.
    fn parse_flags(&mut self) -> Option<()> {
        let mut flags = self.group.flags;
        let mut on = true;
        let mut last = '?';
        loop {
            let char = self.cursor.next()?;
            match char {
                'i' => {
                    flags.case = if on { CaseSensitivity::Insensitive } else { CaseSensitivity::Sensitive }
                }
                'm' => flags.multi_line = on,
                's' => flags.dot_all = on,
                'U' => flags.lazy = on,
                '-' if on => on = false,
                ':' if last != '-' => {
                    self.enter_group(flags, None);
                    return Some(());
                }
                ')' if last != '-' => {
                    self.group.flags = flags;
                    return Some(());
                }
                _ => return None,
            }
            last = char;
        }
    }
}
