//! Measures the nesting depth of JSON documents, and parses those that exceed `serde_json`'s recursion limit.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Result, Value};

/// The maximum nesting depth of objects and arrays that `serde_json` parses.
pub const PARSER_LIMIT: usize = 127;

/// The maximum nesting depth of an object that is written to the store, including `managedFields`.
///
/// The deepest wrapper, an audit `EventList` around the `Table` of a list, adds six levels. Every document
/// that embeds an object therefore stays within [`PARSER_LIMIT`], which also suits clients and webhooks
/// written in Rust.
pub const MAX_DEPTH: usize = 120;

/// Returns the nesting depth of a JSON text, which is 0 for a scalar.
pub fn depth(json: &[u8]) -> usize {
    let (mut current, mut deepest, mut bytes) = (0_usize, 0, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'{' | b'[' => {
                current += 1;
                deepest = deepest.max(current);
            }
            b'}' | b']' => current = current.saturating_sub(1),
            b'"' => {
                while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
                    bytes.next();
                }
            }
            _ => {}
        }
    }
    deepest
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
    serde_json::from_slice(json).or_else(|_| parse_members(serde_json::from_slice(json)?, PARSER_LIMIT))
}

/// Parses each child of a JSON object or array separately, which resets the parser's depth counter. Disabling
/// the limit instead would leave the recursion unbounded.
fn parse_members(json: &RawValue, levels: usize) -> Result<Value> {
    let member = |json: &RawValue| match serde_json::from_str(json.get()) {
        Err(_) if levels > 1 => parse_members(json, levels - 1),
        parsed => parsed,
    };
    match json.get().as_bytes().first() {
        Some(b'{') => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json.get())?;
            fields.into_iter().map(|(key, value)| Ok((key, member(value)?))).collect()
        }
        Some(b'[') => serde_json::from_str::<Vec<&RawValue>>(json.get())?.into_iter().map(member).collect(),
        _ => serde_json::from_str(json.get()),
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
    fn nested_json_parser_rejects_malformed_and_too_deep_input() {
        for json in [nested(2 * PARSER_LIMIT + 1), "[".repeat(100_000), "[1e999]".to_owned(), String::new()] {
            assert!(parse(json.as_bytes()).is_err());
        }
    }
}
