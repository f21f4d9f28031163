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
    // `percent_decode_str` would pass a malformed escape through.
    if !text.split('%').skip(1).all(starts_with_hex_pair) {
        return None;
    }
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    Some(decoded.into_owned())
}

fn starts_with_hex_pair(text: &str) -> bool {
    matches!(text.as_bytes(), [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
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
