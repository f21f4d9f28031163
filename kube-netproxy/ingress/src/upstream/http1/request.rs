//! Writes requests (RFC 9112).

use std::io::Write;

use futures::FutureExt;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{Method, Request};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use super::Http1Error;
use super::response::content_length;
use crate::upstream::UpstreamBody;

/// The number of buffered bytes from which they are written, even if more of the body is ready.
const WRITE_SIZE: usize = 32 * 1024;

/// How the end of a request body is marked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    Length(u64),
    Chunked,
}

impl Framing {
    fn of(request: &Request<UpstreamBody>) -> Self {
        let declared = || content_length(request.headers()).ok().flatten();
        match request.body().size_hint().exact().or_else(declared) {
            Some(length) => Self::Length(length),
            // Many servers do not expect a body here, and would read its chunks as the next request.
            None if matches!(*request.method(), Method::GET | Method::HEAD) => Self::Length(0),
            None => Self::Chunked,
        }
    }
}

/// Encodes a request head. Its framing header is derived from the body and never copied, so that no header
/// filter can make the two disagree.
pub(super) fn encode_head(request: &Request<UpstreamBody>, out: &mut Vec<u8>) -> Framing {
    let (uri, framing, mut has_length) = (request.uri(), Framing::of(request), false);
    append(out, [request.method().as_str().as_bytes(), b" ", uri.path().as_bytes()]);
    if let Some(query) = uri.query() {
        append(out, [b"?", query.as_bytes()]);
    }
    out.extend_from_slice(b" HTTP/1.1\r\n");
    for (name, value) in request.headers() {
        if name == CONTENT_LENGTH {
            has_length = true;
        } else if name != TRANSFER_ENCODING {
            append(out, [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    match framing {
        Framing::Length(0) if !has_length => {}
        Framing::Length(length) => _ = write!(out, "content-length: {length}\r\n"),
        Framing::Chunked => out.extend_from_slice(b"transfer-encoding: chunked\r\n"),
    }
    out.extend_from_slice(b"\r\n");
    framing
}

fn append<const N: usize>(out: &mut Vec<u8>, parts: [&[u8]; N]) {
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// Writes the encoded head in `buffer`, and then the body without its trailers. Parts that are ready together
/// are written together. Notifies `progress` of each part.
pub(super) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    mut buffer: Vec<u8>,
    mut body: UpstreamBody,
    mut framing: Framing,
    progress: &Notify,
) -> Result<(), Http1Error> {
    while framing != Framing::Length(0) {
        let ready = if buffer.len() < WRITE_SIZE { body.frame().now_or_never() } else { None };
        let frame = match ready {
            Some(frame) => frame,
            None => {
                flush(stream, &mut buffer).await?;
                body.frame().await
            }
        };
        progress.notify_one();
        match frame.transpose().map_err(Http1Error::RequestBody)? {
            Some(frame) => {
                frame.data_ref().map_or(Ok(()), |data| encode_data(&mut framing, data, &mut buffer))?
            }
            None if framing == Framing::Chunked => {
                buffer.extend_from_slice(b"0\r\n\r\n");
                break;
            }
            None => return Err(wrong_length()),
        }
    }
    flush(stream, &mut buffer).await
}

fn encode_data(framing: &mut Framing, data: &[u8], out: &mut Vec<u8>) -> Result<(), Http1Error> {
    match framing {
        Framing::Length(left) => {
            *left = left.checked_sub(data.len() as u64).ok_or_else(wrong_length)?;
            out.extend_from_slice(data);
        }
        // An empty chunk would end the body.
        Framing::Chunked if data.is_empty() => {}
        Framing::Chunked => {
            _ = write!(out, "{:X}\r\n", data.len());
            append(out, [data, b"\r\n"]);
        }
    }
    Ok(())
}

async fn flush(stream: &mut (impl AsyncWrite + Unpin), buffer: &mut Vec<u8>) -> Result<(), Http1Error> {
    stream.write_all(buffer).await?;
    buffer.clear();
    Ok(stream.flush().await?)
}

fn wrong_length() -> Http1Error {
    Http1Error::RequestBody("its length differs from the declared one".into())
}
