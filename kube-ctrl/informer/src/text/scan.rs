//! A JSON scanner that locates values without validating them.

use std::borrow::Cow;
use std::ops::Range;

use super::brackets;

/// Returns the JSON of an object's member, without parsing the other members. `name` must need no escaping.
///
/// ```
/// let spec = kube_ctrl_informer::raw_member(r#"{"kind": "Pod", "spec": {"priority": 1}}"#, "spec");
/// assert_eq!(spec, Some(r#"{"priority": 1}"#));
/// ```
pub fn raw_member<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    let mut found = None;
    // The scan is aborted at the member, so its result says nothing.
    let _ = JsonScanner::new(object).members(|scan, member| {
        let value = scan.value()?;
        if member == name {
            found = Some(value);
            return None;
        }
        Some(())
    });
    found
}

/// A cursor in JSON text. Every method returns `None` on unexpected input.
pub(crate) struct JsonScanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> JsonScanner<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Skips whitespace and returns the next byte without consuming it.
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

    /// Iterates over an object's members. `each` receives each name without unescaping, and must consume the value.
    pub(crate) fn members(&mut self, mut each: impl FnMut(&mut Self, &'a str) -> Option<()>) -> Option<()> {
        self.delimited(b'{', b'}', |scan| {
            let name = unquoted(scan.value()?)?;
            scan.consume(b':')?;
            each(scan, name)
        })
    }

    /// Iterates over an array's items. `each` must consume each value.
    pub(crate) fn items(&mut self, each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.delimited(b'[', b']', each)
    }

    /// Skips a value and returns its byte range.
    pub(crate) fn skip_value(&mut self) -> Option<Range<usize>> {
        let first = self.peek()?;
        let begin = self.at;
        let rest = self.text.as_bytes().get(begin..)?;
        self.at += match first {
            b'{' | b'[' => brackets::length(rest)?,
            b'"' => string_length(rest)?,
            _ => rest.iter().take_while(|byte| !matches!(byte, b',' | b'}' | b']' | ..=b' ')).count(),
        };
        if self.at == begin { None } else { Some(begin..self.at) }
    }

    /// Consumes a value and returns its raw JSON.
    #[inline]
    pub(crate) fn value(&mut self) -> Option<&'a str> {
        self.text.get(self.skip_value()?)
    }

    /// Consumes a string and returns its unescaped content.
    pub(crate) fn string(&mut self) -> Option<Cow<'a, str>> {
        match self.value()? {
            escaped if escaped.contains('\\') => serde_json::from_str(escaped).ok(),
            plain => unquoted(plain).map(Cow::Borrowed),
        }
    }

    fn delimited(
        &mut self,
        open: u8,
        close: u8,
        mut each: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.consume(open)?;
        let mut has_more = self.peek()? != close;
        while has_more {
            each(self)?;
            has_more = self.consume(b',').is_some();
        }
        self.consume(close)
    }

    #[inline]
    fn consume(&mut self, byte: u8) -> Option<()> {
        if self.peek()? != byte {
            return None;
        }
        self.at += 1;
        Some(())
    }
}

#[inline]
fn unquoted(text: &str) -> Option<&str> {
    match text.as_bytes() {
        [b'"', .., b'"'] => Some(&text[1..text.len() - 1]),
        _ => None,
    }
}

/// Returns the length of the JSON string at the start of `text`, including its quotes.
fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += text.get(at..)?.first_chunk().map_or(0, plain_prefix_len);
        match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Returns the number of bytes before the first quote or backslash.
fn plain_prefix_len(bytes: &[u8; 16]) -> usize {
    let word = u128::from_le_bytes(*bytes);
    (find_byte(word, b'"') | find_byte(word, b'\\')).trailing_zeros() as usize / 8
}

/// Returns a mask whose lowest set bit is in the first byte of `word` that equals `byte`.
#[inline(always)]
fn find_byte(word: u128, byte: u8) -> u128 {
    const ONES: u128 = u128::MAX / 0xff;

    // Equal bytes become zero. Subtracting one from each byte sets a previously clear high bit only in a zero byte.
    let difference = word ^ (ONES * u128::from(byte));
    difference.wrapping_sub(ONES) & !difference & (ONES << 7)
}
