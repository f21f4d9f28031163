//! A validating scanner for JSON without whitespace.
#![expect(missing_docs, reason = "internal")]

mod skip;

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// The maximum nesting depth of [`JsonScanner::canonical_text`].
const MAX_CANONICAL_DEPTH: u8 = 48;
/// An integer with at most this many digits fits an `i64`.
const MAX_DIGITS: usize = 18;

/// A cursor in JSON text. Methods return `None` for input that is malformed or merely unusual.
#[derive(Debug)]
pub struct JsonScanner<'a>(&'a [u8]);

impl<'a> JsonScanner<'a> {
    pub fn new(json: &'a [u8]) -> Self {
        Self(json)
    }

    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Returns the text that was consumed since [`Self::rest`] returned `earlier`.
    pub(crate) fn consumed_of(&self, earlier: &'a [u8]) -> &'a [u8] {
        &earlier[..earlier.len() - self.0.len()]
    }

    #[inline]
    pub(crate) fn advance(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    /// Consumes `text` if it comes next.
    #[inline]
    pub fn literal<const N: usize>(&mut self, text: &[u8; N]) -> Option<()> {
        let (first, rest) = self.0.split_first_chunk::<N>()?;
        if first != text {
            return None;
        }
        self.0 = rest;
        Some(())
    }

    /// Enters an object or array, and returns whether it has any content.
    #[inline]
    pub fn open(&mut self, [open, close]: [u8; 2]) -> Option<bool> {
        self.literal(&[open])?;
        Some(self.literal(&[close]).is_none())
    }

    /// Consumes the comma or the closing bracket after a value, and returns whether another value follows.
    #[inline]
    pub fn next(&mut self, close: u8) -> Option<bool> {
        match *self.0.split_off_first()? {
            b',' => Some(true),
            byte if byte == close => Some(false),
            _ => None,
        }
    }

    /// Consumes a member's name and the colon.
    #[inline(always)]
    pub fn key(&mut self) -> Option<Cow<'a, [u8]>> {
        let key = self.string()?;
        self.literal(b":").map(|()| key)
    }

    /// Consumes a string and returns its unescaped content, which is valid UTF-8.
    #[inline(always)]
    pub fn string(&mut self) -> Option<Cow<'a, [u8]>> {
        let content = self.0.strip_prefix(b"\"")?;
        let (plain, rest) = content.split_at_checked(plain_length(content))?;
        let Some(rest) = rest.strip_prefix(b"\"") else {
            return self.deserialize::<String>().map(|text| text.into_bytes().into());
        };
        self.0 = rest;
        Some(plain.into())
    }

    pub(crate) fn boolean(&mut self) -> Option<bool> {
        if self.literal(b"true").is_some() {
            return Some(true);
        }
        self.literal(b"false")?;
        Some(false)
    }

    /// Consumes an integer. Consumes nothing if another value comes next.
    pub(crate) fn integer(&mut self) -> Option<i64> {
        let (sign, text) = match self.0.strip_prefix(b"-") {
            Some(text) => (-1, text),
            None => (1, self.0),
        };
        let length = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = text.split_at(length);

        // `-0`, leading zeros, fractions and exponents are left to the general parser.
        let is_canonical = matches!((sign, digits), (1, b"0") | (_, [b'1'..=b'9', ..]));
        if !is_canonical || digits.len() > MAX_DIGITS || matches!(rest.first(), Some(b'.' | b'e' | b'E')) {
            return None;
        }
        self.0 = rest;
        Some(sign * digits.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0')))
    }

    /// Consumes any value, with the general parser.
    pub fn parse(&mut self) -> Option<Value> {
        self.deserialize()
    }

    pub(crate) fn skip(&mut self) -> Option<()> {
        if self.0.starts_with(b"\"") { self.string().map(drop) } else { self.parse().map(drop) }
    }

    /// Consumes a value and returns its text, provided that parsing and printing it would yield the same text.
    pub(crate) fn canonical_text(&mut self) -> Option<&'a [u8]> {
        let start = self.0;
        self.canonical_value(MAX_CANONICAL_DEPTH)?;
        Some(self.consumed_of(start))
    }

    #[inline]
    fn canonical_value(&mut self, depth: u8) -> Option<()> {
        if self.literal(b"{}").is_some() {
            return Some(());
        }
        match self.0.first()? {
            b'{' => self.canonical_object(depth.checked_sub(1)?),
            b'[' => self.canonical_array(depth.checked_sub(1)?),
            b'"' => self.canonical_string().map(drop),
            b't' | b'f' => self.boolean().map(drop),
            b'n' => self.literal(b"null"),
            _ => self.integer().map(drop),
        }
    }

    fn canonical_object(&mut self, depth: u8) -> Option<()> {
        let mut has_more = self.open(*b"{}")?;
        let mut previous = None;
        while has_more {
            // A parsed object prints its keys sorted and without duplicates.
            let key = self.canonical_string()?;
            if previous.is_some_and(|previous| unescaped(previous).ge(unescaped(key))) {
                return None;
            }
            self.literal(b":")?;
            self.canonical_value(depth)?;
            has_more = self.next(b'}')?;
            previous = Some(key);
        }
        Some(())
    }

    fn canonical_array(&mut self, depth: u8) -> Option<()> {
        let mut has_more = self.open(*b"[]")?;
        while has_more {
            self.canonical_value(depth)?;
            has_more = self.next(b']')?;
        }
        Some(())
    }

    /// Consumes an ASCII string whose only escapes are quotes, and returns its content still escaped.
    #[inline]
    fn canonical_string(&mut self) -> Option<&'a [u8]> {
        self.literal(b"\"")?;
        let start = self.0;
        self.advance(plain_length(self.0))?;
        while self.literal(b"\\\"").is_some() {
            self.advance(plain_length(self.0))?;
        }
        let content = self.consumed_of(start);
        self.literal(b"\"").map(|()| content)
    }

    #[cold]
    fn deserialize<T: DeserializeOwned>(&mut self) -> Option<T> {
        let mut values = serde_json::Deserializer::from_slice(self.0).into_iter();
        let value = values.next()?.ok()?;
        self.advance(values.byte_offset()).map(|_| value)
    }
}

/// Returns the bytes of a string whose only escapes are quotes, without the backslashes.
#[inline]
fn unescaped(text: &[u8]) -> impl Iterator<Item = &u8> {
    text.iter().filter(|byte| **byte != b'\\')
}

/// Counts the leading bytes that are ASCII and need no escaping, eight at a time.
#[inline]
pub(crate) fn plain_length(text: &[u8]) -> usize {
    let (words, tail) = text.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);

        // Subtracting from an ASCII byte sets its top bit only if it borrows, and other bytes have it set
        // already. A borrow may also flag later bytes, but only the first flag counts.
        let quotes = (word ^ repeated(b'"')).wrapping_sub(repeated(1));
        let backslashes = (word ^ repeated(b'\\')).wrapping_sub(repeated(1));
        let controls = word.wrapping_sub(repeated(b' '));
        let flags = (quotes | backslashes | controls | word) & repeated(0x80);
        if flags != 0 {
            return index * 8 + flags.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + tail.iter().take_while(|byte| is_plain(**byte)).count()
}

/// Returns a word that has `byte` in each of its eight bytes.
#[inline]
const fn repeated(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

#[inline]
fn is_plain(byte: u8) -> bool {
    matches!(byte, 0x20..0x80) && !matches!(byte, b'"' | b'\\')
}
