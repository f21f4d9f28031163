//! Escapes property names that are not CEL identifiers.

use std::borrow::Cow;

/// CEL keywords and reserved words, which are escaped when they are property names.
pub(crate) const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Whether a name can be that of a variable: ASCII letters, digits and `_`, with no digit first, and not reserved.
#[must_use]
pub fn is_identifier(name: &str) -> bool {
    let starts_right = name.starts_with(|first: char| !first.is_ascii_digit());
    starts_right && name.bytes().all(is_identifier_byte) && !RESERVED.contains(&name)
}

fn is_identifier_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Escapes a property name for use in expressions; `None` if it is not accessible from CEL.
#[must_use]
pub fn escape(name: &str) -> Option<Cow<'_, str>> {
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__").into());
    }
    if !name.bytes().all(|byte| is_identifier_byte(byte) || b"-./".contains(&byte)) {
        return None;
    }
    if name.bytes().all(is_identifier_byte) && !name.contains("__") {
        return Some(name.into());
    }
    let name = name.replace("__", "__underscores__").replace('.', "__dot__");
    Some(name.replace('-', "__dash__").replace('/', "__slash__").into())
}
