//! Replaces invalid Unicode in JSON text with U+FFFD, as Go's decoder does. JavaScript, Java and Python send an
//! unpaired surrogate when a string was cut in the middle of a character.

use std::borrow::Cow;
use std::ops::RangeInclusive;

const HIGH_SURROGATES: RangeInclusive<u16> = 0xd800..=0xdbff;
const LOW_SURROGATES: RangeInclusive<u16> = 0xdc00..=0xdfff;
/// The length of `\uXXXX`.
const ESCAPE_LEN: usize = 6;

/// Replaces invalid UTF-8 and escapes of unpaired surrogates. Returns `None` if there are none.
pub fn replace_invalid_unicode(json: &[u8]) -> Option<Vec<u8>> {
    let mut text = match String::from_utf8_lossy(json) {
        Cow::Borrowed(_) => Cow::Borrowed(json),
        Cow::Owned(replaced) => Cow::Owned(replaced.into_bytes()),
    };
    let mut at = 0;
    while let Some(offset) = text.get(at..).and_then(|rest| rest.iter().position(|byte| *byte == b'\\')) {
        at += offset;
        let is_high = is_escape_in(&text, at, HIGH_SURROGATES);
        if is_high && is_escape_in(&text, at + ESCAPE_LEN, LOW_SURROGATES) {
            at += ESCAPE_LEN;
        } else if is_high || is_escape_in(&text, at, LOW_SURROGATES) {
            text.to_mut().get_mut(at..at + ESCAPE_LEN)?.copy_from_slice(br"\ufffd");
        }
        // Skip the escaped character too, which may be another backslash.
        at += 2;
    }

    match text {
        Cow::Owned(replaced) => Some(replaced),
        Cow::Borrowed(_) => None,
    }
}

/// Whether there is a `\uXXXX` escape at an offset, with a code unit in `range`.
fn is_escape_in(json: &[u8], at: usize, range: RangeInclusive<u16>) -> bool {
    escaped_unit(json, at).is_some_and(|unit| range.contains(&unit))
}

/// Returns the UTF-16 code unit of the `\uXXXX` escape at an offset.
fn escaped_unit(json: &[u8], at: usize) -> Option<u16> {
    let digits = json.get(at..at + ESCAPE_LEN)?.strip_prefix(br"\u")?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_unicode_is_replaced() {
        let check = |json: &[u8], expected: Option<&str>| {
            assert_eq!(replace_invalid_unicode(json).as_deref(), expected.map(str::as_bytes), "{json:?}");
        };
        check(br"\ud83d\ude00 \u00e9 \\ud800 \ud8 \", None);
        check(br"a\uD83D", Some(r"a\ufffd"));
        check(br"\ude00\ud83d\ud83d\ude00", Some(r"\ufffd\ufffd\ud83d\ude00"));
        check(b"a\xff\\\\\\udc80", Some("a\u{fffd}\\\\\\ufffd"));
    }
}
