//! Reads response heads (RFC 9112).

use std::future::poll_fn;
use std::io;
use std::mem::{MaybeUninit, take};

use bytes::{Buf, BytesMut};
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version};
use httparse::{ParserConfig, Status};
use hyper::ext::ReasonPhrase;
use tokio::io::AsyncRead;

use super::Http1Error::{self, InvalidResponse};
use super::{BodyDecoder, ReadBuffer};
use crate::headers::connection_options;

pub(super) const MAX_HEADERS: usize = 100;
const MAX_HEAD_BYTES: usize = 408 * 1024;

/// Reads the final response head, skipping informational ones. Once it has arrived, it takes over the
/// allocation of `spare`.
pub(super) async fn read_head(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut ReadBuffer,
    spare: &mut HeaderMap,
) -> Result<Response<()>, Http1Error> {
    loop {
        if poll_fn(|context| input.poll_fill(stream, context)).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        if let Some(response) = parse_head(&mut input.bytes, spare)? {
            return Ok(response);
        }
        if input.bytes.len() >= MAX_HEAD_BYTES {
            return Err(InvalidResponse("the head is too large"));
        }
    }
}

fn parse_head(input: &mut BytesMut, spare: &mut HeaderMap) -> Result<Option<Response<()>>, Http1Error> {
    loop {
        let (mut fields, mut head) =
            ([const { MaybeUninit::uninit() }; MAX_HEADERS], httparse::Response::new(&mut []));
        let parsed =
            ParserConfig::default().parse_response_with_uninit_headers(&mut head, input, &mut fields);
        let Status::Complete(length) = parsed.map_err(|_| InvalidResponse("malformed head"))? else {
            return Ok(None);
        };
        let is_informational = matches!(head.code, Some(100 | 102..=199));
        let response = if is_informational { None } else { Some(to_response(&head, take(spare))?) };
        input.advance(length);
        if response.is_some() {
            return Ok(response);
        }
    }
}

fn to_response(
    head: &httparse::Response<'_, '_>,
    mut headers: HeaderMap,
) -> Result<Response<()>, Http1Error> {
    let status = head.code.and_then(|code| StatusCode::from_u16(code).ok());
    let status = status.ok_or(InvalidResponse("invalid status code"))?;
    headers.clear();
    append_fields(&mut headers, head.headers)?;
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let mut response = Response::new(());
    *response.status_mut() = status;
    *response.version_mut() = if head.version == Some(0) { Version::HTTP_10 } else { Version::HTTP_11 };
    *response.headers_mut() = headers;
    if head.reason != status.canonical_reason()
        && let Ok(reason) = ReasonPhrase::try_from(head.reason.unwrap_or_default().as_bytes())
    {
        response.extensions_mut().insert(reason);
    }
    Ok(response)
}

pub(super) fn append_fields(
    headers: &mut HeaderMap,
    fields: &[httparse::Header<'_>],
) -> Result<(), Http1Error> {
    for field in fields {
        let name = HeaderName::from_bytes(field.name.as_bytes())
            .map_err(|_| InvalidResponse("invalid field name"))?;
        let value =
            HeaderValue::from_bytes(field.value).map_err(|_| InvalidResponse("invalid field value"))?;
        headers.try_append(name, value).map_err(|_| InvalidResponse("too many fields"))?;
    }
    Ok(())
}

/// Determines how the body of a response ends (RFC 9112, 6.3).
pub(super) fn body_decoder(method: &Method, response: &Response<()>) -> Result<BodyDecoder, Http1Error> {
    if method == Method::HEAD || matches!(response.status().as_u16(), 101 | 204 | 304) {
        return Ok(BodyDecoder::DONE);
    }
    let Some(codings) = response.headers().get_all(TRANSFER_ENCODING).iter().next_back() else {
        return Ok(content_length(response.headers())?.map_or(BodyDecoder::UntilClose, BodyDecoder::Length));
    };
    if response.version() == Version::HTTP_10 {
        return Err(InvalidResponse("Transfer-Encoding in HTTP/1.0"));
    }
    let last = codings.as_bytes().rsplit(|byte| *byte == b',').next().unwrap_or_default();
    let is_chunked = last.trim_ascii().eq_ignore_ascii_case(b"chunked");
    Ok(if is_chunked { BodyDecoder::ChunkSize } else { BodyDecoder::UntilClose })
}

/// Returns the `Content-Length`, which may be repeated with the same value.
pub(super) fn content_length(headers: &HeaderMap) -> Result<Option<u64>, Http1Error> {
    let push_digit =
        |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into());
    let mut length = None;
    for line in headers.get_all(CONTENT_LENGTH) {
        for digits in line.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            let parsed = digits.iter().try_fold(0, push_digit).filter(|_| !digits.is_empty());
            if parsed.is_none() || length.is_some_and(|earlier| Some(earlier) != parsed) {
                return Err(InvalidResponse("invalid Content-Length"));
            }
            length = parsed;
        }
    }
    Ok(length)
}

/// Whether the endpoint takes another request on the connection (RFC 9112, 9.3).
pub(super) fn is_persistent(response: &Response<()>) -> bool {
    let has =
        |wanted| connection_options(response.headers()).any(|option| option.eq_ignore_ascii_case(wanted));
    response.status() != StatusCode::SWITCHING_PROTOCOLS
        && !has("close")
        && (response.version() == Version::HTTP_11 || has("keep-alive"))
}
