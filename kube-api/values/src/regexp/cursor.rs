//! A cursor over a regex pattern, with parsers for literals, escapes and repetition operators.

use super::Error;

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

    pub(super) fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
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

    /// Parses `*`, `+`, `?` or `{n,m}` into the minimum and maximum repetition count.
    pub(super) fn parse_repetition(&mut self) -> Option<(u32, Option<u32>)> {
        let mut ahead = *self;
        let counts = match ahead.next()? {
            '*' => (0, None),
            '+' => (1, None),
            '?' => (0, Some(1)),
            '{' => {
                let min = ahead.parse_count()?;
                let max = if ahead.eat(",") { ahead.parse_count() } else { Some(min) };
                ahead.eat("}").then_some((min, max))?
            }
            _ => return None,
        };
        *self = ahead;
        Some(counts)
    }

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
        (first == '0' || more > 0).then(|| u32::from_str_radix(&format!("{first}{digits}"), 8).ok())?
    }

    fn parse_hex(&mut self) -> Option<u32> {
        if !self.eat("{") {
            let high = self.next()?;
            let low = self.next();
            return Some(high.to_digit(16)? * 16 + low?.to_digit(16)?);
        }
        let mut code = self.next()?.to_digit(16)?;
        while !self.eat("}") {
            code = Some(code * 16 + self.next()?.to_digit(16)?).filter(|code| *code <= char::MAX.into())?;
        }
        Some(code)
    }
}
