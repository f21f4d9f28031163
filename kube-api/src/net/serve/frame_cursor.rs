//! Finds the frame headers in the bytes of an HTTP/2 connection (RFC 9113, section 4.1).

/// The bytes with which a client starts.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const FRAME_HEADER_LEN: usize = 9;
/// The types of the frames that carry a header block.
pub(super) const HEADERS: u8 = 1;
pub(super) const CONTINUATION: u8 = 9;

pub(super) type StreamId = [u8; 4];

/// The parser position in a sequence of HTTP/2 frames.
#[derive(Default)]
pub(super) struct Http2FrameCursor {
    header: Vec<u8>,
    /// The remaining bytes of the current frame's payload.
    payload_left: usize,
}

pub(super) struct FrameHeader {
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: StreamId,
}

impl FrameHeader {
    fn parse(bytes: [u8; FRAME_HEADER_LEN]) -> Self {
        /// The bit that precedes the stream ID in its first byte, which a receiver must ignore.
        const RESERVED_BIT: u8 = 0x80;

        let [high, middle, low, kind, flags, mut stream @ ..] = bytes;
        stream[0] &= !RESERVED_BIT;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        Self { length, kind, flags, stream }
    }
}

impl Http2FrameCursor {
    /// Creates a cursor for the bytes that a client sends.
    pub(super) fn before_preface() -> Self {
        Self { payload_left: PREFACE.len(), ..Self::default() }
    }

    /// Consumes `bytes`, and calls `on_frame` for each frame that starts.
    pub(super) fn advance(&mut self, mut bytes: &[u8], mut on_frame: impl FnMut(FrameHeader)) {
        while !bytes.is_empty() {
            let (taken, rest) = bytes.split_at(self.remaining().min(bytes.len()));
            if self.payload_left == 0 {
                self.header.extend(taken);
            } else {
                self.payload_left -= taken.len();
            }

            // A header may arrive in pieces, so it is parsed only once all nine bytes are there.
            if let Some(header) = self.header.first_chunk() {
                let frame = FrameHeader::parse(*header);
                self.payload_left = frame.length;
                self.header.clear();
                on_frame(frame);
            }
            bytes = rest;
        }
    }

    pub(super) fn is_between_frames(&self) -> bool {
        self.payload_left == 0 && self.header.is_empty()
    }

    /// Returns the number of bytes left in the current frame header or payload.
    pub(super) fn remaining(&self) -> usize {
        if self.payload_left == 0 { FRAME_HEADER_LEN - self.header.len() } else { self.payload_left }
    }
}
