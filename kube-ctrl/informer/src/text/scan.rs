//! A walk through JSON that says where values are, and not whether they make sense.

use std::borrow::Cow;
use std::ops::Range;

use super::brackets;

/// A place in a text. Every method answers nothing where the text is not what it expects.
pub(crate) struct Scan<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// The first byte of what comes next.
    #[inline]
    pub(crate) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.as_bytes().get(self.at)?;
            if byte > b' ' {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    /// Goes through an object. `each` gets each name as it is written, and has to pass its value.
    pub(crate) fn members(&mut self, mut each: impl FnMut(&mut Self, &'a str) -> Option<()>) -> Option<()> {
        self.between(*b"{}", |scan| {
            let name = unquoted(scan.value()?)?;
            scan.pass(b':')?;
            each(scan, name)
        })
    }

    /// Goes through a list. `each` has to pass each value.
    pub(crate) fn items(&mut self, each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.between(*b"[]", each)
    }

    /// Passes a value, and says where it is.
    pub(crate) fn place(&mut self) -> Option<Range<usize>> {
        let (first, begin) = (self.peek()?, self.at);
        let rest = self.text.as_bytes().get(begin..)?;
        self.at += match first {
            b'{' | b'[' => brackets::length(rest)?,
            b'"' => string_length(rest)?,
            _ => rest.iter().take_while(|byte| !matches!(byte, b',' | b'}' | b']' | ..=b' ')).count(),
        };
        (self.at > begin).then_some(begin..self.at)
    }

    /// Passes a value, and answers its text.
    #[inline]
    pub(crate) fn value(&mut self) -> Option<&'a str> {
        self.text.get(self.place()?)
    }

    /// Passes a string, and answers what it says.
    pub(crate) fn string(&mut self) -> Option<Cow<'a, str>> {
        match self.value()? {
            escaped if escaped.contains('\\') => serde_json::from_str(escaped).ok(),
            plain => unquoted(plain).map(Cow::Borrowed),
        }
    }

    fn between(
        &mut self,
        [open, close]: [u8; 2],
        mut each: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.pass(open)?;
        let mut goes_on = self.peek()? != close;
        while goes_on {
            each(self)?;
            goes_on = self.pass(b',').is_some();
        }
        self.pass(close)
    }

    #[inline]
    fn pass(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.at += 1)
    }
}

#[inline]
fn unquoted(text: &str) -> Option<&str> {
    matches!(text.as_bytes(), [b'"', .., b'"']).then(|| &text[1..text.len() - 1])
}

/// The length of the string that a text begins with, with its quotes.
fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += text.get(at..)?.first_chunk().map_or(0, plain);
        match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// How many of these bytes come before a quote or a backslash.
fn plain(bytes: &[u8; 16]) -> usize {
    const ONES: u128 = u128::MAX / 0xff;
    let equal = |byte: u8| {
        let rest = u128::from_le_bytes(*bytes) ^ (ONES * u128::from(byte));
        // Only a byte that is zero gains its highest bit by losing one.
        rest.wrapping_sub(ONES) & !rest & (ONES << 7)
    };
    (equal(b'"') | equal(b'\\')).trailing_zeros() as usize / 8
}
