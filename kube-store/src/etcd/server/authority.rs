//! Works around clients that send an invalid HTTP/2 `:authority`.
//!
//! etcdctl 3.4 sends the whole endpoint, such as `http://127.0.0.1:2379`, or a socket path as the authority.
//! The HTTP/2 library must reject that, before any service sees the request. The incoming bytes are therefore
//! patched: the invalid authority is overwritten with a placeholder of the same length, as a plain literal
//! even if it was Huffman-coded (RFC 7541, appendix B). No length changes, so nothing needs re-encoding. The
//! server never uses the authority.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::client_identity::ClientIdentity;
use super::metrics::TrafficCounters;

/// The HTTP/2 client connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The size of an HTTP/2 frame header: length, type, flags and stream ID.
const FRAME_HEADER_LEN: usize = 9;

/// The largest frame that is buffered for patching. This is HTTP/2's default maximum frame size.
const MAX_BUFFERED_FRAME: usize = 1 << 14;

const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// A connection that patches invalid `:authority` headers as it is read. Scanning stops at the first request
/// that needs no patch.
#[derive(Debug)]
pub(crate) struct AuthorityRewriter<C> {
    inner: C,
    client_identity: ClientIdentity,
    traffic: Arc<TrafficCounters>,
    /// Bytes read from the client but not yet passed to the HTTP/2 server: first the scanned bytes, then an
    /// incomplete frame.
    buffered: Vec<u8>,
    ready: usize,
    scan: FrameScanState,
}

/// The scanner's position in the client's byte stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FrameScanState {
    Preface,
    /// Between frames, or `skip` bytes before the end of a frame that is passed through.
    Frames {
        skip: usize,
    },
    /// Scanning has stopped, and all bytes pass through.
    Off,
}

impl<C> AuthorityRewriter<C> {
    pub(super) fn new(inner: C, client_identity: ClientIdentity, traffic: Arc<TrafficCounters>) -> Self {
        Self {
            inner,
            client_identity,
            traffic,
            buffered: Vec::new(),
            ready: 0,
            scan: FrameScanState::Preface,
        }
    }

    /// Returns the identity from the client's certificate.
    pub(super) fn client_identity(&self) -> &ClientIdentity {
        &self.client_identity
    }

    fn count_sent(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(bytes)) = written {
            self.traffic.sent.add(*bytes as u64);
        }
    }

    /// Scans the buffered bytes that have not been checked for an invalid `:authority` yet.
    fn advance(&mut self) {
        loop {
            let rest = self.buffered.get_mut(self.ready..).unwrap_or_default();
            let (taken, next) = scan_step(self.scan, rest);
            self.ready += taken;
            let stuck = taken == 0 && next == self.scan;
            self.scan = next;
            if stuck || self.ready == self.buffered.len() {
                return;
            }
        }
    }

    fn drain_ready(&mut self, buffer: &mut ReadBuf<'_>) {
        let amount = self.ready.min(buffer.remaining());
        buffer.put_slice(self.buffered.get(..amount).unwrap_or_default());
        self.buffered.drain(..amount);
        self.ready -= amount;
    }
}

/// Advances the scan for an invalid `:authority` by one step. Returns the number of bytes that may be passed
/// on, and the new state.
fn scan_step(scan: FrameScanState, bytes: &mut [u8]) -> (usize, FrameScanState) {
    match scan {
        FrameScanState::Off => (bytes.len(), FrameScanState::Off),
        FrameScanState::Preface if bytes.starts_with(PREFACE) => {
            (PREFACE.len(), FrameScanState::Frames { skip: 0 })
        }
        FrameScanState::Preface if PREFACE.starts_with(bytes) => (0, FrameScanState::Preface),
        FrameScanState::Preface => (bytes.len(), FrameScanState::Off),
        FrameScanState::Frames { skip: 0 } => scan_frame(bytes),
        FrameScanState::Frames { skip } => {
            let taken = skip.min(bytes.len());
            (taken, FrameScanState::Frames { skip: skip - taken })
        }
    }
}

/// Scans the frame at the start of `bytes`, and patches it if it is a HEADERS frame.
fn scan_frame(bytes: &mut [u8]) -> (usize, FrameScanState) {
    let Some(([high, middle, low, kind, flags, ..], payload)) =
        bytes.split_first_chunk_mut::<FRAME_HEADER_LEN>()
    else {
        return (0, FrameScanState::Frames { skip: 0 });
    };
    let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
    if *kind != HEADERS || length > MAX_BUFFERED_FRAME {
        return (FRAME_HEADER_LEN, FrameScanState::Frames { skip: length });
    }
    let Some(payload) = payload.get_mut(..length) else { return (0, FrameScanState::Frames { skip: 0 }) };
    let patched = header_block(payload, *flags).is_some_and(patch_authority);
    (
        FRAME_HEADER_LEN + length,
        if patched { FrameScanState::Frames { skip: 0 } } else { FrameScanState::Off },
    )
}

/// Returns the HPACK header block of a HEADERS frame, without padding and priority.
fn header_block(payload: &mut [u8], flags: u8) -> Option<&mut [u8]> {
    let padded = flags & PADDED != 0;
    let padding = if padded { usize::from(*payload.first()?) } else { 0 };
    let start = usize::from(padded) + if flags & PRIORITY != 0 { 5 } else { 0 };
    let end = payload.len().checked_sub(padding)?;
    payload.get_mut(start..end)
}

/// Patches an invalid `:authority` in a header block and returns whether there was one.
fn patch_authority(block: &mut [u8]) -> bool {
    let mut at = 0;
    let mut patched = false;
    while let Some(field) = parse_field(block, at) {
        if let (Some(value), true) = (field.value, field.is_authority) {
            patched |= patch_value(block, value);
        }
        at = field.end;
    }
    patched
}

struct HpackField {
    is_authority: bool,
    value: Option<HpackString>,
    end: usize,
}

#[derive(Clone, Copy)]
struct HpackString {
    /// The offset of the string's length prefix.
    length_offset: usize,
    start: usize,
    end: usize,
    huffman: bool,
}

/// Parses the HPACK field at `at`. Returns `None` at the end of the block or on malformed input, which the
/// HTTP/2 library reports.
fn parse_field(block: &[u8], at: usize) -> Option<HpackField> {
    /// The index of `:authority` in the HPACK static table.
    const AUTHORITY: usize = 1;
    let first = *block.get(at)?;
    let (bits, literal) = match first {
        0x80.. => (7, false),
        0x40..0x80 => (6, true),
        0x20..0x40 => (5, false),
        0..0x20 => (4, true),
    };
    let (name, mut end) = parse_integer(block, at, bits)?;
    if !literal {
        return Some(HpackField { is_authority: false, value: None, end });
    }
    if name == 0 {
        end = parse_string(block, end)?.end;
    }
    let value = parse_string(block, end)?;
    Some(HpackField { is_authority: name == AUTHORITY, value: Some(value), end: value.end })
}

fn parse_string(block: &[u8], at: usize) -> Option<HpackString> {
    let huffman = *block.get(at)? & 0x80 != 0;
    let (length, start) = parse_integer(block, at, 7)?;
    let end = start.checked_add(length).filter(|end| *end <= block.len())?;
    Some(HpackString { length_offset: at, start, end, huffman })
}

/// Decodes an HPACK integer with a prefix of `bits` bits (RFC 7541, 5.1). Returns the value and its end offset.
fn parse_integer(block: &[u8], at: usize, bits: u32) -> Option<(usize, usize)> {
    let mask = (1usize << bits) - 1;
    let mut number = usize::from(*block.get(at)?) & mask;
    let mut end = at + 1;
    if number < mask {
        return Some((number, end));
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.get(end)?;
        end += 1;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((number, end));
        }
    }
    None
}

/// The prefixes that mark an authority as invalid.
const INVALID_PREFIXES: [&[u8]; 5] = [b"http:/", b"https:/", b"unix:/", b"unixs:/", b"/"];

/// The invalid prefixes in Huffman coding, with their lengths in bits: `h` 100111, `t` 01001, `p` 101011, `s`
/// 01000, `u` 101101, `n` 101010, `i` 00110, `x` 1111001, `:` 1011100, `/` 011000.
#[expect(clippy::unusual_byte_groupings, reason = "each group is a character")]
const INVALID_PREFIXES_HUFFMAN: [(u64, u32); 5] = [
    (0b100111_01001_01001_101011_1011100_011000, 35),
    (0b100111_01001_01001_101011_01000_1011100_011000, 40),
    (0b101101_101010_00110_1111001_1011100_011000, 37),
    (0b101101_101010_00110_1111001_01000_1011100_011000, 42),
    (0b011000, 6),
];

/// The bit in an HPACK string's length byte that marks Huffman coding.
const HUFFMAN: u8 = 0x80;

/// Overwrites an invalid authority value and returns whether it was invalid.
fn patch_value(block: &mut [u8], text: HpackString) -> bool {
    let value = block.get(text.start..text.end).unwrap_or_default();
    let invalid = if text.huffman {
        is_invalid_huffman(value)
    } else {
        INVALID_PREFIXES.iter().any(|w| value.starts_with(w))
    };
    if invalid
        && let Some(([head, ..], rest)) = block
            .get_mut(text.length_offset..text.end)
            .map(|all| all.split_at_mut(text.start - text.length_offset))
    {
        *head &= !HUFFMAN;
        rest.fill(b'a');
    }
    invalid
}

fn is_invalid_huffman(value: &[u8]) -> bool {
    let mut first = [0xff; 8];
    first.iter_mut().zip(value).for_each(|(byte, given)| *byte = *given);
    let word = u64::from_be_bytes(first);
    INVALID_PREFIXES_HUFFMAN.iter().any(|(invalid, bits)| word >> (64 - bits) == *invalid)
}

impl<C> Connected for AuthorityRewriter<C> {
    type ConnectInfo = ClientIdentity;

    fn connect_info(&self) -> ClientIdentity {
        self.client_identity.clone()
    }
}

impl<C: AsyncRead + Unpin> AuthorityRewriter<C> {
    /// Waits for the client's first bytes and returns whether they are the HTTP/2 preface.
    pub(super) async fn speaks_http2(&mut self) -> io::Result<bool> {
        while self.buffered.len() < PREFACE.len() && PREFACE.starts_with(&self.buffered) {
            if !poll_fn(|cx| self.poll_fill_buffer(cx)).await? {
                break;
            }
        }
        Ok(self.buffered.starts_with(PREFACE))
    }

    /// Reads more bytes into the buffer. Returns `false` at EOF.
    fn poll_fill_buffer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut chunk = [0; 8192];
        let mut read = ReadBuf::new(&mut chunk);
        ready!(Pin::new(&mut self.inner).poll_read(cx, &mut read))?;
        if read.filled().is_empty() {
            // At EOF, release all buffered bytes as they are.
            self.scan = FrameScanState::Off;
            self.ready = self.buffered.len();
            return Poll::Ready(Ok(false));
        }
        self.buffered.extend_from_slice(read.filled());
        self.traffic.received.add(read.filled().len() as u64);
        self.advance();
        Poll::Ready(Ok(true))
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.ready == 0 {
            if this.scan == FrameScanState::Off && this.buffered.is_empty() {
                let before = buffer.filled().len();
                let read = Pin::new(&mut this.inner).poll_read(cx, buffer);
                this.traffic.received.add((buffer.filled().len() - before) as u64);
                return read;
            }
            if !ready!(this.poll_fill_buffer(cx))? {
                break;
            }
        }
        this.drain_ready(buffer);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for AuthorityRewriter<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.count_sent(&written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.count_sent(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    /// Builds a HEADERS frame with this header block.
    fn headers(block: &[u8]) -> Vec<u8> {
        let length = u32::try_from(block.len()).unwrap().to_be_bytes();
        [&length[1..], &[HEADERS, 4, 0, 0, 0, 1], block].concat()
    }

    /// Builds a HEADERS frame with an indexed `:method` and this `:authority`.
    fn authority(value: &[u8], huffman: bool) -> Vec<u8> {
        let length = u8::try_from(value.len()).unwrap() | if huffman { 0x80 } else { 0 };
        headers(&[&[0x83, 0x41, length], value].concat())
    }

    /// Returns what the server reads when `bytes` arrive in chunks of `size`.
    async fn read_rewritten(bytes: &[u8], size: usize) -> Vec<u8> {
        let mut connection = AuthorityRewriter::new(
            ChunkedReader { bytes: bytes.to_vec(), size },
            ClientIdentity::default(),
            Arc::default(),
        );
        let mut out = Vec::new();
        connection.read_to_end(&mut out).await.unwrap();
        out
    }

    /// A reader that returns at most `size` bytes per read.
    struct ChunkedReader {
        bytes: Vec<u8>,
        size: usize,
    }

    impl AsyncRead for ChunkedReader {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let amount = self.size.min(self.bytes.len()).min(buffer.remaining());
            let piece: Vec<u8> = self.bytes.drain(..amount).collect();
            buffer.put_slice(&piece);
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn http2_authority_with_scheme_or_path_is_replaced_by_placeholder() {
        let other = [&[0, 0, 3, 0, 0, 0, 0, 0, 1][..], b"abc"].concat();
        for (value, expected) in [
            ("http://127.0.0.1:2379", "aaaaaaaaaaaaaaaaaaaaa"),
            ("https://h", "aaaaaaaaa"),
            ("/run/a", "aaaaaa"),
        ] {
            let sent = [PREFACE, &other, &authority(value.as_bytes(), false), &other].concat();
            let expected = [PREFACE, &other, &authority(expected.as_bytes(), false), &other].concat();
            for size in [1, 7, 1000] {
                assert_eq!(read_rewritten(&sent, size).await, expected, "in pieces of {size}");
            }
        }
    }

    #[tokio::test]
    async fn valid_authority_and_malformed_input_pass_through() {
        let valid =
            [PREFACE, &authority(b"127.0.0.1:2379", false), &authority(b"http://later", false)].concat();
        let broken = [PREFACE, &headers(&[0x41, 0xff, 0xff, 0xff, 0xff, 0xff])].concat();
        let cut = [PREFACE, authority(b"http://x", false).get(..14).unwrap()].concat();
        for bytes in
            [&valid[..], &broken, &cut, b"GET /health HTTP/1.1\r\n\r\n", b"PRI * HT", b"", b"\x16\x03\x01"]
        {
            for size in [1, 1000] {
                assert_eq!(read_rewritten(bytes, size).await, bytes);
            }
        }
    }

    #[tokio::test]
    async fn http2_is_detected_from_preface_without_consuming_it() {
        let preface = [PREFACE, &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
        for (bytes, http2) in
            [(&preface[..], true), (b"POST / HTTP/1.1\r\n\r\n", false), (b"PRI * HT", false)]
        {
            for size in [1, 1000] {
                let mut connection = AuthorityRewriter::new(
                    ChunkedReader { bytes: bytes.to_vec(), size },
                    ClientIdentity::default(),
                    Arc::default(),
                );
                assert_eq!(connection.speaks_http2().await.unwrap(), http2);
                let mut rest = Vec::new();
                connection.read_to_end(&mut rest).await.unwrap();
                assert_eq!(rest, bytes, "nothing is lost by looking");
            }
        }
    }

    #[tokio::test]
    async fn invalid_huffman_coded_authority_is_replaced_by_plain_placeholder() {
        for (invalid, bits) in INVALID_PREFIXES_HUFFMAN {
            // The bits after the prefix are irrelevant, so fill them with ones, like HPACK padding.
            let coded = (invalid << (64 - bits) | u64::MAX >> bits).to_be_bytes();
            let expected = [PREFACE, &authority(b"aaaaaaaa", false)].concat();
            assert_eq!(read_rewritten(&[PREFACE, &authority(&coded, true)].concat(), 1000).await, expected);
        }
        // `/a` in Huffman coding: 011000 00011, padded with ones.
        let short = [0b0110_0000, 0b0111_1111];
        let expected = [PREFACE, &authority(b"aa", false)].concat();
        assert_eq!(read_rewritten(&[PREFACE, &authority(&short, true)].concat(), 1).await, expected);
        // Valid authorities in Huffman coding: `127.0.0.1`, and `host` as 100111 00111 01000 01001.
        for valid in
            [&[0x08, 0x9d, 0x5c, 0x0b, 0x81, 0x70, 0xff][..], &[0b1001_1100, 0b1110_1000, 0b0100_1111]]
        {
            let sent = [PREFACE, &authority(valid, true)].concat();
            assert_eq!(read_rewritten(&sent, 1000).await, sent);
        }
    }
}
