//! Encodes and decodes SPDY frames, without doing any I/O.
//!
//! A frame begins with two 32-bit words. The first is a stream ID in a data frame, and the control bit, the
//! version and the type in a control frame. The second has eight bits of flags and the length of the payload.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use super::dictionary::dictionary;
use super::frame::{Frame, Headers, ProtocolError};

/// The maximum size of a control frame and of a decompressed header block, in bytes.
const MAX_CONTROL_BYTES: usize = 16 << 10;
/// The maximum size of a chunk of a data frame that the decoder yields, in bytes.
const MAX_CHUNK_BYTES: usize = 32 << 10;
/// The output space that each round of the compressor gets, in bytes.
const COMPRESS_STEP_BYTES: usize = 512;

const FRAME_HEADER_BYTES: usize = 8;
/// The size of a stream ID, a ping ID or a status code.
const WORD_BYTES: usize = 4;
/// The size of the associated stream, the priority and the credential slot in a `SYN_STREAM` frame.
const SYN_STREAM_UNUSED_BYTES: usize = 6;

// The first word of a frame.
const CONTROL_BIT: u32 = 1 << 31;
/// The upper half of the word in a control frame: the control bit and version 3.
const CONTROL_VERSION_3: u16 = 0x8003;

// The second word of a frame.
const FLAG_FIN: u32 = 1 << 24;
const NO_FLAGS: u32 = 0;
const LENGTH_MASK: u32 = 0x00ff_ffff;

// The types of control frames.
const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;

/// Encodes SPDY frames. Header compression is stateful, so frames must be sent in the order in which they
/// were encoded.
#[derive(Debug)]
pub(super) struct FrameEncoder {
    compressor: Compress,
}

impl FrameEncoder {
    pub(super) fn new() -> Self {
        let zlib_header = true;
        let mut compressor = Compress::new(Compression::fast(), zlib_header);
        compressor.set_dictionary(&dictionary()).expect("a new compressor accepts a dictionary");
        Self { compressor }
    }

    pub(super) fn encode(&mut self, frame: &Frame, out: &mut BytesMut) {
        match frame {
            Frame::SynStream { id, headers, is_last } => {
                let block = self.compress_headers(headers);
                let len = WORD_BYTES + SYN_STREAM_UNUSED_BYTES + block.len();
                put_control_header(out, SYN_STREAM, fin_flag(*is_last), len);
                out.put_u32(*id);
                // Zeros mean no associated stream, the highest priority, and no credential slot.
                out.put_bytes(0, SYN_STREAM_UNUSED_BYTES);
                out.put_slice(&block);
            }
            Frame::SynReply { id, is_last } => {
                let block = self.compress_headers(&Headers::default());
                put_control_header(out, SYN_REPLY, fin_flag(*is_last), WORD_BYTES + block.len());
                out.put_u32(*id);
                out.put_slice(&block);
            }
            Frame::Data { id, data, is_last } => {
                out.put_u32(*id);
                put_flags_and_length(out, fin_flag(*is_last), data.len());
                out.put_slice(data);
            }
            Frame::Reset { id, status } => {
                put_control_header(out, RST_STREAM, NO_FLAGS, 2 * WORD_BYTES);
                out.put_u32(*id);
                out.put_u32(*status);
            }
            Frame::Ping(id) => {
                put_control_header(out, PING, NO_FLAGS, WORD_BYTES);
                out.put_u32(*id);
            }
            Frame::GoAway => {
                // The last accepted stream and the status are both zero.
                put_control_header(out, GOAWAY, NO_FLAGS, 2 * WORD_BYTES);
                out.put_u64(0);
            }
            Frame::Ignored => {}
        }
    }

    fn compress_headers(&mut self, Headers(headers): &Headers) -> Vec<u8> {
        let mut plain = Vec::new();
        plain.put_u32(length(headers.len()));
        for (name, value) in headers {
            put_string(&mut plain, name);
            put_string(&mut plain, value);
        }

        let mut block = Vec::new();
        let mut consumed = 0;
        loop {
            block.reserve(COMPRESS_STEP_BYTES);
            let before = self.compressor.total_in();
            let rest = plain.get(consumed..).unwrap_or_default();
            // Compression fails only if the output buffer is full, and space was just reserved.
            let _ = self.compressor.compress_vec(rest, &mut block, FlushCompress::Sync);
            consumed += usize::try_from(self.compressor.total_in() - before).unwrap_or(rest.len());

            // The flush is complete only if the compressor has left some of the space unused.
            if consumed >= plain.len() && block.len() < block.capacity() {
                return block;
            }
        }
    }
}

fn fin_flag(is_last: bool) -> u32 {
    if is_last { FLAG_FIN } else { NO_FLAGS }
}

fn put_control_header(out: &mut BytesMut, kind: u16, flags: u32, len: usize) {
    out.put_u16(CONTROL_VERSION_3);
    out.put_u16(kind);
    put_flags_and_length(out, flags, len);
}

fn put_flags_and_length(out: &mut BytesMut, flags: u32, len: usize) {
    out.put_u32(flags | (length(len) & LENGTH_MASK));
}

fn put_string(block: &mut Vec<u8>, text: &str) {
    block.put_u32(length(text.len()));
    block.put_slice(text.as_bytes());
}

fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

/// The remainder of a partially decoded data frame.
#[derive(Clone, Copy, Debug)]
struct PartialDataFrame {
    id: u32,
    len: usize,
    is_last: bool,
}

/// Decodes SPDY frames. Data is yielded as it arrives, so large frames are never buffered.
#[derive(Debug)]
pub(super) struct FrameDecoder {
    decompressor: Decompress,
    data: Option<PartialDataFrame>,
}

impl FrameDecoder {
    pub(super) fn new() -> Self {
        let zlib_header = true;
        Self { decompressor: Decompress::new(zlib_header), data: None }
    }

    /// Decodes the next frame from `input`. Returns `None` if more input is needed.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, ProtocolError> {
        if let Some(rest) = self.data.take() {
            return Ok(self.decode_data(rest, input));
        }

        // The header stays in `input` until the frame can be decoded.
        let Some(mut header) = input.get(..FRAME_HEADER_BYTES) else { return Ok(None) };
        let first_word = header.get_u32();
        let flags_and_length = header.get_u32();
        let is_last = flags_and_length & FLAG_FIN != 0;
        let len = usize::try_from(flags_and_length & LENGTH_MASK).unwrap_or(usize::MAX);

        if first_word & CONTROL_BIT == 0 {
            input.advance(FRAME_HEADER_BYTES);
            return Ok(self.decode_data(PartialDataFrame { id: first_word, len, is_last }, input));
        }

        let version = (first_word >> 16) as u16;
        let kind = first_word as u16;
        if version != CONTROL_VERSION_3 {
            return Err(ProtocolError::Version);
        }
        if len > MAX_CONTROL_BYTES {
            return Err(ProtocolError::FrameTooLarge);
        }
        if input.len() < FRAME_HEADER_BYTES + len {
            return Ok(None);
        }

        input.advance(FRAME_HEADER_BYTES);
        let payload = input.split_to(len).freeze();
        self.decode_control(kind, is_last, payload).map(Some)
    }

    /// Yields the next chunk of a data frame, and remembers how much of the frame is left.
    fn decode_data(&mut self, rest: PartialDataFrame, input: &mut BytesMut) -> Option<Frame> {
        let PartialDataFrame { id, len, is_last } = rest;
        if len > 0 && input.is_empty() {
            self.data = Some(rest);
            return None;
        }

        // The data is copied, because an unread slice of one byte would keep the whole read buffer allocated.
        let chunk_len = len.min(input.len()).min(MAX_CHUNK_BYTES);
        let data = Bytes::copy_from_slice(&input[..chunk_len]);
        input.advance(chunk_len);

        let left = len - chunk_len;
        if left > 0 {
            self.data = Some(PartialDataFrame { len: left, ..rest });
        }
        Some(Frame::Data { id, data, is_last: is_last && left == 0 })
    }

    fn decode_control(
        &mut self,
        kind: u16,
        is_last: bool,
        mut payload: Bytes,
    ) -> Result<Frame, ProtocolError> {
        match kind {
            SYN_STREAM => {
                let id = take_stream_id(&mut payload)?;
                let block = payload.get(SYN_STREAM_UNUSED_BYTES..).ok_or(ProtocolError::FrameTooShort)?;
                let headers = self.decompress_headers(block)?;
                Ok(Frame::SynStream { id, headers, is_last })
            }
            // Unused headers must be decompressed too, because the zlib state carries over to the next block.
            SYN_REPLY => {
                let id = take_stream_id(&mut payload)?;
                self.decompress_headers(&payload)?;
                Ok(Frame::SynReply { id, is_last })
            }
            HEADERS => {
                take_stream_id(&mut payload)?;
                self.decompress_headers(&payload)?;
                Ok(Frame::Ignored)
            }
            RST_STREAM => {
                let id = take_stream_id(&mut payload)?;
                let status = take_word(&mut payload)?;
                Ok(Frame::Reset { id, status })
            }
            PING => take_word(&mut payload).map(Frame::Ping),
            GOAWAY => Ok(Frame::GoAway),
            _ => Ok(Frame::Ignored),
        }
    }

    fn decompress_headers(&mut self, mut block: &[u8]) -> Result<Headers, ProtocolError> {
        use ProtocolError::{HeadersTooLarge, MalformedHeaders};

        // `decompress_vec` never grows the buffer, so its capacity limits what a small block can expand to.
        let mut plain = Vec::with_capacity(MAX_CONTROL_BYTES);
        while !block.is_empty() {
            let before = self.decompressor.total_in();
            let result = self.decompressor.decompress_vec(block, &mut plain, FlushDecompress::Sync);
            let consumed =
                usize::try_from(self.decompressor.total_in() - before).map_err(|_| MalformedHeaders)?;
            block = block.get(consumed..).ok_or(MalformedHeaders)?;

            match result {
                // zlib accepts the dictionary only once the first block has asked for it.
                Err(error) if error.needs_dictionary().is_some() => {
                    self.decompressor.set_dictionary(&dictionary()).map_err(|_| MalformedHeaders)?;
                }
                Err(_) => return Err(MalformedHeaders),
                Ok(_) if plain.len() == plain.capacity() => return Err(HeadersTooLarge),
                Ok(_) if consumed == 0 => return Err(MalformedHeaders),
                Ok(_) => {}
            }
        }
        parse_headers(&plain).ok_or(MalformedHeaders)
    }
}

fn take_word(payload: &mut Bytes) -> Result<u32, ProtocolError> {
    payload.try_get_u32().map_err(|_| ProtocolError::FrameTooShort)
}

/// Takes a stream ID, whose highest bit is reserved.
fn take_stream_id(payload: &mut Bytes) -> Result<u32, ProtocolError> {
    Ok(take_word(payload)? & !CONTROL_BIT)
}

/// Parses a decompressed header block: the number of headers, then each name and value with its length.
fn parse_headers(mut block: &[u8]) -> Option<Headers> {
    let count = block.try_get_u32().ok()?;
    let mut headers = Vec::new();
    for _ in 0..count {
        let name = take_string(&mut block)?;
        let value = take_string(&mut block)?;
        headers.push((name, value));
    }
    Some(Headers(headers))
}

fn take_string(block: &mut &[u8]) -> Option<String> {
    let len = usize::try_from(block.try_get_u32().ok()?).ok()?;
    let text = block.split_off(..len)?;
    String::from_utf8(text.to_vec()).ok()
}

#[cfg(test)]
mod tests;
