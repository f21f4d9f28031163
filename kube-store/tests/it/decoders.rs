//! Property tests that feed arbitrary bytes to every decoder, through the fuzz targets' entry points.

use fastrand::Rng;
use kube_store::internal::decoders::{self, Decoder};
use proptest::prelude::*;

/// Generates bytes that often resemble protobuf fields, possibly with wrong lengths.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let field = (any::<u8>(), 0u8..20, prop::collection::vec(any::<u8>(), 0..16));
    let fields = prop::collection::vec(field, 0..12);
    let message = fields.prop_map(|fields| {
        fields.into_iter().flat_map(|(tag, length, body)| [vec![tag, length], body].concat()).collect()
    });
    prop_oneof![message, prop::collection::vec(any::<u8>(), 0..600)]
}

/// Generates store records of every kind with arbitrary bodies.
fn records() -> impl Strategy<Value = Vec<u8>> {
    let kind = prop::sample::select(vec![b'f', b'l', b'm', b'r', b'v', b'x']);
    let record = (kind, prop::collection::vec(0u8..3, 0..14), prop::collection::vec(0u8..3, 0..40));
    prop::collection::vec(record, 0..20).prop_map(|records| {
        let mut bytes = Vec::new();
        for (kind, key, value) in records {
            bytes.extend([key.len() as u8 + 1, kind]);
            bytes.extend(key);
            bytes.push(value.len() as u8);
            bytes.extend(value);
        }
        bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn request_decoder_does_not_panic_on_arbitrary_bytes(bytes in bytes()) {
        decoders::wire(&bytes);
    }

    #[test]
    fn log_record_decoder_does_not_panic_on_arbitrary_bytes(bytes in records(), noise in bytes()) {
        decoders::log_record(&bytes);
        decoders::log_record(&noise);
    }

    #[test]
    fn peer_decoders_do_not_panic_on_arbitrary_bytes(bytes in bytes(), rest in bytes()) {
        decoders::peer(&bytes);
        // Prefix a known frame or snapshot version, so that the decoder gets past the header.
        for version in [1u8, 2] {
            decoders::peer(&[&[version], &[0; 16][..], &bytes].concat());
            decoders::peer_snapshot(&[&[version, 0, 0, 0, 0], bytes.as_slice(), &rest].concat());
        }
        decoders::peer_snapshot(&rest);
    }

    #[test]
    fn token_decoder_does_not_panic_on_arbitrary_bytes(text in "[0-9a-f]{0,20}(\\.[0-9a-f]{0,20}){0,3}", noise in bytes()) {
        decoders::token(text.as_bytes());
        decoders::token(&noise);
    }

    #[test]
    fn snapshot_decoder_does_not_panic_on_arbitrary_bytes(bytes in bytes()) {
        decoders::snapshot(&bytes);
    }
}

/// The number of mutated variants of each valid input.
const MUTATIONS_PER_INPUT: usize = 400;

/// Applies one random mutation, as a network, a disk or an attacker might.
fn mutate(bytes: &mut Vec<u8>, rng: &mut Rng) {
    let at = rng.usize(..=bytes.len());
    let end = (at + rng.usize(1..9)).min(bytes.len());
    match rng.u8(..8) {
        0 => bytes.truncate(at),
        1 => {
            bytes.drain(at..end);
        }
        2 => {
            let part = bytes[at..end].to_vec();
            bytes.splice(at..at, part);
        }
        3 => bytes.insert(at, rng.u8(..)),
        // Extreme values for lengths and offsets.
        4 => bytes[at..end].fill(0xff),
        5 => bytes[at..end].fill(0),
        _ if at < bytes.len() && rng.bool() => bytes[at] ^= 1 << rng.u8(..8),
        _ if at < bytes.len() => bytes[at] = rng.u8(..),
        _ => {}
    }
}

/// A mutated valid input reaches much deeper into a decoder than random bytes do.
#[test]
fn decoders_do_not_panic_on_mutated_valid_input() {
    for Decoder { name, feed, valid } in Decoder::ALL {
        let mut accepted = 0;
        for (seed, valid) in valid().into_iter().enumerate() {
            assert!(feed(&valid), "{name} takes what is valid");
            let mut rng = Rng::with_seed(seed as u64);
            for _ in 0..MUTATIONS_PER_INPUT {
                let mut bytes = valid.clone();
                (0..rng.usize(1..4)).for_each(|_| mutate(&mut bytes, &mut rng));
                accepted += usize::from(feed(&bytes) && bytes != valid);
            }
        }
        // A mutated Raft snapshot is never accepted, because it is checksummed as a whole. A mutated auth
        // token rarely is: it is signed, but its numbers may gain leading zeros.
        match name {
            "peer_snapshot" => assert_eq!(accepted, 0, "{name} took what was damaged"),
            "token" => assert!(accepted < MUTATIONS_PER_INPUT / 20, "{name} took {accepted} changed inputs"),
            _ => assert!(accepted > 0, "{name} takes nothing but what is valid"),
        }
    }
}
