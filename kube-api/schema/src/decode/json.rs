//! Decodes JSON bodies, with the error messages of Go's decoder.

use std::cell::Cell;

use serde_json::value::RawValue;

use super::{DecodeError, Decoded, decode_with_budget};
use crate::json_reader::JsonDecodeState;

pub(super) fn decode(body: &[u8]) -> Result<Decoded, DecodeError> {
    read(body, &JsonDecodeState::default())
}

/// Decodes an object, returning its `managedFields` separately as raw JSON. They make up half of a typical
/// object, and most clients send them back unchanged.
pub fn decode_splitting_managed_fields(body: &[u8]) -> Result<(Decoded, Option<Box<RawValue>>), DecodeError> {
    let state = JsonDecodeState::splitting_managed_fields();
    let decoded = decode_with_budget(body.len(), || read(body, &state))?;
    Ok((decoded, state.managed_fields.and_then(Cell::into_inner)))
}

fn read(body: &[u8], state: &JsonDecodeState) -> Result<Decoded, DecodeError> {
    // Checking UTF-8 once is cheaper than letting the parser check each string.
    let value = match str::from_utf8(body) {
        Ok(text) => state.read_document(serde_json::Deserializer::from_str(text)),
        Err(_) => state.read_document(serde_json::Deserializer::from_slice(body)),
    };
    let value = value.map_err(|e| DecodeError::Json(go_error_message(&e, body)))?;
    Ok(Decoded { value, duplicates: state.duplicates.take() })
}

/// Rewrites the most common errors to match Go's JSON decoder. Other errors keep serde's message.
fn go_error_message(error: &serde_json::Error, body: &[u8]) -> String {
    let text = error.to_string();
    if error.is_eof() {
        return "unexpected end of JSON input".to_owned();
    }
    if text.starts_with("recursion limit") {
        return "exceeded max depth".to_owned();
    }

    if !error.is_syntax() {
        return text;
    }

    // Go names the offending character, whereas serde gives its line and column.
    let earlier_lines = body.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1));
    let line_start: usize = earlier_lines.map(<[u8]>::len).sum();
    let Some([before @ .., byte]) = body.get(..line_start + error.column()) else { return text };
    let character = char::from(*byte);

    if text.starts_with("expected ident")
        && let Some(context) = literal_context(before)
    {
        return format!("invalid character {character:?} {context}");
    }
    format!("invalid character {character:?} {}", syntax_error_context(&text))
}

/// Describes the unfinished `true`, `false` or `null` at the end of `json`.
fn literal_context(json: &[u8]) -> Option<String> {
    let begun = json.rsplit(|byte| !byte.is_ascii_lowercase()).next()?;
    let literal =
        ["true", "false", "null"].into_iter().find(|literal| literal.as_bytes().starts_with(begun))?;
    Some(format!("in literal {literal} (expecting {:?})", literal.chars().nth(begun.len())?))
}

fn syntax_error_context(text: &str) -> &'static str {
    if text.starts_with("trailing characters") {
        "after top-level value"
    } else if text.starts_with("key must be") || text.starts_with("trailing comma") {
        "looking for beginning of object key string"
    } else if text.starts_with("expected `,` or `}`") {
        "after object key:value pair"
    } else if text.starts_with("expected `,` or `]`") {
        "after array element"
    } else if text.starts_with("expected `:`") {
        "after object key"
    } else if text.starts_with("control character") {
        "in string literal"
    } else if text.starts_with("invalid escape") {
        "in string escape code"
    } else {
        "looking for beginning of value"
    }
}
