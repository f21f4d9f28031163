use loona_hpack::Encoder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::frames::*;
use super::*;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    Frame { kind, flags, stream: [0, 0, 0, 1], payload }.encode()
}

/// Returns a connection with two requests. The second refers to table entries that the first has added.
fn requests(authority: &str) -> Vec<u8> {
    let headers: [(&[u8], &[u8]); 3] =
        [(b":path", b"/a/B"), (b":authority", authority.as_bytes()), (b"x-mine", b"1")];
    let mut encoder = Encoder::new();
    let first = encoder.encode(headers);
    [
        PREFACE,
        &frame(HEADERS, PADDED | PRIORITY, &[&[2, 0, 0, 0, 0, 9], &first[..4], &[0, 0]].concat()),
        &frame(CONTINUATION, END_HEADERS, &first[4..]),
        &frame(0, END_STREAM, b"data"),
        &frame(HEADERS, END_HEADERS | END_STREAM, &encoder.encode(headers)),
    ]
    .concat()
}

async fn check(sent: &[u8], expected: &[u8]) {
    for chunk_size in [1, 7, 1000] {
        let (mut client, server) = tokio::io::duplex(chunk_size);
        let mut server = AuthorityRewriter::new(server);
        let mut received = Vec::new();
        tokio::join!(async move { client.write_all(sent).await.unwrap() }, async {
            assert_eq!(server.speaks_http2().await.unwrap(), sent.starts_with(PREFACE));
            server.read_to_end(&mut received).await.unwrap();
        });
        assert_eq!(received, expected, "in chunks of {chunk_size}");
    }
}

#[tokio::test]
async fn invalid_authority_is_removed_from_every_request() {
    let literals = b"\0\x05:path\x04/a/B\0\x06x-mine\x011";
    let expected = [
        PREFACE,
        &frame(HEADERS, END_HEADERS, literals),
        &frame(0, END_STREAM, b"data"),
        &frame(HEADERS, END_HEADERS | END_STREAM, literals),
    ];
    for authority in ["http://127.0.0.1:2379", "/run/a.sock", "%2Frun%2Fa.sock", "run/a.sock", ""] {
        check(&requests(authority), &expected.concat()).await;
    }
}

#[tokio::test]
async fn huffman_coded_authority_is_removed() {
    // `/a` is 011000 00011, padded with ones.
    let sent = frame(HEADERS, END_HEADERS, &[0x41, 0x82, 0b0110_0000, 0b0111_1111]);
    check(&[PREFACE, &sent].concat(), &[PREFACE, &frame(HEADERS, END_HEADERS, b"")].concat()).await;
}

#[tokio::test]
async fn valid_authority_and_malformed_input_pass_through() {
    let malformed = [PREFACE, &frame(HEADERS, END_HEADERS, &[0x41, 0xff, 0xff, 0xff, 0xff, 0xff])].concat();
    let truncated = &requests("/a")[..40];
    for bytes in [truncated, &requests("[::1]:2379"), &malformed, b"GET / HTTP/1.1\r\n\r\n", b"PRI * HT", b""]
    {
        check(bytes, bytes).await;
    }
}

#[tokio::test]
async fn authority_rewriter_rejects_oversized_header_blocks() {
    let endless = [frame(HEADERS, 0, b""), frame(CONTINUATION, 0, b"").repeat(100)].concat();
    let expanding = frame(HEADERS, END_HEADERS, &[0x83; 2000]);
    for block in [endless, expanding] {
        let sent = [requests("/a"), block].concat();
        let read = AuthorityRewriter::new(&sent[..]).read_to_end(&mut Vec::new()).await;
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
