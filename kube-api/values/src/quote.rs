//! Quotes strings like Go's `strconv.Quote`.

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

/// Rust and Go agree on what is printable, except that Rust escapes a combining mark at the start of a string.
fn is_printable(char: char) -> bool {
    format!("a{char}").escape_debug().count() == 2
}
