//! The unread part of a pattern, and the tokens that mean the same everywhere in it.

use super::Error;

#[derive(Clone, Copy)]
pub(super) struct Cursor<'p> {
    pub(super) rest: &'p str,
}

impl<'p> Cursor<'p> {
    pub(super) fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let char = chars.next();
        self.rest = chars.as_str();
        char
    }

    pub(super) fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Reads up to and including `end`, and returns what stands before it; reads nothing if there is no `end`.
    pub(super) fn until(&mut self, end: &str) -> Option<&'p str> {
        let (before, after) = self.rest.split_once(end)?;
        self.rest = after;
        Some(before)
    }

    /// What was read since the cursor was at `start`.
    pub(super) fn since(&self, start: Self) -> &'p str {
        &start.rest[..start.rest.len() - self.rest.len()]
    }

    /// An error about what was read since `start`.
    pub(super) fn error(&self, cause: &'static str, start: Self) -> Error {
        Error::new(cause, self.since(start))
    }

    /// `*`, `+`, `?` or counts in braces, as the least and the most repetitions.
    pub(super) fn repetition(&mut self) -> Option<(u32, Option<u32>)> {
        let mut ahead = *self;
        let counts = match ahead.next()? {
            '*' => (0, None),
            '+' => (1, None),
            '?' => (0, Some(1)),
            '{' => {
                let least = ahead.count()?;
                let most = if ahead.skip(",") { ahead.count() } else { Some(least) };
                ahead.skip("}").then_some((least, most))?
            }
            _ => return None,
        };
        *self = ahead;
        Some(counts)
    }

    fn count(&mut self) -> Option<u32> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        if digits.is_empty() || (digits.starts_with('0') && digits != "0") {
            return None;
        }
        self.rest = rest;
        Some(digits.parse().unwrap_or(u32::MAX))
    }

    /// One character, plain or escaped, as a number: an escape may name a surrogate.
    pub(super) fn literal(&mut self) -> Result<u32, Error> {
        let start = *self;
        match self.next() {
            Some('\\') if !self.rest.is_empty() => {
                self.escape().ok_or_else(|| self.error("invalid escape sequence", start))
            }
            Some('\\') | None => Err(Error::new("trailing backslash at end of expression", "")),
            Some(char) => Ok(char.into()),
        }
    }

    fn escape(&mut self) -> Option<u32> {
        Some(match self.next()? {
            first @ '0'..='7' => return self.octal(first),
            'x' => return self.hexadecimal(),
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

    /// A single digit other than 0 would be a backreference.
    fn octal(&mut self, first: char) -> Option<u32> {
        let more = self.rest.bytes().take(2).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        let (digits, rest) = self.rest.split_at(more);
        self.rest = rest;
        (first == '0' || more > 0).then(|| u32::from_str_radix(&format!("{first}{digits}"), 8).ok())?
    }

    fn hexadecimal(&mut self) -> Option<u32> {
        if !self.skip("{") {
            let (high, low) = (self.next()?, self.next());
            return Some(high.to_digit(16)? * 16 + low?.to_digit(16)?);
        }
        let mut code = self.next()?.to_digit(16)?;
        while !self.skip("}") {
            code = Some(code * 16 + self.next()?.to_digit(16)?).filter(|code| *code <= char::MAX.into())?;
        }
        Some(code)
    }
}
