//! The CEL lexer.

use std::sync::Arc;

use crate::error::CompileIssue;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Token {
    /// An integer literal without its sign; at most 2^63, the magnitude of `i64::MIN`.
    Int(i128),
    Uint(u64),
    Double(f64),
    Text(Arc<str>),
    Bytes(Arc<[u8]>),
    Ident(Arc<str>),
    /// An operator or a punctuation mark.
    Punct(&'static str),
}

/// The reason why a token is invalid. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
enum LexError {
    #[error("Syntax error: token recognition error at: '{0}'")]
    UnknownCharacter(char),
    #[error("Syntax error: unterminated string")]
    UnterminatedString,
    #[error("unable to unescape string")]
    InvalidEscape,
    #[error(transparent)]
    InvalidUtf8(#[from] std::string::FromUtf8Error),
    #[error("invalid int literal")]
    InvalidInt,
    #[error("invalid uint literal")]
    InvalidUint,
    #[error("invalid double literal")]
    InvalidDouble,
}

/// All operators and punctuation marks, longest first so that the longest match wins.
const PUNCTUATION: [&str; 25] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "+", "-", "*", "/", "%", "!", "?", ":", ".", ",", "(", ")",
    "[", "]", "{", "}", "=",
];

/// Splits an expression into tokens, each with its byte offset.
pub(crate) fn tokenize(text: &str) -> Result<Vec<(Token, usize)>, CompileIssue> {
    let mut rest = text;
    let mut tokens = Vec::new();
    loop {
        rest = skip_whitespace_and_comments(rest);
        let at = text.len() - rest.len();
        let Some(first) = rest.chars().next() else { return Ok(tokens) };
        let (token, left) =
            next_token(rest, first).map_err(|error| CompileIssue::new(at, error.to_string()))?;
        tokens.push((token, at));
        rest = left;
    }
}

fn next_token(text: &str, first: char) -> Result<(Token, &str), LexError> {
    let starts_with_point =
        text.strip_prefix('.').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    if first.is_ascii_digit() || starts_with_point {
        return lex_number(text);
    }
    if let Some(quoted) = lex_string(text)? {
        return Ok(quoted);
    }
    if first.is_ascii_alphabetic() || first == '_' {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
        return Ok((Token::Ident(text[..end].into()), &text[end..]));
    }
    let punct = PUNCTUATION.into_iter().find(|punct| text.starts_with(punct));
    let punct = punct.ok_or(LexError::UnknownCharacter(first))?;
    Ok((Token::Punct(punct), &text[punct.len()..]))
}

fn skip_whitespace_and_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let Some(comment) = text.strip_prefix("//") else { return text };
        text = comment.split_once('\n').map_or("", |(_, rest)| rest);
    }
}

fn lex_number(text: &str) -> Result<(Token, &str), LexError> {
    if let Some(body) = text.strip_prefix("0x") {
        return lex_integer(body, 16);
    }

    let whole = count_digits(text, 10);
    let mut end = whole;
    // A point without digits after it selects a member, as in `1.size()`.
    if let Some(fraction) = text[end..].strip_prefix('.')
        && let digits @ 1.. = count_digits(fraction, 10)
    {
        end += 1 + digits;
    }
    if let Some(exponent) = text[end..].strip_prefix(['e', 'E']) {
        let unsigned = exponent.trim_prefix(['+', '-']);
        if let digits @ 1.. = count_digits(unsigned, 10) {
            end = text.len() - unsigned.len() + digits;
        }
    }
    if end == whole {
        return lex_integer(text, 10);
    }

    let (number, rest) = text.split_at(end);
    Ok((Token::Double(number.parse().map_err(|_| LexError::InvalidDouble)?), rest))
}

fn lex_integer(text: &str, radix: u32) -> Result<(Token, &str), LexError> {
    let (number, rest) = text.split_at(count_digits(text, radix));
    if let Some(rest) = rest.strip_prefix(['u', 'U']) {
        let value = u64::from_str_radix(number, radix).map_err(|_| LexError::InvalidUint)?;
        return Ok((Token::Uint(value), rest));
    }
    // Allow 2^63, because `i64::MIN` has no positive counterpart.
    match i128::from_str_radix(number, radix) {
        Ok(value) if value <= 1 << 63 => Ok((Token::Int(value), rest)),
        _ => Err(LexError::InvalidInt),
    }
}

fn count_digits(text: &str, radix: u32) -> usize {
    text.find(|c: char| !c.is_digit(radix)).unwrap_or(text.len())
}

/// Lexes a string literal, if `text` starts with one: in single, double or triple quotes, with an optional
/// `b` (bytes) and `r` (raw) prefix.
fn lex_string(text: &str) -> Result<Option<(Token, &str)>, LexError> {
    let is_bytes = text.starts_with(['b', 'B']);
    let body = text.trim_prefix(['b', 'B']);
    let is_raw = body.starts_with(['r', 'R']);
    let body = body.trim_prefix(['r', 'R']);
    let Some(quote) = ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| body.starts_with(quote)) else {
        return Ok(None);
    };

    let mut rest = &body[quote.len()..];
    let mut content = Vec::new();
    loop {
        if let Some(rest) = rest.strip_prefix(quote) {
            let token = if is_bytes {
                Token::Bytes(content.into())
            } else {
                Token::Text(String::from_utf8(content)?.into())
            };
            return Ok(Some((token, rest)));
        }

        let mut chars = rest.chars();
        match chars.next().ok_or(LexError::UnterminatedString)? {
            // Only triple quotes may span lines.
            '\n' | '\r' if quote.len() == 1 => return Err(LexError::UnterminatedString),
            '\\' if !is_raw => {
                rest = lex_escape(chars.as_str(), is_bytes, &mut content).ok_or(LexError::InvalidEscape)?;
            }
            '\r' => {
                // Normalize line endings to `\n`.
                content.push(b'\n');
                rest = chars.as_str().trim_prefix('\n');
            }
            plain => {
                push_char(plain, &mut content);
                rest = chars.as_str();
            }
        }
    }
}

fn push_char(char: char, content: &mut Vec<u8>) {
    content.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
}

/// Lexes the escape sequence after a backslash, and returns the rest of the text.
fn lex_escape<'t>(text: &'t str, is_bytes: bool, content: &mut Vec<u8>) -> Option<&'t str> {
    let mut chars = text.chars();
    let kind = chars.next()?;
    let rest = chars.as_str();
    if let Some(char) = escaped_char(kind) {
        push_char(char, content);
        return Some(rest);
    }

    let (code, rest) = match kind {
        'x' | 'X' => lex_code(rest, 2, 16)?,
        'u' if !is_bytes => lex_code(rest, 4, 16)?,
        'U' if !is_bytes => lex_code(rest, 8, 16)?,
        '0'..='3' => lex_code(text, 3, 8)?,
        _ => return None,
    };
    // A number is a byte in a bytes literal, and a code point otherwise.
    if is_bytes {
        content.push(u8::try_from(code).ok()?);
    } else {
        push_char(char::from_u32(code)?, content);
    }
    Some(rest)
}

fn escaped_char(kind: char) -> Option<char> {
    match kind {
        'n' => Some('\n'),
        't' => Some('\t'),
        'r' => Some('\r'),
        'a' => Some('\u{7}'),
        'b' => Some('\u{8}'),
        'f' => Some('\u{c}'),
        'v' => Some('\u{b}'),
        '\\' | '"' | '\'' | '`' | '?' => Some(kind),
        _ => None,
    }
}

/// Lexes a number of exactly `length` digits.
fn lex_code(text: &str, length: usize, radix: u32) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at_checked(length)?;
    // `from_str_radix` would accept a sign.
    if digits.starts_with('+') {
        return None;
    }
    Some((u32::from_str_radix(digits, radix).ok()?, rest))
}
