//! Measures the nesting depth of JSON documents, and parses those that exceed `serde_json`'s recursion limit.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Result, Value};

use crate::scanner::plain_length;

/// The maximum nesting depth of objects and arrays that `serde_json` parses.
pub const PARSER_LIMIT: usize = 127;

/// The maximum nesting depth of an object that is written to the store, including `managedFields`.
///
/// The deepest wrapper, an audit `EventList` around the `Table` of a list, adds six levels. Every document
/// that embeds an object therefore stays within [`PARSER_LIMIT`], which also suits clients and webhooks
/// written in Rust.
pub const MAX_DEPTH: usize = 120;

/// The number of bytes whose brackets are counted at once. The count must fit a `u8`.
const COUNTING_CHUNK: usize = 224;

/// Returns the nesting depth of a JSON text, which is 0 for a scalar.
pub fn depth(json: &[u8]) -> usize {
    let mut current = 0_usize;
    let mut deepest = 0;
    let mut rest = json;
    while let Some(byte) = rest.split_off_first() {
        match byte {
            b'{' | b'[' => {
                current += 1;
                deepest = deepest.max(current);
            }
            b'}' | b']' => current = current.saturating_sub(1),
            b'"' => rest = after_string(rest),
            _ => {}
        }
    }
    deepest
}

/// Returns the text after the closing quote of a string, given the text after its opening quote.
fn after_string(mut text: &[u8]) -> &[u8] {
    loop {
        text = match text.get(plain_length(text)..).unwrap_or_default() {
            [] => return &[],
            [b'"', rest @ ..] => return rest,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

/// Returns the [`depth`] of a JSON text if it exceeds `limit`.
pub fn depth_above(json: &[u8], limit: usize) -> Option<usize> {
    // Every level but the innermost starts with a bracket that is not closed at once. Counting those needs no
    // knowledge of strings, so it compiles to vector instructions, and most objects have too few to matter.
    let following = json.get(1..)?;
    let chunks = json.chunks(COUNTING_CHUNK).zip(following.chunks(COUNTING_CHUNK));
    let open_brackets: usize =
        chunks.map(|(bytes, next)| usize::from(count_open_brackets(bytes, next))).sum();
    if open_brackets < limit {
        return None;
    }

    let levels = depth(json);
    if levels > limit { Some(levels) } else { None }
}

/// Counts the opening brackets in `bytes` that are not closed by the byte at the same index of `following`.
#[inline]
fn count_open_brackets(bytes: &[u8], following: &[u8]) -> u8 {
    // Setting this bit turns `[` and `]` into `{` and `}`.
    const CURLY: u8 = 0x20;

    let pairs = bytes.iter().zip(following);
    pairs.map(|(byte, next)| u8::from((byte | CURLY == b'{') & (next | CURLY != b'}'))).sum()
}

/// Returns the nesting depth of a JSON value, which is 0 for a scalar.
pub fn value_depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(value_depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(value_depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Parses a stored object, or a document that embeds one, with up to twice [`PARSER_LIMIT`] levels of
/// nesting. Earlier releases stored objects that deep.
///
/// Request bodies go through [`crate::decode`] instead, which bounds their memory.
pub fn parse(json: &[u8]) -> Result<Value> {
    // Checking UTF-8 once is cheaper than letting the parser check each string.
    let parsed: Result<Value> = match str::from_utf8(json) {
        Ok(text) => serde_json::from_str(text),
        Err(_) => serde_json::from_slice(json),
    };

    // The error may be the recursion limit. Any other error recurs in the second attempt.
    parsed.or_else(|_| parse_members(serde_json::from_slice(json)?, PARSER_LIMIT))
}

/// Parses each child of a JSON object or array separately, which resets the parser's depth counter. Disabling
/// the limit instead would leave the recursion unbounded.
fn parse_members(json: &RawValue, levels: usize) -> Result<Value> {
    match json.get().as_bytes().first() {
        Some(b'{') => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json.get())?;
            fields.into_iter().map(|(key, value)| Ok((key, parse_member(value, levels)?))).collect()
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(json.get())?;
            items.into_iter().map(|item| parse_member(item, levels)).collect()
        }
        _ => serde_json::from_str(json.get()),
    }
}

fn parse_member(json: &RawValue, levels: usize) -> Result<Value> {
    match serde_json::from_str(json.get()) {
        Err(_) if levels > 1 => parse_members(json, levels - 1),
        parsed => parsed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(levels: usize) -> String {
        let wrap = |inner, level| match level % 2 {
            0 => format!("[1,{inner}]"),
            _ => format!(r#"{{"a":{inner},"b":"\"[{{\\"}}"#),
        };
        (0..levels).fold("null".to_owned(), wrap)
    }

    #[test]
    fn deeply_nested_json_is_measured_and_parsed() {
        for levels in [0, 1, 2, PARSER_LIMIT, PARSER_LIMIT + 1, 2 * PARSER_LIMIT] {
            let json = nested(levels);
            let value = parse(json.as_bytes()).unwrap();
            assert_eq!((depth(json.as_bytes()), value_depth(&value)), (levels, levels));
            assert_eq!(value.to_string(), json);
            assert_eq!(serde_json::from_str::<Value>(&json).is_ok(), levels <= PARSER_LIMIT);
        }
    }

    #[test]
    fn depth_above_is_exact_at_the_limit() {
        for levels in [1, 2, MAX_DEPTH, 500] {
            for json in [nested(levels), format!("{}{}", "[".repeat(levels), "]".repeat(levels))] {
                let above = [levels - 1, levels].map(|limit| depth_above(json.as_bytes(), limit));
                assert_eq!(above, [Some(levels), None], "{json}");
            }
        }
        assert_eq!(depth_above(r#"["ü[[[\\","[["]"#.as_bytes(), 1), None);
    }

    #[test]
    fn nested_json_parser_rejects_malformed_and_too_deep_input() {
        for json in [nested(2 * PARSER_LIMIT + 1), "[".repeat(100_000), "[1e999]".to_owned(), String::new()] {
            assert!(parse(json.as_bytes()).is_err());
        }
    }
}
