use super::*;
use crate::streaming::spdy::frame::CANCEL;

fn from_hex(hex: &str) -> BytesMut {
    hex::decode(String::from_iter(hex.split_whitespace())).unwrap().as_slice().into()
}

fn decode_all(decoder: &mut FrameDecoder, input: &mut BytesMut) -> Result<Vec<Frame>, ProtocolError> {
    let mut frames = Vec::new();
    while let Some(frame) = decoder.decode(input)? {
        frames.push(frame);
    }
    Ok(frames)
}

fn data(id: u32, data: &'static [u8], is_last: bool) -> Frame {
    Frame::Data { id, data: Bytes::from_static(data), is_last }
}

#[test]
fn spdy_dictionary_matches_spec_checksum() {
    let adler = Compress::new(Compression::fast(), true).set_dictionary(&dictionary()).unwrap();
    assert_eq!((dictionary().len(), adler), (1423, 0xe3c6_a7c2));
}

#[test]
fn spdy_frames_without_headers_match_wire_format() {
    let cases = [
        (data(1, b"hi", false), "00000001 00000002 6869"),
        (data(5, b"", true), "00000005 01000000"),
        (Frame::Reset { id: 3, status: CANCEL }, "80030003 00000008 00000003 00000005"),
        (Frame::Ping(7), "80030006 00000004 00000007"),
        (Frame::GoAway, "80030007 00000008 00000000 00000000"),
    ];
    for (frame, hex) in cases {
        let mut encoded = BytesMut::new();
        FrameEncoder::new().encode(&frame, &mut encoded);
        assert_eq!(encoded, from_hex(hex), "{frame:?}");
        assert_eq!(decode_all(&mut FrameDecoder::new(), &mut encoded), Ok(vec![frame]));
    }
}

/// Two `SYN_STREAM` frames compressed by zlib. The second depends on the compression state of the first.
const SYN_STREAMS_HEX: &str = "800300010000003d0000000100000000000078f9e3c6a7c202253a703a2b294a4dcc851625aca9a0808614cb45\
    e01c6061606100a4398b20d198094ade8c0600000000ffff\
    800300010000001800000003000000000000c2aa19540e2512d60b000000ffff";

#[test]
fn spdy_header_compression_interoperates_with_zlib() {
    let open = |id, kind| {
        let headers = [("streamtype", kind), ("port", "8080"), ("requestid", "0")].into();
        Frame::SynStream { id, headers, is_last: false }
    };
    let frames = vec![open(1, "error"), open(3, "data"), Frame::SynReply { id: 1, is_last: true }];
    let read = decode_all(&mut FrameDecoder::new(), &mut from_hex(SYN_STREAMS_HEX));
    assert_eq!(read.as_deref(), Ok(&frames[..2]));
    let mut encoder = FrameEncoder::new();
    let mut encoded = BytesMut::new();
    for frame in frames.iter() {
        encoder.encode(frame, &mut encoded);
    }
    assert_eq!(decode_all(&mut FrameDecoder::new(), &mut encoded), Ok(frames));
}

#[test]
fn spdy_decoder_handles_input_split_at_any_offset() {
    let whole =
        [from_hex(SYN_STREAMS_HEX), from_hex("00000001 01000003 616263 80030006 00000004 00000007")].concat();
    for cut in 0..whole.len() {
        let mut decoder = FrameDecoder::new();
        let mut input = BytesMut::from(&whole[..cut]);
        let mut frames = decode_all(&mut decoder, &mut input).unwrap();
        input.extend_from_slice(&whole[cut..]);
        frames.extend(decode_all(&mut decoder, &mut input).unwrap());
        let mut text = Vec::new();
        let mut ends = 0;
        for frame in &frames {
            if let Frame::Data { data, is_last, .. } = frame {
                text.extend_from_slice(data);
                ends += usize::from(*is_last);
            }
        }
        assert_eq!((text.as_slice(), ends, frames.last()), (&b"abc"[..], 1, Some(&Frame::Ping(7))), "{cut}");
    }
}

#[test]
fn spdy_decoder_ignores_unused_control_frames() {
    // `SETTINGS`, `WINDOW_UPDATE` and an unknown frame type.
    let unused = "80030004 00000004 00000000 80030009 00000008 00000001 00000001 800300ff 00000000";
    assert_eq!(decode_all(&mut FrameDecoder::new(), &mut from_hex(unused)), Ok(vec![Frame::Ignored; 3]));
}

#[test]
fn spdy_decoder_rejects_malformed_and_oversized_frames() {
    let mut long = BytesMut::new();
    let value = "x".repeat(MAX_CONTROL_BYTES);
    FrameEncoder::new().encode(
        &Frame::SynStream { id: 1, headers: [("a", value.as_str())].into(), is_last: false },
        &mut long,
    );
    assert!(long.len() < 500, "it gets past the limit of packed bytes");
    let cases = [
        (from_hex("80020006 00000004 00000007"), "unsupported SPDY version, expected 3"),
        (from_hex("80030001 00004001"), "control frame exceeds 16 KiB"),
        (from_hex("80030006 00000002 0000"), "control frame is too short"),
        (from_hex("80030001 00000005 00000001 00"), "control frame is too short"),
        (from_hex("80030001 0000000e 00000001 00000000 0000 ffffffff"), "failed to decompress headers"),
        (from_hex("80030002 00000004 00000001"), "failed to decompress headers"),
        (long, "headers exceed 16 KiB"),
    ];
    for (mut input, expected) in cases {
        let shown = format!("{input:?}");
        let error = decode_all(&mut FrameDecoder::new(), &mut input).expect_err(&shown);
        assert_eq!(error.to_string(), expected, "{shown}");
    }
}
