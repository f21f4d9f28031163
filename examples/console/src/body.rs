//! The body of the console's responses.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};

/// The body of the console's responses.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

pub(crate) fn full_body(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).boxed_unsync()
}
