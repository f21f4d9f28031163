//! Helpers that build HTTP responses.

use std::io::Write;

use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use kube_api_http::body::{Body, BodyChunkIter};
use kube_api_schema::chunked::CHUNK_SIZE;
use kube_api_schema::error::Error;
use kube_api_schema::json_writer;
use serde_json::Value;

/// The maximum number of `Warning` headers per response.
const MAX_WARNINGS: usize = 64;
/// Upstream's limit on the total length of a response's warnings, in characters.
const MAX_TOTAL_WARNING_CHARS: usize = 4 * 1024;
/// The length to which each warning is truncated if together they exceed the limit.
const TRUNCATED_WARNING_CHARS: usize = 256;

pub(super) const NEWLINE: Bytes = Bytes::from_static(b"\n");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Builds a response from encoded JSON.
pub(super) fn json(code: StatusCode, body: impl Into<Body>) -> Response<Body> {
    with_content_type(code, JSON, body.into())
}

/// Builds a response from a JSON value.
pub(super) fn value(code: StatusCode, value: &Value) -> Response<Body> {
    json(code, json_writer::to_line(value))
}

/// Builds a plain text response.
pub(super) fn text(code: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    with_content_type(code, HeaderValue::from_static("text/plain; charset=utf-8"), Body::from(body.into()))
}

/// Builds a response with the given content type.
pub(super) fn with_content_type(code: StatusCode, content_type: HeaderValue, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// Builds the `Status` response for an error.
pub(super) fn error(error: &Error) -> Response<Body> {
    let mut response = value(error.code(), &error.status());
    if let Some(seconds) = error.retry_after() {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    if matches!(error, Error::Forbidden { .. } | Error::ForbiddenPath { .. }) {
        no_sniff(response)
    } else {
        response
    }
}

/// Tells browsers not to guess the type of a response, which may repeat a part of its request.
pub(super) fn no_sniff(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Adds `Warning` headers within the size limits. Clients reject a response with oversized headers, even
/// though the request succeeded.
pub(super) fn add_warnings(response: &mut Response<Body>, warnings: &[String]) {
    let total_chars: usize = warnings.iter().map(|warning| warning.chars().count()).sum();
    let max_chars =
        if total_chars > MAX_TOTAL_WARNING_CHARS { TRUNCATED_WARNING_CHARS } else { MAX_TOTAL_WARNING_CHARS };

    let mut sent_chars = 0;
    for warning in warnings.iter().take(MAX_WARNINGS) {
        let text: String = warning.chars().filter(|c| !c.is_control()).take(max_chars).collect();
        sent_chars += text.chars().count();
        if sent_chars > MAX_TOTAL_WARNING_CHARS {
            return;
        }

        // The header has the code 299, no agent, and the text as a quoted string (RFC 7234, 5.5).
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(header) = HeaderValue::from_bytes(format!("299 - \"{escaped}\"").as_bytes()) {
            response.headers_mut().append("warning", header);
        }
    }
}

/// Gzips a bounded body of at least `min_bytes` bytes while it is read.
pub(super) fn compress(response: Response<Body>, min_bytes: usize) -> Response<Body> {
    let size = http_body::Body::size_hint(response.body());
    if size.upper().is_none() || size.exact().is_some_and(|size| size < min_bytes as u64) {
        return response;
    }

    let (mut parts, body) = response.into_parts();
    let chunks = match body.into_chunks() {
        Ok(chunks) => chunks,
        Err(stream) => return Response::from_parts(parts, stream),
    };
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));

    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed = GzipChunks { chunks, rest: Bytes::new(), encoder: Some(encoder) };
    Response::from_parts(parts, Body::lazy(compressed, None))
}

/// An iterator that gzips body chunks.
struct GzipChunks {
    chunks: BodyChunkIter,
    /// The part of the current chunk that is not compressed yet.
    rest: Bytes,
    /// `None` once the last chunk has been returned.
    encoder: Option<GzEncoder<Vec<u8>>>,
}

impl Iterator for GzipChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        // The encoder writes to a `Vec`, so it cannot fail.
        let encoder = self.encoder.as_mut()?;
        while encoder.get_ref().len() < CHUNK_SIZE / 2 {
            if self.rest.is_empty() {
                let Some(chunk) = self.chunks.next() else {
                    return self.encoder.take()?.finish().ok().map(Bytes::from);
                };
                self.rest = chunk;
            }

            // A large chunk is compressed in parts, which bounds the output that is held at once.
            let length = self.rest.len().min(CHUNK_SIZE);
            encoder.write_all(&self.rest[..length]).ok()?;
            self.rest.advance(length);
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
    fn warning_headers_stay_within_size_limit() {
        // Each test case holds the number of warnings, the length of each, and the expected number of
        // `Warning` headers.
        for (many, long, sent) in [(2, 2_000, 2), (1_000, 1_000, 16), (1_000, 1, MAX_WARNINGS)] {
            let mut response = json(StatusCode::OK, "{}");
            add_warnings(&mut response, &vec!["x".repeat(long); many]);
            let sizes = response.headers().get_all("warning").iter().map(HeaderValue::len);
            let sizes: Vec<usize> = sizes.collect();
            assert_eq!(sizes.len(), sent);
            assert!(sizes.iter().sum::<usize>() < 6_000, "{sizes:?}");
        }
    }

    #[tokio::test]
    async fn gzip_response_round_trips() {
        // Use digits that compress poorly.
        let text: String = (0..200_000u32).map(|n| n.wrapping_mul(2_654_435_761).to_string()).collect();
        let compressed = compress(json(StatusCode::OK, text.clone()), 1024);
        assert_eq!(compressed.headers()[CONTENT_ENCODING], "gzip");
        let bytes = compressed.into_body().collect().await.unwrap().to_bytes();
        assert!(bytes.len() < text.len(), "{}", bytes.len());
        let mut again = String::new();
        flate2::read::GzDecoder::new(&bytes[..]).read_to_string(&mut again).unwrap();
        assert!(again == text);
        assert!(!compress(json(StatusCode::OK, "short"), 1024).headers().contains_key(CONTENT_ENCODING));
    }
}
