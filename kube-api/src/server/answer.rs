//! Building answers.

use std::io::Write;

use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY};
use http::{HeaderValue, Response, StatusCode};
use kube_api_schema::error::Error;
use kube_api_schema::pieces::PIECE;
use kube_api_storage::body::{Body, Pieces};
use serde_json::Value;

/// How many warnings an answer has at most.
const MAX_WARNINGS: usize = 64;
/// How many characters they have together, as upstream, and each when there would be more.
const WARNING_TEXT: (usize, usize) = (4 * 1024, 256);

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A JSON document.
pub(super) fn json(code: StatusCode, body: impl Into<Body>) -> Response<Body> {
    typed(code, JSON, body.into())
}

/// A value as JSON.
pub(super) fn value(code: StatusCode, value: &Value) -> Response<Body> {
    json(code, value.to_string())
}

/// Plain text.
pub(super) fn text(code: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    typed(code, HeaderValue::from_static("text/plain; charset=utf-8"), Body::from(body.into()))
}

/// A body of this type.
pub(super) fn typed(code: StatusCode, content_type: HeaderValue, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// An error as a `Status`.
pub(super) fn error(error: &Error) -> Response<Body> {
    let mut response = value(error.code(), &error.status());
    if let Some(seconds) = error.retry_after() {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

/// Adds `Warning` headers, as far as clients read them: an answer whose head is too long for them is none, though all was done.
pub(super) fn warn(response: &mut Response<Body>, warnings: &[String]) {
    let (mut left, short) = WARNING_TEXT;
    let all: usize = warnings.iter().map(|warning| warning.chars().count()).sum();
    let longest = if all > left { short } else { left };
    for warning in warnings.iter().take(MAX_WARNINGS) {
        let text: String = warning.chars().filter(|c| !c.is_control()).take(longest).collect();
        let Some(rest) = left.checked_sub(text.chars().count()) else { return };
        left = rest;
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(header) = HeaderValue::from_bytes(format!("299 - \"{text}\"").as_bytes()) {
            response.headers_mut().append("warning", header);
        }
    }
}

/// Compresses a body that has an end and at least `from` bytes, while it is read.
pub(super) fn compress(response: Response<Body>, from: usize) -> Response<Body> {
    let size = http_body::Body::size_hint(response.body());
    if size.upper().is_none() || size.exact().is_some_and(|size| size < from as u64) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let pieces = match body.into_pieces() {
        Ok(pieces) => pieces,
        Err(body) => return Response::from_parts(parts, body),
    };
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    let encoder = GzEncoder::new(Vec::new(), Compression::new(1));
    let packed = Packed { pieces, rest: Bytes::new(), encoder: Some(encoder) };
    Response::from_parts(parts, Body::made(packed, None))
}

/// Compresses pieces one after another.
struct Packed {
    pieces: Pieces,
    rest: Bytes,
    encoder: Option<GzEncoder<Vec<u8>>>,
}

impl Iterator for Packed {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let encoder = self.encoder.as_mut()?;
        while encoder.get_ref().len() < PIECE / 2 {
            if self.rest.is_empty() {
                let Some(piece) = self.pieces.next() else {
                    // Writing to a Vec does not fail.
                    return self.encoder.take()?.finish().ok().map(Bytes::from);
                };
                self.rest = piece;
            }
            let part = self.rest.len().min(PIECE);
            encoder.write_all(&self.rest[..part]).ok()?;
            self.rest.advance(part);
        }
        Some(std::mem::take(encoder.get_mut()).into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn warnings_leave_room_for_the_answer() {
        // How many there are, how long each is, and how many are sent.
        for (many, long, sent) in [(2, 2_000, 2), (1_000, 1_000, 16), (1_000, 1, MAX_WARNINGS)] {
            let mut response = json(StatusCode::OK, "{}");
            warn(&mut response, &vec!["x".repeat(long); many]);
            let sizes = response.headers().get_all("warning").iter().map(HeaderValue::len);
            let sizes: Vec<usize> = sizes.collect();
            assert_eq!(sizes.len(), sent);
            assert!(sizes.iter().sum::<usize>() < 6_000, "{sizes:?}");
        }
    }

    #[tokio::test]
    async fn what_is_compressed_is_what_was_there() {
        // Numbers that do not compress away.
        let text: String = (0..200_000u32).map(|n| n.wrapping_mul(2_654_435_761).to_string()).collect();
        let packed = compress(json(StatusCode::OK, text.clone()), 1024);
        assert_eq!(packed.headers()[CONTENT_ENCODING], "gzip");
        let bytes = packed.into_body().collect().await.unwrap().to_bytes();
        assert!(bytes.len() < text.len(), "{}", bytes.len());
        let mut again = String::new();
        flate2::read::GzDecoder::new(&bytes[..]).read_to_string(&mut again).unwrap();
        assert!(again == text);
        assert!(!compress(json(StatusCode::OK, "short"), 1024).headers().contains_key(CONTENT_ENCODING));
    }
}
