//! Encodes and decodes SPDY frames, without doing any I/O.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use super::dictionary::dictionary;
use super::frame::{Frame, Headers, ProtocolError};

/// The maximum size of a control frame and of a decompressed header block, in bytes.
const MAX_CONTROL_BYTES: usize = 16 << 10;
/// The maximum size of a chunk of a data frame that the decoder yields, in bytes.
const MAX_CHUNK_BYTES: usize = 32 << 10;

const VERSION: u16 = 3;
const CONTROL_BIT: u32 = 1 << 31;
const FLAG_FIN: u8 = 1;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;

/// Encodes SPDY frames. Header compression is stateful, so frames must be sent in the order in which they
/// were encoded.
#[derive(Debug)]
pub(super) struct FrameEncoder(Compress);

impl FrameEncoder {
    pub(super) fn new() -> Self {
        let mut compressor = Compress::new(Compression::fast(), true);
        compressor
            .set_dictionary(&dictionary())
            .expect("a compressor that has seen nothing takes a dictionary");
        Self(compressor)
    }

    pub(super) fn encode(&mut self, frame: &Frame, out: &mut BytesMut) {
        match frame {
            Frame::SynStream { id, headers, is_last } => {
                let block = self.compress_headers(headers);
                control(out, SYN_STREAM, *is_last, 10 + block.len());
                out.put_u32(*id);
                // The remaining `SYN_STREAM` fields are zero: no associated stream, the highest priority, and
                // no credential slot.
                out.put_slice(&[0; 6]);
                out.put_slice(&block);
            }
            Frame::SynReply { id, is_last } => {
                let block = self.compress_headers(&Headers::default());
                control(out, SYN_REPLY, *is_last, 4 + block.len());
                out.put_u32(*id);
                out.put_slice(&block);
            }
            Frame::Data { id, data, is_last } => {
                out.put_u32(*id);
                put_length(out, *is_last, data.len());
                out.put_slice(data);
            }
            Frame::Reset { id, status: why } => {
                control(out, RST_STREAM, false, 8);
                out.put_u32(*id);
                out.put_u32(*why);
            }
            Frame::Ping(id) => {
                control(out, PING, false, 4);
                out.put_u32(*id);
            }
            Frame::GoAway => {
                control(out, GOAWAY, false, 8);
                out.put_u64(0);
            }
            Frame::Ignored => {}
        }
    }

    fn compress_headers(&mut self, headers: &Headers) -> Vec<u8> {
        let mut plain = Vec::new();
        plain.put_u32(length(headers.0.len()));
        for text in headers.0.iter().flat_map(|(name, value)| [name, value]) {
            plain.put_u32(length(text.len()));
            plain.put_slice(text.as_bytes());
        }
        let mut block = Vec::new();
        let mut consumed = 0;
        loop {
            block.reserve(512);
            let before = self.0.total_in();
            let rest = plain.get(consumed..).unwrap_or_default();
            // Compression fails only if the output buffer is full, and space was just reserved.
            let _status = self.0.compress_vec(rest, &mut block, FlushCompress::Sync);
            consumed += usize::try_from(self.0.total_in() - before).unwrap_or(rest.len());
            if consumed >= plain.len() && block.len() < block.capacity() {
                return block;
            }
        }
    }
}

fn control(out: &mut BytesMut, kind: u16, is_last: bool, len: usize) {
    out.put_u16(VERSION | 1 << 15);
    out.put_u16(kind);
    put_length(out, is_last, len);
}

fn put_length(out: &mut BytesMut, is_last: bool, len: usize) {
    out.put_u32(length(len) & 0xff_ffff | if is_last { u32::from(FLAG_FIN) << 24 } else { 0 });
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
        Self { decompressor: Decompress::new(true), data: None }
    }

    /// Decodes the next frame from `input`. Returns `None` if more input is needed.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, ProtocolError> {
        if let Some(rest) = self.data.take() {
            return Ok(self.decode_data(rest, input));
        }
        let Some(head) = input.first_chunk::<8>() else { return Ok(None) };
        let mut head = &head[..];
        let word = head.get_u32();
        let flags_and_length = head.get_u32();
        let is_last = flags_and_length >> 24 & u32::from(FLAG_FIN) != 0;
        let len = usize::try_from(flags_and_length & 0xff_ffff).unwrap_or(usize::MAX);
        if word & CONTROL_BIT == 0 {
            input.advance(8);
            return Ok(self.decode_data(PartialDataFrame { id: word, len, is_last }, input));
        }
        if word >> 16 != u32::from(VERSION | 1 << 15) {
            return Err(ProtocolError("unsupported SPDY version, expected 3"));
        }
        if len > MAX_CONTROL_BYTES {
            return Err(ProtocolError("control frame exceeds 16 KiB"));
        }
        if input.len() < 8 + len {
            return Ok(None);
        }
        input.advance(8);
        let payload = input.split_to(len).freeze();
        self.decode_control((word & 0xffff) as u16, is_last, payload).map(Some)
    }

    fn decode_data(&mut self, rest: PartialDataFrame, input: &mut BytesMut) -> Option<Frame> {
        let PartialDataFrame { id, len, is_last } = rest;
        if len > 0 && input.is_empty() {
            self.data = Some(rest);
            return None;
        }
        // The data is copied, because an unread slice of one byte would keep the whole read buffer allocated.
        let data = Bytes::copy_from_slice(&input[..len.min(input.len()).min(MAX_CHUNK_BYTES)]);
        input.advance(data.len());
        let left = len - data.len();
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
        const SHORT: ProtocolError = ProtocolError("control frame is too short");
        let mut number = || payload.try_get_u32().map_err(|_| SHORT);
        Ok(match kind {
            SYN_STREAM => {
                let id = number()? & !CONTROL_BIT;
                if payload.len() < 6 {
                    return Err(SHORT);
                }
                payload.advance(6);
                Frame::SynStream { id, headers: self.decompress_headers(&payload)?, is_last }
            }
            SYN_REPLY => {
                let id = number()? & !CONTROL_BIT;
                self.decompress_headers(&payload)?;
                Frame::SynReply { id, is_last }
            }
            // Unused headers must be decompressed too, because the zlib state carries over to the next block.
            HEADERS => {
                number()?;
                self.decompress_headers(&payload)?;
                Frame::Ignored
            }
            RST_STREAM => Frame::Reset { id: number()? & !CONTROL_BIT, status: number()? },
            PING => Frame::Ping(number()?),
            GOAWAY => Frame::GoAway,
            _ => Frame::Ignored,
        })
    }

    fn decompress_headers(&mut self, mut block: &[u8]) -> Result<Headers, ProtocolError> {
        const BROKEN: ProtocolError = ProtocolError("failed to decompress headers");
        let mut plain = Vec::with_capacity(MAX_CONTROL_BYTES);
        while !block.is_empty() {
            let before = self.decompressor.total_in();
            let result = self.decompressor.decompress_vec(block, &mut plain, FlushDecompress::Sync);
            let consumed = usize::try_from(self.decompressor.total_in() - before).map_err(|_| BROKEN)?;
            block = block.get(consumed..).ok_or(BROKEN)?;
            match result {
                Err(error) if error.needs_dictionary().is_some() => {
                    self.decompressor.set_dictionary(&dictionary()).map_err(|_| BROKEN)?;
                }
                Err(_) => return Err(BROKEN),
                Ok(_) if plain.len() == plain.capacity() => {
                    return Err(ProtocolError("headers exceed 16 KiB"));
                }
                Ok(_) if consumed == 0 => return Err(BROKEN),
                Ok(_) => {}
            }
        }
        headers(&plain).ok_or(BROKEN)
    }
}

fn headers(mut block: &[u8]) -> Option<Headers> {
    let count = block.try_get_u32().ok()?;
    let mut text = || {
        let len = usize::try_from(block.try_get_u32().ok()?).ok()?;
        let (text, rest) = block.split_at_checked(len)?;
        block = rest;
        String::from_utf8(text.to_vec()).ok()
    };
    let mut headers = Vec::new();
    for _ in 0..count {
        headers.push((text()?, text()?));
    }
    Some(Headers(headers))
}

#[cfg(test)]
mod tests;
