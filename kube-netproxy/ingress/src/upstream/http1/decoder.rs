//! Splits received bytes into the data and trailers of a response body (RFC 9112, 6.3 and 7.1).

use bytes::{Buf, Bytes, BytesMut};
use http::HeaderMap;
use http_body::Frame;
use httparse::{EMPTY_HEADER, Status};

use super::Http1Error::{self, InvalidResponse};
use super::response::{MAX_HEADERS, append_fields};

/// The maximum length of a chunk's size line, and of the trailers.
const MAX_LINE_BYTES: usize = 16 * 1024;

/// The part of a response body that comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyDecoder {
    /// This many bytes, which end the body.
    Length(u64),
    UntilClose,
    ChunkSize,
    /// This many bytes of a chunk, and its line break.
    ChunkData(u64),
    Trailers,
}

impl BodyDecoder {
    pub(super) const DONE: Self = Self::Length(0);

    /// Takes the next frame from `input`. Returns `None` if the body is done or more input is needed.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame<Bytes>>, Http1Error> {
        while !input.is_empty() {
            match self {
                Self::Length(0) => break,
                Self::UntilClose => return Ok(Some(Frame::data(input.split().freeze()))),
                Self::ChunkData(0) => match input.first_chunk::<2>() {
                    Some(b"\r\n") => self.advance(input, 2, Self::ChunkSize),
                    Some(_) => return Err(InvalidResponse("a chunk is longer than its size")),
                    None => break,
                },
                Self::Length(left) | Self::ChunkData(left) => {
                    let length = usize::try_from(*left).unwrap_or(usize::MAX).min(input.len());
                    *left -= length as u64;
                    return Ok(Some(Frame::data(input.split_to(length).freeze())));
                }
                Self::ChunkSize => match parse_chunk_size(input)? {
                    Status::Complete((length, 0)) => self.advance(input, length, Self::Trailers),
                    Status::Complete((length, size)) => self.advance(input, length, Self::ChunkData(size)),
                    Status::Partial => return incomplete(input),
                },
                Self::Trailers if input.starts_with(b"\r\n") => self.advance(input, 2, Self::DONE),
                Self::Trailers => return self.decode_trailers(input),
            }
        }
        Ok(None)
    }

    fn advance(&mut self, input: &mut BytesMut, length: usize, next: Self) {
        input.advance(length);
        *self = next;
    }

    fn decode_trailers(&mut self, input: &mut BytesMut) -> Result<Option<Frame<Bytes>>, Http1Error> {
        let (mut fields, mut trailers) = ([EMPTY_HEADER; MAX_HEADERS], HeaderMap::new());
        let parsed =
            httparse::parse_headers(input, &mut fields).map_err(|_| InvalidResponse("malformed trailers"))?;
        let Status::Complete((length, fields)) = parsed else { return incomplete(input) };
        append_fields(&mut trailers, fields)?;
        self.advance(input, length, Self::DONE);
        Ok(Some(Frame::trailers(trailers)))
    }
}

/// Returns the length of a size line, and the size. httparse would read a line without digits as the last chunk,
/// and skip a bare line feed in an extension, where the endpoint may mean the line to end.
fn parse_chunk_size(input: &[u8]) -> Result<Status<(usize, u64)>, Http1Error> {
    let is_one_line = |parsed: &Status<(usize, u64)>| match parsed {
        Status::Complete((length, _)) => !input[..length - 1].contains(&b'\n'),
        Status::Partial => !input.contains(&b'\n'),
    };
    let has_digit = input.first().is_some_and(u8::is_ascii_hexdigit);
    let parsed = httparse::parse_chunk_size(input).ok().filter(|parsed| has_digit && is_one_line(parsed));
    parsed.ok_or(InvalidResponse("invalid chunk size"))
}

fn incomplete(input: &[u8]) -> Result<Option<Frame<Bytes>>, Http1Error> {
    if input.len() < MAX_LINE_BYTES {
        Ok(None)
    } else {
        Err(InvalidResponse("a chunk size or the trailers are too long"))
    }
}
