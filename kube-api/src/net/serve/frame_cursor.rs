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
            if let [high, middle, low, kind, flags, a, b, c, d] = self.header[..] {
                self.payload_left = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
                self.header.clear();
                // The first bit of the stream ID is reserved.
                on_frame(FrameHeader { length: self.payload_left, kind, flags, stream: [a & 0x7f, b, c, d] });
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
