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

/// An item's first byte has the major type in its high bits, and additional information in these low bits.
const ADDITIONAL_INFO_BITS: u8 = 5;
const ADDITIONAL_INFO_MASK: u8 = (1 << ADDITIONAL_INFO_BITS) - 1;
/// The first and the last value of the additional information after which an argument follows.
const ONE_BYTE_ARGUMENT: u8 = 24;
const EIGHT_BYTE_ARGUMENT: u8 = 27;

/// The major types whose items own heap memory (RFC 8949, section 3.1).
const BYTE_STRING: u8 = 2;
const TEXT_STRING: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;

/// A well-formed CBOR value that JSON cannot represent.
#[derive(Debug, thiserror::Error)]
enum UnsupportedCbor {
    #[error("the CBOR body has a number that is too large")]
    NumberTooLarge(#[from] std::num::TryFromIntError),
    #[error("the CBOR body has a text that is not UTF-8")]
    InvalidUtf8(#[from] std::string::FromUtf8Error),
    #[error("the CBOR body has a key twice")]
    DuplicateKey,
    #[error("the CBOR body has a key that is no text")]
    NonStringKey,
    #[error("the CBOR body has a value that JSON does not have")]
    NoJsonType,
}

pub(super) fn decode(body: &[u8]) -> Result<Decoded, DecodeError> {
    // The decoder itself has no budget, so the items are charged beforehand. A malformed item ends this pass,
    // and the decoder reports it.
    let mut rest = body;
    while let Some((cost, after)) = first_item_cost(rest) {
        if !spend(cost) {
            return Err(DecodeError::TooLarge);
        }
        rest = after;
    }

    let value: Cbor = ciborium::de::from_reader_with_recursion_limit(body, MAX_DEPTH)
        .map_err(|error| DecodeError::Cbor(format!("the CBOR body is malformed: {error}")))?;
    let value = cbor_to_json(value).map_err(|error| DecodeError::Cbor(error.to_string()))?;
    Ok(Decoded { value, duplicates: Vec::new() })
}

/// Estimates the memory cost of the first item from its header, and returns it with the bytes that follow. The
/// elements of an array or map are items of their own.
fn first_item_cost(bytes: &[u8]) -> Option<(MemoryCost, &[u8])> {
    let (head, rest) = bytes.split_first()?;
    let major_type = head >> ADDITIONAL_INFO_BITS;
    let additional_info = head & ADDITIONAL_INFO_MASK;

    // The additional information is either the item's length, or says that it follows in 1, 2, 4 or 8 bytes.
    let (length, rest) = match additional_info {
        0..ONE_BYTE_ARGUMENT => (usize::from(additional_info), rest),
        ONE_BYTE_ARGUMENT..=EIGHT_BYTE_ARGUMENT => {
            let (argument, rest) = rest.split_at_checked(1 << (additional_info - ONE_BYTE_ARGUMENT))?;
            let length = argument.iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
            (usize::try_from(length).unwrap_or(usize::MAX), rest)
        }
        // The contents of an item of indefinite length follow as items of their own.
        _ => (0, rest),
    };

    match major_type {
        BYTE_STRING | TEXT_STRING => {
            let rest = rest.get(length..)?;
            Some((MemoryCost::ITEM + MemoryCost::string(length), rest))
        }
        // A collection that may have elements is charged for its first allocation.
        ARRAY if additional_info > 0 => Some((MemoryCost::item(0), rest)),
        MAP if additional_info > 0 => Some((MemoryCost::key(0, 0), rest)),
        _ => Some((MemoryCost::ITEM, rest)),
    }
}

fn cbor_to_json(value: Cbor) -> Result<Value, UnsupportedCbor> {
    Ok(match value {
        Cbor::Null => Value::Null,
        Cbor::Bool(flag) => flag.into(),
        Cbor::Integer(number) => i64::try_from(number)?.into(),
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
                let previous = map.insert(cbor_to_string(key)?, cbor_to_json(value)?);
                if previous.is_some() {
                    return Err(UnsupportedCbor::DuplicateKey);
                }
            }
            Value::Object(map)
        }
        _ => return Err(UnsupportedCbor::NoJsonType),
    })
}

fn cbor_to_string(value: Cbor) -> Result<String, UnsupportedCbor> {
    match value {
        Cbor::Text(text) => Ok(text),
        Cbor::Bytes(bytes) => Ok(String::from_utf8(bytes)?),
        _ => Err(UnsupportedCbor::NonStringKey),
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
