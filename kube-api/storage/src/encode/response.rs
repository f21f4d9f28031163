//! Re-encodes responses that consist of a single document.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use kube_api_http::body::Body;
use kube_api_schema::{nesting, protobuf};

use super::ResponseFormat;

/// Re-encodes a JSON response in `format`. Non-JSON responses, and objects that `format` cannot represent,
/// keep their body and `Content-Type`.
pub fn encode_response(format: ResponseFormat, response: Response<Body>) -> Response<Body> {
    let is_json =
        response.headers().get(CONTENT_TYPE).is_some_and(|ty| ty == ResponseFormat::Json.media_type());
    if format == ResponseFormat::Json || !is_json {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let chunks: Vec<_> = match body.into_chunks() {
        Ok(chunks) => chunks.collect(),
        Err(stream) => return Response::from_parts(parts, stream),
    };
    let encoded = match chunks.as_slice() {
        [whole] => encode_document(format, whole),
        chunks => encode_document(format, &chunks.concat()),
    };
    let Some(encoded) = encoded else {
        return Response::from_parts(parts, Body::chunks(chunks));
    };
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    Response::from_parts(parts, encoded.into())
}

fn encode_document(format: ResponseFormat, json: &[u8]) -> Option<Bytes> {
    // Protobuf can usually be written straight from the text.
    if format == ResponseFormat::Protobuf
        && let Some(encoded) = protobuf::encode_stored(json.trim_ascii_end())
    {
        return Some(encoded.into());
    }
    format.encode(&nesting::parse(json).ok()?)
}
