//! Quotes strings like Go's `strconv.Quote`.

use std::sync::LazyLock;

use crate::regexp::Regex;

/// Wraps `text` in double quotes, with Go's escape sequences for characters that are not printable.
pub fn go_quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for char in text.chars() {
        let code = u32::from(char);
        match char {
            '\x07' => quoted.push_str(r"\a"),
            '\x08' => quoted.push_str(r"\b"),
            '\t' => quoted.push_str(r"\t"),
            '\n' => quoted.push_str(r"\n"),
            '\x0b' => quoted.push_str(r"\v"),
            '\x0c' => quoted.push_str(r"\f"),
            '\r' => quoted.push_str(r"\r"),
            '"' => quoted.push_str(r#"\""#),
            '\\' => quoted.push_str(r"\\"),
            _ if char.is_ascii_control() => quoted.push_str(&format!("\\x{code:02x}")),
            _ if char.is_ascii() || is_printable(char) => quoted.push(char),
            ..='\u{ffff}' => quoted.push_str(&format!("\\u{code:04x}")),
            _ => quoted.push_str(&format!("\\U{code:08x}")),
        }
    }
    quoted.push('"');
    quoted
}

/// Go prints letters, marks, numbers, punctuation and symbols. Rust's `escape_debug` escapes combining marks.
fn is_printable(char: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("the pattern is valid"));
    PRINTABLE.is_match(char.encode_utf8(&mut [0; 4]))
}
