#![allow(dead_code, unreachable_pub, reason = "the included files have a client side too")]

#[rustfmt::skip]
#[path = "../../../../../cri-client/src/streaming/spdy/codec.rs"]
mod codec;
#[rustfmt::skip]
#[path = "../../../../../cri-client/src/streaming/spdy/dictionary.rs"]
mod dictionary;
#[rustfmt::skip]
#[path = "../../../../../cri-client/src/streaming/spdy/frame.rs"]
mod frame;
#[rustfmt::skip]
#[path = "../../../../../cri-client/src/streaming/spdy/session.rs"]
mod session;
#[rustfmt::skip]
#[path = "../../../../../cri-client/src/streaming/spdy/stream.rs"]
mod stream;

use std::io::Cursor;

use bytes::BytesMut;

use self::codec::{FrameDecoder, FrameEncoder};
use self::frame::Frame;
use self::session::Session;
use crate::Target;
use crate::chunked::block_on;

/// SPDY frames survive encoding and any chunking, and a session ends with its connection.
pub const SPDY: Target = Target { name: "spdy", check, seeds, max_memory: 16 << 20 };

fn check(input: &[u8]) -> bool {
    block_on(serve(input.to_vec())).expect("the session ends");

    let frames = decode(input, usize::MAX);
    assert_eq!(decode(input, 7), frames);
    let Some(frames) = frames else { return false };
    assert_eq!(decode(&encode(&frames), usize::MAX), Some(frames));
    true
}

/// Accepts all streams, and reads them only after the connection has ended.
async fn serve(input: Vec<u8>) {
    let mut session = Session::server(tokio::io::join(Cursor::new(input), tokio::io::sink()));
    let mut streams = Vec::new();
    while let Some(stream) = session.accept().await {
        streams.push(stream.split());
    }

    for (mut reader, _writer) in streams {
        while let Ok(Some(_)) = reader.next().await {}
    }
}

fn decode(input: &[u8], chunk_size: usize) -> Option<Vec<Frame>> {
    let mut decoder = FrameDecoder::new();
    let mut buffer = BytesMut::new();
    let mut frames = Vec::new();
    for chunk in input.chunks(chunk_size) {
        buffer.extend_from_slice(chunk);
        while let Some(frame) = decoder.decode(&mut buffer).ok()? {
            push_joined(&mut frames, frame);
        }
    }
    Some(frames)
}

/// Appends a frame, joining consecutive data of one stream.
fn push_joined(frames: &mut Vec<Frame>, frame: Frame) {
    match (frames.last_mut(), frame) {
        (_, Frame::Ignored) => {}
        (Some(Frame::Data { id, data, is_last }), Frame::Data { id: next, data: more, is_last: ends })
            if *id == next && !*is_last =>
        {
            *data = [&data[..], &more].concat().into();
            *is_last = ends;
        }
        (_, frame) => frames.push(frame),
    }
}

fn encode(frames: &[Frame]) -> Vec<u8> {
    let mut encoder = FrameEncoder::new();
    let mut bytes = BytesMut::new();
    for frame in frames.iter() {
        encoder.encode(frame, &mut bytes);
    }
    bytes.into()
}

fn seeds() -> Vec<Vec<u8>> {
    let open = |id, kind| Frame::SynStream { id, headers: [("streamtype", kind)].into(), is_last: false };
    let data = |id, is_last| Frame::Data { id, data: "hello".into(), is_last };
    vec![
        encode(&[open(1, "stdin"), open(3, "error"), data(1, false), Frame::Ping(1), data(1, true)]),
        encode(&[Frame::SynReply { id: 2, is_last: true }, open(1, "data"), Frame::Reset { id: 1, status: 5 }, Frame::GoAway]),
        // A SYN_STREAM with its headers in a stored block, where mutations reach the header parser.
        b"\x80\x03\0\x01\0\0\0\x1f\0\0\0\x01\0\0\0\0\0\0\x78\x01\0\x0e\0\xf1\xff\0\0\0\x01\0\0\0\x01k\0\0\0\x01v".to_vec(),
    ]
}
