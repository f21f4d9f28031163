//! Takes `:authority` out of the requests on a connection.
//!
//! Go's gRPC clients send the socket's path there, plain or escaped. That is no authority by RFC 3986, and h2 resets such a stream before any service
//! sees it. HPACK has state, so the header blocks are decoded here and passed on as literals; all other frames pass as they are.

use std::io::{self, ErrorKind};

use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFACE: usize = 24;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// HTTP/2's default limits, which the server does not raise: of a frame, and so here of a header block, and of HPACK's table.
const LARGEST_FRAME: usize = 16_384;
const LARGEST_TABLE: usize = 4096;

struct Frame {
    kind: u8,
    flags: u8,
    stream: [u8; 4],
    payload: Vec<u8>,
}

/// Copies what a client sends until it ends or breaks the protocol.
pub(super) async fn strip(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let (mut preface, mut decoder) = ([0; PREFACE], Decoder::new());
    decoder.set_max_allowed_table_size(LARGEST_TABLE);
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    loop {
        let mut frame = Frame::read(&mut from).await?;
        if frame.kind == HEADERS {
            let block = header_block(&frame, &mut from).await?;
            frame.payload = without_authority(&mut decoder, &block)?;
            frame.flags = frame.flags & END_STREAM | END_HEADERS;
        }
        to.write_all(&frame.bytes()).await?;
    }
}

impl Frame {
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; bounded(u32::from_be_bytes([0, a, b, c]) as usize)?];
        from.read_exact(&mut payload).await?;
        Ok(Self { kind, flags, stream, payload })
    }

    fn bytes(&self) -> Vec<u8> {
        let [.., a, b, c] = self.payload.len().to_be_bytes();
        [&[a, b, c, self.kind, self.flags][..], &self.stream, &self.payload].concat()
    }
}

fn bounded(length: usize) -> io::Result<usize> {
    if length <= LARGEST_FRAME { Ok(length) } else { Err(ErrorKind::InvalidData.into()) }
}

/// The block that a HEADERS frame begins, without padding and priority.
async fn header_block(first: &Frame, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let has = |flag| usize::from(first.flags & flag != 0);
    let padding = has(PADDED) * usize::from(first.payload.first().copied().unwrap_or_default());
    let part =
        first.payload.get(has(PADDED) + 5 * has(PRIORITY)..first.payload.len().saturating_sub(padding));
    let (mut block, mut flags) = (part.ok_or(ErrorKind::InvalidData)?.to_vec(), first.flags);
    while flags & END_HEADERS == 0 {
        let next = Frame::read(from).await?;
        if (next.kind, next.stream) != (CONTINUATION, first.stream) {
            return Err(ErrorKind::InvalidData.into());
        }
        block.extend(next.payload);
        bounded(block.len())?;
        flags = next.flags;
    }
    Ok(block)
}

fn without_authority(decoder: &mut Decoder<'_>, block: &[u8]) -> io::Result<Vec<u8>> {
    const LITERAL_WITHOUT_INDEXING: u8 = 0;
    let mut plain = Vec::new();
    let decoded = decoder.decode_with_cb(block, |name, value| {
        if *name != *b":authority" && plain.len() <= LARGEST_FRAME {
            plain.push(LITERAL_WITHOUT_INDEXING);
            for text in [name, value] {
                plain.extend(encode_integer(text.len(), 7).iter().chain(&*text));
            }
        }
    });
    decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error.to_string()))?;
    bounded(plain.len()).map(|_| plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_lose_their_authority_and_nothing_else() {
        let headers: [(&[u8], &[u8]); 3] =
            [(b":path", b"/a/B"), (b":authority", b"/var/lib/kubelet/kubelet.sock"), (b"x-mine", b"1")];
        let mut encoder = loona_hpack::Encoder::new();
        // The second block refers to the table that the first has filled.
        let (first, second) = (encoder.encode(headers), encoder.encode(headers));
        let frame = |kind, flags, payload: &[u8]| {
            Frame { kind, flags, stream: [0, 0, 0, 1], payload: payload.into() }.bytes()
        };
        let sent = [
            vec![b'P'; PREFACE],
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
