//! The body of the console's responses.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use serde::Serialize;

/// The body of the console's responses.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

pub(crate) fn full_body(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).boxed_unsync()
}

/// Encodes a message for the page as JSON, with the keys of its objects sorted.
pub(crate) fn to_json(message: &impl Serialize) -> String {
    serde_json::to_value(message).expect("the keys of a message's maps are strings").to_string()
}
