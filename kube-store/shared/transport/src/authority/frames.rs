//! Rewrites a client's HTTP/2 frames, without doing any I/O.

use std::io::{self, ErrorKind};
use std::ops::ControlFlow;

use http::uri::Authority;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// Frame types.
pub(super) const HEADERS: u8 = 1;
pub(super) const CONTINUATION: u8 = 9;

// The flags of a HEADERS frame.
pub(super) const END_STREAM: u8 = 0x01;
pub(super) const END_HEADERS: u8 = 0x04;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;

const FRAME_HEADER_BYTES: usize = 9;
/// The size of the stream dependency and the weight that the `PRIORITY` flag announces.
const PRIORITY_BYTES: usize = 5;

/// The HPACK representation of a field that leaves the server's header table unchanged.
const LITERAL_WITHOUT_INDEXING: u8 = 0;
/// The prefix of an HPACK string's length. The remaining bit would select Huffman coding.
const LENGTH_PREFIX_BITS: u8 = 7;

/// HTTP/2's default frame size, which here also bounds a header block.
const MAX_FRAME_SIZE: usize = 16_384;
const MAX_HEADER_TABLE_SIZE: usize = 4096;
const MAX_CONTINUATIONS: usize = 16;

pub(super) struct FrameRewriter {
    phase: Phase,
    decoder: Decoder<'static>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Preface,
    FirstRequest,
    Rewriting,
}

/// The reason why the next frame is not rewritten.
enum Stop {
    Incomplete,
    Malformed,
    ValidAuthority,
}

impl FrameRewriter {
    pub(super) fn new() -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(MAX_HEADER_TABLE_SIZE);
        Self { phase: Phase::Preface, decoder }
    }

    /// Moves the next frame from `input` to `output`, if it is complete. Breaks if `input` and the rest of the
    /// connection must pass through unchanged.
    pub(super) fn rewrite(
        &mut self,
        input: &mut Vec<u8>,
        output: &mut Vec<u8>,
    ) -> io::Result<ControlFlow<()>> {
        let mut rest = input.as_slice();
        match self.rewrite_next(&mut rest) {
            Ok(frame) => {
                output.extend(frame);
                let consumed = input.len() - rest.len();
                input.drain(..consumed);
                Ok(ControlFlow::Continue(()))
            }
            Err(Stop::Incomplete) => Ok(ControlFlow::Continue(())),
            Err(Stop::Malformed) if self.phase == Phase::Rewriting => {
                Err(io::Error::new(ErrorKind::InvalidData, "malformed or oversized HTTP/2 frame"))
            }
            // Nothing has been changed yet, so the server can answer for itself.
            Err(Stop::Malformed | Stop::ValidAuthority) => Ok(ControlFlow::Break(())),
        }
    }

    fn rewrite_next(&mut self, input: &mut &[u8]) -> Result<Vec<u8>, Stop> {
        if self.phase == Phase::Preface {
            let stop = if PREFACE.starts_with(input) { Stop::Incomplete } else { Stop::Malformed };
            *input = input.strip_prefix(PREFACE).ok_or(stop)?;
            self.phase = Phase::FirstRequest;
            return Ok(PREFACE.to_vec());
        }

        let frame = Frame::parse(input)?;
        if frame.kind != HEADERS {
            return Ok(frame.encode());
        }

        let block = header_block(&frame, input)?;
        let literals = self.without_authority(&block)?;
        self.phase = Phase::Rewriting;

        // The new block is one frame, without padding or priority.
        let flags = (frame.flags & END_STREAM) | END_HEADERS;
        Ok(Frame { flags, payload: &literals, ..frame }.encode())
    }

    /// Encodes all fields of a header block as literals, except for `:authority`.
    fn without_authority(&mut self, block: &[u8]) -> Result<Vec<u8>, Stop> {
        let mut literals = Vec::new();
        let mut is_valid = true;
        let decoded = self.decoder.decode_with_cb(block, |name, value| {
            if *name == *b":authority" {
                is_valid &= Authority::try_from(&*value).is_ok();
            } else if literals.len() <= MAX_FRAME_SIZE {
                // The limit applies here too, because a small block can refer to a large table entry many times.
                literals.push(LITERAL_WITHOUT_INDEXING);
                push_string(&mut literals, &name);
                push_string(&mut literals, &value);
            }
        });
        decoded.map_err(|_| Stop::Malformed)?;
        check_size(literals.len())?;

        if is_valid && self.phase == Phase::FirstRequest {
            return Err(Stop::ValidAuthority);
        }
        Ok(literals)
    }
}

fn push_string(block: &mut Vec<u8>, text: &[u8]) {
    block.extend(encode_integer(text.len(), LENGTH_PREFIX_BITS));
    block.extend_from_slice(text);
}

pub(super) struct Frame<'b> {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: [u8; 4],
    pub(super) payload: &'b [u8],
}

impl<'b> Frame<'b> {
    fn parse(input: &mut &'b [u8]) -> Result<Self, Stop> {
        let (head, rest) = input.split_first_chunk::<FRAME_HEADER_BYTES>().ok_or(Stop::Incomplete)?;
        let [high, middle, low, kind, flags, stream @ ..] = *head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        check_size(length)?;

        let (payload, rest) = rest.split_at_checked(length).ok_or(Stop::Incomplete)?;
        *input = rest;
        Ok(Self { kind, flags, stream, payload })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let [.., high, middle, low] = self.payload.len().to_be_bytes();
        [&[high, middle, low, self.kind, self.flags][..], &self.stream, self.payload].concat()
    }
}

/// Returns the whole header block that starts in a HEADERS frame, without its padding and priority fields.
fn header_block(first: &Frame<'_>, input: &mut &[u8]) -> Result<Vec<u8>, Stop> {
    let mut start = 0;
    let mut end = first.payload.len();
    if first.flags & PADDED != 0 {
        // The first byte is the length of the padding at the end.
        let padding = first.payload.first().ok_or(Stop::Malformed)?;
        start += 1;
        end = end.saturating_sub(usize::from(*padding));
    }
    if first.flags & PRIORITY != 0 {
        start += PRIORITY_BYTES;
    }

    let mut parts = vec![first.payload.get(start..end).ok_or(Stop::Malformed)?];
    let mut flags = first.flags;
    while flags & END_HEADERS == 0 {
        let next = Frame::parse(input)?;
        if next.kind != CONTINUATION || next.stream != first.stream || parts.len() > MAX_CONTINUATIONS {
            return Err(Stop::Malformed);
        }
        parts.push(next.payload);
        check_size(parts.iter().map(|part| part.len()).sum())?;
        flags = next.flags;
    }
    Ok(parts.concat())
}

fn check_size(length: usize) -> Result<(), Stop> {
    if length <= MAX_FRAME_SIZE { Ok(()) } else { Err(Stop::Malformed) }
}
