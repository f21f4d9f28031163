//! A cursor over a regex pattern, with parsers for literals, escapes and repetition operators.

use super::Error;

/// The bounds of a repetition operator.
#[derive(Clone, Copy)]
pub(super) struct RepeatBounds {
    pub(super) min: u32,
    /// `None` if there is no upper bound.
    pub(super) max: Option<u32>,
}

/// A position in a pattern. A copy serves to look ahead, or to mark the start of the text that an error quotes.
#[derive(Clone, Copy)]
pub(super) struct PatternCursor<'p> {
    pub(super) rest: &'p str,
    /// The number of ranges and case-folded letters in the classes so far.
    pub(super) class_work: usize,
}

impl<'p> PatternCursor<'p> {
    pub(super) fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let char = chars.next();
        self.rest = chars.as_str();
        char
    }

    /// Consumes `prefix` if it is next, and returns whether it was.
    pub(super) fn eat(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    /// Consumes input up to and including `end`, and returns the text before `end`. Consumes nothing if `end`
    /// is not found.
    pub(super) fn take_until(&mut self, end: &str) -> Option<&'p str> {
        let (before, after) = self.rest.split_once(end)?;
        self.rest = after;
        Some(before)
    }

    /// Returns the text consumed since `start`.
    pub(super) fn consumed_since(&self, start: Self) -> &'p str {
        &start.rest[..start.rest.len() - self.rest.len()]
    }

    /// Creates an error that quotes the text consumed since `start`.
    pub(super) fn error(&self, cause: &'static str, start: Self) -> Error {
        Error::new(cause, self.consumed_since(start))
    }

    /// Parses `*`, `+`, `?` or `{n,m}`, if one is next. Consumes nothing otherwise.
    pub(super) fn parse_repetition(&mut self) -> Option<RepeatBounds> {
        let mut ahead = *self;
        let bounds = match ahead.next()? {
            '*' => RepeatBounds { min: 0, max: None },
            '+' => RepeatBounds { min: 1, max: None },
            '?' => RepeatBounds { min: 0, max: Some(1) },
            '{' => {
                let min = ahead.parse_count()?;
                let max = if ahead.eat(",") { ahead.parse_count() } else { Some(min) };
                if !ahead.eat("}") {
                    return None;
                }
                RepeatBounds { min, max }
            }
            _ => return None,
        };
        *self = ahead;
        Some(bounds)
    }

    /// Parses a number without leading zeros. One that overflows saturates, and so fails the limit on repetitions.
    fn parse_count(&mut self) -> Option<u32> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        if digits.is_empty() || (digits.starts_with('0') && digits != "0") {
            return None;
        }
        self.rest = rest;
        Some(digits.parse().unwrap_or(u32::MAX))
    }

    /// Parses one plain or escaped character. Returns a code point, because an escape may denote a surrogate.
    pub(super) fn parse_literal(&mut self) -> Result<u32, Error> {
        let start = *self;
        match self.next() {
            Some('\\') if !self.rest.is_empty() => {
                self.parse_escape().ok_or_else(|| self.error("invalid escape sequence", start))
            }
            Some('\\') | None => Err(Error::new("trailing backslash at end of expression", "")),
            Some(char) => Ok(char.into()),
        }
    }

    fn parse_escape(&mut self) -> Option<u32> {
        Some(match self.next()? {
            first @ '0'..='7' => return self.parse_octal(first),
            'x' => return self.parse_hex(),
            'a' => 0x07,
            'f' => 0x0c,
            'n' => 0x0a,
            'r' => 0x0d,
            't' => 0x09,
            'v' => 0x0b,
            char if char.is_ascii() && !char.is_ascii_alphanumeric() => char.into(),
            _ => return None,
        })
    }

    /// Parses an octal escape. A single digit other than 0 is rejected, because it would be a backreference.
    fn parse_octal(&mut self, first: char) -> Option<u32> {
        let more = self.rest.bytes().take(2).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        let (digits, rest) = self.rest.split_at(more);
        self.rest = rest;
        if first != '0' && digits.is_empty() {
            return None;
        }
        u32::from_str_radix(&format!("{first}{digits}"), 8).ok()
    }

    /// Parses the rest of `\xFF` or `\x{10FFFF}`.
    fn parse_hex(&mut self) -> Option<u32> {
        if !self.eat("{") {
            // Both characters are consumed before they are checked, so that an error quotes both.
            let high = self.next()?;
            let low = self.next()?;
            return Some(high.to_digit(16)? * 16 + low.to_digit(16)?);
        }

        let mut code = self.next()?.to_digit(16)?;
        while !self.eat("}") {
            code = code * 16 + self.next()?.to_digit(16)?;
            if code > u32::from(char::MAX) {
                return None;
            }
        }
        Some(code)
    }
}
