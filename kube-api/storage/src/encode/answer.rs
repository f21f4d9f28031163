//! Answers that are one document.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use kube_api_schema::nesting;

use super::Format;
use crate::body::Body;

/// Rewrites an answer in JSON. What is something else stays as it is, and so does what the format has no form for: its type says so.
pub fn answer(format: Format, response: Response<Body>) -> Response<Body> {
    let is_json = response.headers().get(CONTENT_TYPE).is_some_and(|ty| ty == Format::Json.media_type());
    if format == Format::Json || !is_json {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let pieces: Vec<_> = match body.into_pieces() {
        Ok(pieces) => pieces.collect(),
        Err(stream) => return Response::from_parts(parts, stream),
    };
    let value = match pieces.as_slice() {
        [whole] => nesting::parse(whole),
        pieces => nesting::parse(&pieces.concat()),
    };
    let Some(encoded) = value.ok().and_then(|value| format.encode(&value)) else {
        return Response::from_parts(parts, Body::chunks(pieces));
    };
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    Response::from_parts(parts, encoded.into())
}
