//! Decodes CBOR as Kubernetes clients encode it: any string may be a byte string, and a tag marks bytes that
//! are base64 in JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value as Cbor;
use serde_json::{Map, Value};

use super::{DecodeError, Decoded};
use crate::budget::{MemoryCost, spend};

const MAX_DEPTH: usize = 128;
/// The CBOR tag for bytes that are base64-encoded in JSON.
const BASE64_TAG: u64 = 22;

pub(super) fn decode(body: &[u8]) -> Result<Decoded, DecodeError> {
    if !item_costs(body).all(spend) {
        return Err(DecodeError::TooLarge);
    }
    let value: Cbor = ciborium::de::from_reader_with_recursion_limit(body, MAX_DEPTH)
        .map_err(|error| DecodeError::Cbor(format!("the CBOR body is malformed: {error}")))?;
    let value = cbor_to_json(value).map_err(|what| DecodeError::Cbor(format!("the CBOR body has {what}")))?;
    Ok(Decoded { value, duplicates: Vec::new() })
}

/// Estimates the memory cost of each CBOR item from its header, because the decoder itself has no budget.
/// Stops at the first malformed item.
fn item_costs(mut rest: &[u8]) -> impl Iterator<Item = MemoryCost> {
    std::iter::from_fn(move || {
        let (head, after) = rest.split_first()?;
        let major = head >> 5;
        let short = head & 31;
        let (long, after) =
            after.split_at_checked(if (24..28).contains(&short) { 1 << (short - 24) } else { 0 })?;
        let long = long.iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        let length = if short < 24 { short.into() } else { usize::try_from(long).unwrap_or(usize::MAX) };
        rest = if matches!(major, 2 | 3) { after.get(length..)? } else { after };
        Some(match major {
            2 | 3 => MemoryCost::ITEM + MemoryCost::string(length),
            4 if short > 0 => MemoryCost::item(0),
            5 if short > 0 => MemoryCost::key(0, 0),
            _ => MemoryCost::ITEM,
        })
    })
}

/// Converts a CBOR value to JSON, or describes the part that JSON cannot represent.
fn cbor_to_json(value: Cbor) -> Result<Value, &'static str> {
    Ok(match value {
        Cbor::Null => Value::Null,
        Cbor::Bool(flag) => flag.into(),
        Cbor::Integer(number) => i64::try_from(number).map_err(|_| "a number that is too large")?.into(),
        Cbor::Float(number) if number.is_finite() => number.into(),
        Cbor::Text(_) | Cbor::Bytes(_) => cbor_to_string(value)?.into(),
        Cbor::Tag(BASE64_TAG, inner) => match *inner {
            Cbor::Bytes(bytes) => STANDARD.encode(bytes).into(),
            other => cbor_to_json(other)?,
        },
        Cbor::Tag(_, inner) => cbor_to_json(*inner)?,
        Cbor::Array(list) => Value::Array(list.into_iter().map(cbor_to_json).collect::<Result<_, _>>()?),
        Cbor::Map(entries) => {
            let mut map = Map::new();
            for (key, value) in entries {
                if map.insert(cbor_to_string(key)?, cbor_to_json(value)?).is_some() {
                    return Err("a key twice");
                }
            }
            Value::Object(map)
        }
        _ => return Err("a value that JSON does not have"),
    })
}

fn cbor_to_string(value: Cbor) -> Result<String, &'static str> {
    match value {
        Cbor::Text(text) => Ok(text),
        Cbor::Bytes(bytes) => String::from_utf8(bytes).map_err(|_| "a text that is not UTF-8"),
        _ => Err("a key that is no text"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cbor_byte_strings_decode_as_strings() {
        // The body is the self-described CBOR tag, followed by `{'a': [-1, 1.5, null], "b": 22('\0\1\2')}`.
        let body = b"\xd9\xd9\xf7\xa2\x41a\x83\x20\xf9\x3e\x00\xf6\x61b\xd6\x43\x00\x01\x02";
        assert_eq!(decode(body).unwrap().value, json!({"a": [-1, 1.5, null], "b": "AAEC"}));
    }

    #[test]
    fn cbor_rejects_malformed_and_non_json_values() {
        // The cases: empty body, integer key, duplicate key, infinite float, invalid UTF-8, excessive
        // nesting, and a length without content.
        let deep = [0x81; 10_000];
        for body in [
            b"".as_slice(),
            b"\xa1\x01\x01",
            b"\xa2\x41a\x01\x61a\x01",
            b"\xf9\x7c\x00",
            b"\x41\xff",
            &deep,
            b"\x9b\x7f\xff\xff\xff\xff\xff\xff\xff",
        ] {
            assert!(decode(body).is_err(), "{body:?}");
        }
    }
}
