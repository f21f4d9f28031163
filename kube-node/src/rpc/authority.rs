//! Strips the `:authority` pseudo-header from the requests on an HTTP/2 connection.
//!
//! Go's gRPC clients send the socket path as the authority, plain or escaped. That is invalid under RFC 3986,
//! so h2 resets the stream before any service sees it. HPACK is stateful, so header blocks are decoded here
//! and forwarded as literals. All other frames are forwarded unchanged.

use std::io::{self, ErrorKind};

use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFACE_LEN: usize = 24;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// HTTP/2's default limits, which the server does not raise: the frame size (which here also bounds a header
/// block) and the HPACK table size.
const MAX_FRAME_SIZE: usize = 16_384;
const MAX_HEADER_TABLE_SIZE: usize = 4096;

struct Http2Frame {
    kind: u8,
    flags: u8,
    stream: [u8; 4],
    payload: Vec<u8>,
}

/// Forwards a client's frames, without `:authority`, until the client closes the connection or violates the
/// protocol.
pub(super) async fn strip(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let (mut preface, mut decoder) = ([0; PREFACE_LEN], Decoder::new());
    decoder.set_max_allowed_table_size(MAX_HEADER_TABLE_SIZE);
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    loop {
        let mut frame = Http2Frame::read(&mut from).await?;
        if frame.kind == HEADERS {
            let block = header_block(&frame, &mut from).await?;
            frame.payload = without_authority(&mut decoder, &block)?;
            frame.flags = frame.flags & END_STREAM | END_HEADERS;
        }
        to.write_all(&frame.bytes()).await?;
    }
}

impl Http2Frame {
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; check_frame_size(u32::from_be_bytes([0, a, b, c]) as usize)?];
        from.read_exact(&mut payload).await?;
        Ok(Self { kind, flags, stream, payload })
    }

    fn bytes(&self) -> Vec<u8> {
        let [.., a, b, c] = self.payload.len().to_be_bytes();
        [&[a, b, c, self.kind, self.flags][..], &self.stream, &self.payload].concat()
    }
}

fn check_frame_size(length: usize) -> io::Result<usize> {
    if length <= MAX_FRAME_SIZE { Ok(length) } else { Err(ErrorKind::InvalidData.into()) }
}

/// Reads the whole header block that starts in a HEADERS frame, without its padding and priority fields.
async fn header_block(first: &Http2Frame, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let has = |flag| usize::from(first.flags & flag != 0);
    let padding = has(PADDED) * usize::from(first.payload.first().copied().unwrap_or_default());
    let part =
        first.payload.get(has(PADDED) + 5 * has(PRIORITY)..first.payload.len().saturating_sub(padding));
    let (mut block, mut flags) = (part.ok_or(ErrorKind::InvalidData)?.to_vec(), first.flags);
    while flags & END_HEADERS == 0 {
        let next = Http2Frame::read(from).await?;
        if (next.kind, next.stream) != (CONTINUATION, first.stream) {
            return Err(ErrorKind::InvalidData.into());
        }
        block.extend(next.payload);
        check_frame_size(block.len())?;
        flags = next.flags;
    }
    Ok(block)
}

fn without_authority(decoder: &mut Decoder<'_>, block: &[u8]) -> io::Result<Vec<u8>> {
    const LITERAL_WITHOUT_INDEXING: u8 = 0;
    let mut plain = Vec::new();
    let decoded = decoder.decode_with_cb(block, |name, value| {
        if *name != *b":authority" && plain.len() <= MAX_FRAME_SIZE {
            plain.push(LITERAL_WITHOUT_INDEXING);
            for text in [name, value] {
                plain.extend(encode_integer(text.len(), 7).iter().chain(&*text));
            }
        }
    });
    decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error.to_string()))?;
    check_frame_size(plain.len()).map(|_| plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn strip_removes_only_authority_header() {
        let headers: [(&[u8], &[u8]); 3] =
            [(b":path", b"/a/B"), (b":authority", b"/var/lib/kubelet/kubelet.sock"), (b"x-mine", b"1")];
        let mut encoder = loona_hpack::Encoder::new();
        // The second header block refers to HPACK dynamic table entries that the first block added.
        let (first, second) = (encoder.encode(headers), encoder.encode(headers));
        let frame = |kind, flags, payload: &[u8]| {
            Http2Frame { kind, flags, stream: [0, 0, 0, 1], payload: payload.into() }.bytes()
        };
        let sent = [
            vec![b'P'; PREFACE_LEN],
            frame(HEADERS, PADDED | PRIORITY, &[&[2, 0, 0, 0, 0, 9], &first[..4], &[0, 0]].concat()),
            frame(CONTINUATION, END_HEADERS, &first[4..]),
            frame(0, END_STREAM, b"data"),
            frame(HEADERS, END_HEADERS | END_STREAM, &second),
        ];
        let mut passed = Vec::new();
        let ended = strip(&sent.concat()[..], &mut passed).await.unwrap_err();
        let plain = b"\0\x05:path\x04/a/B\0\x06x-mine\x011";
        let last = frame(HEADERS, END_HEADERS | END_STREAM, plain);
        let expected = [sent[0].clone(), frame(HEADERS, END_HEADERS, plain), sent[3].clone(), last];
        assert_eq!((ended.kind(), passed), (ErrorKind::UnexpectedEof, expected.concat()));
    }
}
