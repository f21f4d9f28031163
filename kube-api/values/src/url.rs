//! Percent-encoding of URL components.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, percent_decode_str, utf8_percent_encode};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Escapes everything but RFC 3986's unreserved characters, for use as a path segment or a query value.
pub fn escape(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, RESERVED)
}

/// Decodes a path. Returns `None` if an escape is malformed or the result is not UTF-8.
#[must_use]
pub fn path_unescape(text: &str) -> Option<String> {
    let is_escape =
        |tail: &str| tail.as_bytes().get(..2).is_some_and(|pair| pair.iter().all(u8::is_ascii_hexdigit));
    let is_valid = text.split('%').skip(1).all(is_escape);
    Some(percent_decode_str(text).decode_utf8().ok().filter(|_| is_valid)?.into_owned())
}

/// Decodes a query key or value, in which `+` is a space. Fails like [`path_unescape`].
#[must_use]
pub fn query_unescape(text: &str) -> Option<String> {
    if text.contains('+') { path_unescape(&text.replace('+', " ")) } else { path_unescape(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_escaping_round_trips_and_rejects_malformed_escapes() {
        assert_eq!(escape("a-._~ +/é").to_string(), "a-._~%20%2B%2F%C3%A9");
        assert_eq!(query_unescape("a+%2b%C3%A9").as_deref(), Some("a +é"));
        assert_eq!(path_unescape("a+b").as_deref(), Some("a+b"));
        for text in ["%", "%2", "%+1", "%zz", "%%41", "%ff"] {
            assert_eq!(query_unescape(text), None, "{text}");
        }
    }
}
