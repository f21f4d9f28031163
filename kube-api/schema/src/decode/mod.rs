//! Request bodies to values: JSON, YAML, CBOR and Kubernetes' protobuf, with every duplicate key recorded.
//!
//! A decoded body is a [`serde_json::Value`] in which the last of duplicate keys won, plus the paths of the duplicates, so
//! that the caller can warn or refuse ([`crate::schema::FieldValidation`]). Nesting, YAML aliases and the memory that the value takes are bounded.

mod cbor;
mod json;
mod media;
mod yaml;

#[cfg(test)]
mod tests;

use serde_json::Value;

use crate::budget;

#[doc(hidden)]
pub use json::{parted, plain};
pub use media::MediaType;

/// A decoded body.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The value; the last of duplicate keys won.
    pub value: Value,
    /// Paths of keys that occurred more than once, in document order: `spec.containers[0].image`.
    pub duplicates: Vec<String>,
}

/// A body that is not what its content type says. The caller answers 400 BadRequest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The JSON is malformed; the text is close to what Go's decoder says.
    #[error("{0}")]
    Json(String),
    /// The YAML is malformed or exceeds the budget for nesting and aliases.
    #[error("error converting YAML to JSON: {0}")]
    Yaml(String),
    /// The protobuf is malformed, or of a kind that has no message.
    #[error("{0}")]
    Protobuf(String),
    /// The CBOR is malformed, or says what JSON cannot.
    #[error("{0}")]
    Cbor(String),
    /// The value would take too much memory. The caller answers 413.
    #[error("{}", budget::Exceeded)]
    TooLarge,
}

/// Decodes one document.
///
/// # Errors
/// [`DecodeError`] when the body is malformed, nested too deeply (128 levels), or takes more than 56 times the larger of its size and 3 MiB.
///
/// ```
/// use kube_api_schema::decode::{decode, MediaType};
/// let body = decode(br#"{"a": {"b": 1, "b": 2}}"#, MediaType::Json)?;
/// assert_eq!(body.value["a"]["b"], 2);
/// assert_eq!(body.duplicates, ["a.b"]);
/// # Ok::<(), kube_api_schema::decode::DecodeError>(())
/// ```
pub fn decode(body: &[u8], media: MediaType) -> Result<Decoded, DecodeError> {
    budgeted(body, || match media {
        MediaType::Json => json::decode(body),
        MediaType::Yaml => yaml::decode(body),
        MediaType::Protobuf => {
            let value = crate::protobuf::decode(body).map_err(DecodeError::Protobuf)?;
            Ok(Decoded { value, duplicates: Vec::new() })
        }
        MediaType::Cbor => cbor::decode(body),
    })
}

/// Decodes YAML that often is JSON, as bodies of server-side apply are. JSON's parser takes a fraction of the time and memory.
#[doc(hidden)]
pub fn yaml_or_json(body: &[u8]) -> Result<Decoded, DecodeError> {
    /// Below this size the parsers' differences in duplicates and numbers matter more.
    const LARGE: usize = 128 * 1024;
    match (body.len() >= LARGE).then(|| decode(body, MediaType::Json)) {
        None | Some(Err(DecodeError::Json(_))) => decode(body, MediaType::Yaml),
        Some(decoded) => decoded,
    }
}

fn budgeted<T>(body: &[u8], decode: impl FnOnce() -> Result<T, DecodeError>) -> Result<T, DecodeError> {
    budget::decoding(body.len(), decode).unwrap_or(Err(DecodeError::TooLarge))
}
