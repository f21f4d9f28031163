//! Quotes strings like Go's `strconv.Quote`.

use std::sync::LazyLock;

use crate::regexp::Regex;

/// Wraps `text` in double quotes, with Go's escape sequences for characters that are not printable.
pub fn go_quote(text: &str) -> String {
    let escaped = |char: char| match ("\x07\x08\t\n\x0b\x0c\r\"\\".find(char), u32::from(char)) {
        (Some(at), _) => format!("\\{}", &"abtnvfr\"\\"[at..=at]),
        (_, code @ (..0x20 | 0x7f)) => format!("\\x{code:02x}"),
        _ if char.is_ascii() || is_printable(char) => char.to_string(),
        (_, code @ ..0x1_0000) => format!("\\u{code:04x}"),
        (_, code) => format!("\\U{code:08x}"),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}

/// Go prints letters, marks, numbers, punctuation and symbols. Rust's `escape_debug` escapes combining marks.
fn is_printable(char: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("the pattern is valid"));
    PRINTABLE.is_match(char.encode_utf8(&mut [0; 4]))
}
