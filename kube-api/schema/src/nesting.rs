//! The nesting depth of JSON documents, and a parser for those that are deeper than `serde_json` reads.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Result, Value};

/// The most levels of objects and arrays that `serde_json` parses.
pub const PARSER_LIMIT: usize = 127;

/// The most levels that a write may store, `managedFields` included.
///
/// The deepest envelope adds six: an audit `EventList` around the `Table` of a list. So every document that carries an object stays
/// within [`PARSER_LIMIT`], also for clients and webhooks written in Rust.
pub const MAX_DEPTH: usize = 120;

/// The levels of objects and arrays in a JSON text; 0 for a scalar.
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

/// The levels of objects and arrays in a value; 0 for a scalar.
pub fn value_depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(value_depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(value_depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Parses a stored object, or an envelope around one, of up to twice [`PARSER_LIMIT`] levels. Earlier releases stored such objects.
///
/// Request bodies go through [`crate::decode`] instead, which bounds their memory.
pub fn parse(json: &[u8]) -> Result<Value> {
    serde_json::from_slice(json).or_else(|_| split(serde_json::from_slice(json)?, PARSER_LIMIT))
}

/// Parses each member on its own, so that the parser's limit starts anew. Switching the limit off would leave the recursion unbounded.
fn split(json: &RawValue, levels: usize) -> Result<Value> {
    let member = |json: &RawValue| match serde_json::from_str(json.get()) {
        Err(_) if levels > 1 => split(json, levels - 1),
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
    fn deep_documents_are_measured_and_parsed() {
        for levels in [0, 1, 2, PARSER_LIMIT, PARSER_LIMIT + 1, 2 * PARSER_LIMIT] {
            let json = nested(levels);
            let value = parse(json.as_bytes()).unwrap();
            assert_eq!((depth(json.as_bytes()), value_depth(&value)), (levels, levels));
            assert_eq!(value.to_string(), json);
            assert_eq!(serde_json::from_str::<Value>(&json).is_ok(), levels <= PARSER_LIMIT);
        }
    }

    #[test]
    fn malformed_and_overly_deep_documents_are_errors() {
        for json in [nested(2 * PARSER_LIMIT + 1), "[".repeat(100_000), "[1e999]".to_owned(), String::new()] {
            assert!(parse(json.as_bytes()).is_err());
        }
    }
}
