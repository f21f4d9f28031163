//! Re-encodes responses that consist of a single document.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use kube_api_schema::nesting;

use super::ResponseFormat;
use kube_api_http::body::Body;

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
    let value = match chunks.as_slice() {
        [whole] => nesting::parse(whole),
        chunks => nesting::parse(&chunks.concat()),
    };
    let Some(encoded) = value.ok().and_then(|value| format.encode(&value)) else {
        return Response::from_parts(parts, Body::chunks(chunks));
    };
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    Response::from_parts(parts, encoded.into())
}
