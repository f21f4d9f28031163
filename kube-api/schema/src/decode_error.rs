//! The error of decoding a request body.

use crate::budget;

/// A request body could not be decoded as its content type. The caller responds with 400 BadRequest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The JSON is malformed. The message closely follows Go's decoder.
    #[error("{0}")]
    Json(String),
    /// The YAML is malformed or exceeds the budget for nesting and aliases.
    #[error("error converting YAML to JSON: {0}")]
    Yaml(String),
    /// The protobuf is malformed, or its kind has no protobuf message.
    #[error("{0}")]
    Protobuf(String),
    /// The CBOR is malformed, or contains a value that JSON cannot represent.
    #[error("{0}")]
    Cbor(String),
    /// The decoded value would use too much memory. The caller responds with 413.
    #[error("{}", budget::MemoryBudgetExceeded)]
    TooLarge,
}
