//! Decodes JSON, YAML, CBOR and Kubernetes protobuf request bodies into JSON values, and records duplicate keys.
//!
//! A decoded body is a [`serde_json::Value`] in which the last duplicate key wins, plus the paths of the
//! duplicates, so that the caller can warn or reject ([`crate::schema::FieldValidation`]). Nesting depth,
//! YAML alias expansion and memory use are bounded.

mod cbor;
mod json;
mod media;
mod unicode;
mod yaml;

#[cfg(test)]
mod tests;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::{budget, protobuf};

pub use crate::decode_error::DecodeError;
pub use crate::json_reader::decode_embedded_json;
pub use json::decode_splitting_managed_fields;
pub use media::MediaType;
pub use unicode::replace_invalid_unicode;

/// A decoded request body.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The decoded value. For duplicate keys, the last one wins.
    pub value: Value,
    /// Paths of keys that occurred more than once, in document order: `spec.containers[0].image`.
    pub duplicates: Vec<String>,
}

/// Decodes a request body of the given media type into a JSON value. In JSON, invalid Unicode becomes U+FFFD.
///
/// # Errors
/// Returns [`DecodeError`] if the body is malformed, is nested more than 128 levels deep, or needs more
/// memory than 56 times the larger of its size and 3 MiB. On a small machine, the limit is a sixteenth of
/// the memory, and at least 32 MiB.
///
/// ```
/// use kube_api_schema::decode::{decode, MediaType};
/// let body = decode(br#"{"a": {"b": 1, "b": 2}}"#, MediaType::Json)?;
/// assert_eq!(body.value["a"]["b"], 2);
/// assert_eq!(body.duplicates, ["a.b"]);
/// # Ok::<(), kube_api_schema::decode::DecodeError>(())
/// ```
pub fn decode(body: &[u8], media: MediaType) -> Result<Decoded, DecodeError> {
    let decoded = decode_strictly(body, media, body.len());

    // Looking for invalid Unicode only after a failure keeps that scan off the common path.
    if matches!(decoded, Err(DecodeError::Json(_)))
        && let Some(replaced) = replace_invalid_unicode(body)
    {
        return decode_strictly(&replaced, media, body.len());
    }
    decoded
}

/// Decodes a body without replacing invalid Unicode. The memory budget follows from the `received` length, since
/// replacement characters can triple a body.
fn decode_strictly(body: &[u8], media: MediaType, received: usize) -> Result<Decoded, DecodeError> {
    decode_with_budget(received, || match media {
        MediaType::Json => json::decode(body),
        MediaType::Yaml => yaml::decode(body),
        MediaType::Protobuf => {
            let value = protobuf::decode(body).map_err(|error| DecodeError::Protobuf(error.to_string()))?;
            Ok(Decoded { value, duplicates: Vec::new() })
        }
        MediaType::Cbor => cbor::decode(body),
    })
}

/// Decodes an object in protobuf, returning its `managedFields` separately as raw JSON. Returns `None` if the
/// body has none, or needs [`decode`] for another reason.
pub fn decode_protobuf_splitting_managed_fields(body: &[u8]) -> Option<(Decoded, Option<Box<RawValue>>)> {
    let split = budget::with_decode_budget(body.len(), || protobuf::decode_splitting_managed_fields(body));
    // A body that exceeds the budget is left to `decode`, which reports that.
    let Ok(Some((value, managed_fields))) = split else { return None };
    Some((Decoded { value, duplicates: Vec::new() }, Some(managed_fields)))
}

/// Decodes a YAML body that is often JSON, such as that of a server-side apply. The JSON parser needs a
/// fraction of the time and memory.
pub fn yaml_or_json(body: &[u8]) -> Result<Decoded, DecodeError> {
    /// YAML bodies below this size always use the YAML parser, since the JSON parser treats duplicate keys
    /// and numbers differently.
    const JSON_FAST_PATH_MIN_BYTES: usize = 128 * 1024;

    if body.len() < JSON_FAST_PATH_MIN_BYTES {
        return decode(body, MediaType::Yaml);
    }
    match decode(body, MediaType::Json) {
        Err(DecodeError::Json(_)) => decode(body, MediaType::Yaml),
        decoded => decoded,
    }
}

/// Runs a decoder under the memory budget for a body of `length` bytes.
fn decode_with_budget<T>(
    length: usize,
    decode: impl FnOnce() -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    budget::with_decode_budget(length, decode).unwrap_or(Err(DecodeError::TooLarge))
}
