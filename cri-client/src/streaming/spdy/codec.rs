//! Frames to bytes and back, without any input or output.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use super::dictionary::dictionary;
use super::frame::{Frame, Headers, Malformed};

/// The longest control frame and the longest block of headers, in bytes.
const MAX_CONTROL: usize = 16 << 10;
/// The most of a data frame that is handed on at once, in bytes.
const PIECE: usize = 32 << 10;

const VERSION: u16 = 3;
const CONTROL: u32 = 1 << 31;
const LAST: u8 = 1;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;

/// Writes frames. The compression of headers goes on from one to the next, so frames are sent in the order they were encoded in.
#[derive(Debug)]
pub(super) struct Encoder(Compress);

impl Encoder {
    pub(super) fn new() -> Self {
        let mut packer = Compress::new(Compression::fast(), true);
        packer.set_dictionary(&dictionary()).expect("a compressor that has seen nothing takes a dictionary");
        Self(packer)
    }

    pub(super) fn encode(&mut self, frame: &Frame, out: &mut BytesMut) {
        match frame {
            Frame::Open { id, headers, is_last } => {
                let block = self.pack(headers);
                control(out, SYN_STREAM, *is_last, 10 + block.len());
                out.put_u32(*id);
                // No stream it belongs to, the highest priority, no credential.
                out.put_slice(&[0; 6]);
                out.put_slice(&block);
            }
            Frame::Reply { id, is_last } => {
                let block = self.pack(&Headers::default());
                control(out, SYN_REPLY, *is_last, 4 + block.len());
                out.put_u32(*id);
                out.put_slice(&block);
            }
            Frame::Data { id, data, is_last } => {
                out.put_u32(*id);
                put_length(out, *is_last, data.len());
                out.put_slice(data);
            }
            Frame::Reset { id, why } => {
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
            Frame::Other => {}
        }
    }

    fn pack(&mut self, headers: &Headers) -> Vec<u8> {
        let mut plain = Vec::new();
        plain.put_u32(length(headers.0.len()));
        for text in headers.0.iter().flat_map(|(name, value)| [name, value]) {
            plain.put_u32(length(text.len()));
            plain.put_slice(text.as_bytes());
        }
        let (mut block, mut taken) = (Vec::new(), 0);
        loop {
            block.reserve(512);
            let before = self.0.total_in();
            let rest = plain.get(taken..).unwrap_or_default();
            // Compressing fails for want of room only, and there is some.
            let _packed = self.0.compress_vec(rest, &mut block, FlushCompress::Sync);
            taken += usize::try_from(self.0.total_in() - before).unwrap_or(rest.len());
            if taken >= plain.len() && block.len() < block.capacity() {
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
    out.put_u32(length(len) & 0xff_ffff | if is_last { u32::from(LAST) << 24 } else { 0 });
}

fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

/// What is left of a data frame that has begun.
#[derive(Clone, Copy, Debug)]
struct Rest {
    id: u32,
    len: usize,
    is_last: bool,
}

/// Reads frames. Data is handed on as it comes, so that nothing large is ever collected.
#[derive(Debug)]
pub(super) struct Decoder {
    unpacker: Decompress,
    data: Option<Rest>,
}

impl Decoder {
    pub(super) fn new() -> Self {
        Self { unpacker: Decompress::new(true), data: None }
    }

    /// Takes the next frame from `input`; `None` when more has to be read for it.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, Malformed> {
        if let Some(rest) = self.data.take() {
            return Ok(self.piece(rest, input));
        }
        let Some(head) = input.first_chunk::<8>() else { return Ok(None) };
        let mut head = &head[..];
        let (word, flags_and_length) = (head.get_u32(), head.get_u32());
        let is_last = flags_and_length >> 24 & u32::from(LAST) != 0;
        let len = usize::try_from(flags_and_length & 0xff_ffff).unwrap_or(usize::MAX);
        if word & CONTROL == 0 {
            input.advance(8);
            return Ok(self.piece(Rest { id: word, len, is_last }, input));
        }
        if word >> 16 != u32::from(VERSION | 1 << 15) {
            return Err(Malformed("unsupported SPDY version, expected 3"));
        }
        if len > MAX_CONTROL {
            return Err(Malformed("control frame exceeds 16 KiB"));
        }
        if input.len() < 8 + len {
            return Ok(None);
        }
        input.advance(8);
        let payload = input.split_to(len).freeze();
        self.control((word & 0xffff) as u16, is_last, payload).map(Some)
    }

    fn piece(&mut self, rest: Rest, input: &mut BytesMut) -> Option<Frame> {
        let Rest { id, len, is_last } = rest;
        if len > 0 && input.is_empty() {
            self.data = Some(rest);
            return None;
        }
        let data = input.split_to(len.min(input.len()).min(PIECE)).freeze();
        let left = len - data.len();
        if left > 0 {
            self.data = Some(Rest { len: left, ..rest });
        }
        Some(Frame::Data { id, data, is_last: is_last && left == 0 })
    }

    fn control(&mut self, kind: u16, is_last: bool, mut payload: Bytes) -> Result<Frame, Malformed> {
        const SHORT: Malformed = Malformed("control frame is too short");
        let mut number = || payload.try_get_u32().map_err(|_| SHORT);
        Ok(match kind {
            SYN_STREAM => {
                let id = number()? & !CONTROL;
                if payload.len() < 6 {
                    return Err(SHORT);
                }
                payload.advance(6);
                Frame::Open { id, headers: self.unpack(&payload)?, is_last }
            }
            SYN_REPLY => {
                let id = number()? & !CONTROL;
                self.unpack(&payload)?;
                Frame::Reply { id, is_last }
            }
            // Also what nobody reads has to be unpacked: the next block builds on it.
            HEADERS => {
                number()?;
                self.unpack(&payload)?;
                Frame::Other
            }
            RST_STREAM => Frame::Reset { id: number()? & !CONTROL, why: number()? },
            PING => Frame::Ping(number()?),
            GOAWAY => Frame::GoAway,
            _ => Frame::Other,
        })
    }

    fn unpack(&mut self, mut block: &[u8]) -> Result<Headers, Malformed> {
        const BROKEN: Malformed = Malformed("failed to decompress headers");
        let mut plain = Vec::with_capacity(MAX_CONTROL);
        while !block.is_empty() {
            let before = self.unpacker.total_in();
            let unpacked = self.unpacker.decompress_vec(block, &mut plain, FlushDecompress::Sync);
            let taken = usize::try_from(self.unpacker.total_in() - before).map_err(|_| BROKEN)?;
            block = block.get(taken..).ok_or(BROKEN)?;
            match unpacked {
                Err(error) if error.needs_dictionary().is_some() => {
                    self.unpacker.set_dictionary(&dictionary()).map_err(|_| BROKEN)?;
                }
                Err(_) => return Err(BROKEN),
                Ok(_) if plain.len() == plain.capacity() => {
                    return Err(Malformed("headers exceed 16 KiB"));
                }
                Ok(_) if taken == 0 => return Err(BROKEN),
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
