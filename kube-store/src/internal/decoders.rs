//! Entry points for fuzzers and property tests into the decoders of untrusted input. None may panic or allocate much
//! more memory than the size of its input.
//!
//! Requires the `testing` feature.
//!
//! [`Decoder::ALL`] lists them with valid inputs as a seed corpus. A test fuzzes them briefly; for longer runs,
//! the repository's `examples/dev/fuzz/run.sh` has a target for each.

use tokio::time::Instant;

use crate::engine::{Batch, Engine, MemoryEngine};
use crate::mvcc::{self, MvccState};
#[cfg(all(feature = "server", feature = "raft"))]
use crate::{DeleteRequest, PutRequest, TxnRequest};

/// A decoder and its seed corpus.
///
/// Requires the `raft` and `server` features.
#[derive(Debug, Clone, Copy)]
#[cfg(all(feature = "server", feature = "raft"))]
pub struct Decoder {
    /// The name of the decoder and of its fuzz target.
    pub name: &'static str,
    /// Runs the decoder and returns whether the input was valid.
    pub feed: fn(&[u8]) -> bool,
    /// Returns valid inputs.
    pub valid: fn() -> Vec<Vec<u8>>,
}

#[cfg(all(feature = "server", feature = "raft"))]
impl Decoder {
    /// All decoders.
    pub const ALL: [Self; 6] = [
        Self { name: "wire", feed: wire, valid: crate::etcd::server::valid_requests },
        Self { name: "log_record", feed: log_record, valid: valid_log },
        Self { name: "snapshot", feed: snapshot, valid: || vec![crate::etcd::server::valid_snapshot()] },
        Self { name: "peer", feed: peer, valid: crate::raft::valid_frames },
        Self {
            name: "peer_snapshot",
            feed: peer_snapshot,
            valid: || vec![crate::raft::valid_snapshot(&sample_state())],
        },
        Self { name: "token", feed: token, valid: || vec![crate::etcd::server::valid_token()] },
    ];
}

/// Splits off a field with a one-byte length prefix.
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first()?;
    let (field, rest) = rest.split_at_checked(usize::from(*length))?;
    *bytes = rest;
    Some(field)
}

/// Adds a record with a correct checksum, so that random input gets as far as the record's decoder.
fn put_record(batch: &mut Batch, key: &[u8], value: &[u8]) {
    batch.put(key, |buffer| {
        buffer.extend_from_slice(value);
        buffer.extend_from_slice(&mvcc::checksum(key, value));
    });
}

/// Opens a store on records parsed from `bytes`: alternating keys and values, each with a one-byte length prefix.
pub fn log_record(mut bytes: &[u8]) -> bool {
    const FORMAT_KEY: &[u8] = b"f";
    const FORMAT_VERSION: i64 = 2;

    let mut batch = Batch::default();
    put_record(&mut batch, FORMAT_KEY, &FORMAT_VERSION.to_be_bytes());
    while let Some(key) = take_field(&mut bytes)
        && let Some(value) = take_field(&mut bytes)
    {
        put_record(&mut batch, key, value);
    }

    // Most inputs give invalid records, so loading usually fails.
    let mut engine = MemoryEngine::default();
    engine.commit(&batch).is_ok() && MvccState::load(&engine, Instant::now()).is_ok()
}

/// Decodes `bytes` as each etcd API request type and converts it to a store request.
///
/// Requires the `server` feature.
#[cfg(feature = "server")]
pub fn wire(bytes: &[u8]) -> bool {
    crate::etcd::server::decode_requests(bytes)
}

/// Restores `bytes` as an etcd snapshot, and opens a store on the result.
///
/// Requires the `server` feature.
#[cfg(feature = "server")]
pub fn snapshot(bytes: &[u8]) -> bool {
    let mut engine = MemoryEngine::default();
    crate::etcd::server::import_database(std::io::Cursor::new(bytes), bytes.len() as u64, &mut engine).is_ok()
        && MvccState::load(&engine, Instant::now()).is_ok()
}

/// Decodes `bytes` as a peer message and as a Raft log entry.
///
/// Requires the `raft` feature.
#[cfg(feature = "raft")]
pub fn peer(bytes: &[u8]) -> bool {
    crate::raft::decode_peer(bytes)
}

/// Decodes `bytes` as a Raft snapshot, in chunks of any size.
///
/// Requires the `raft` feature.
#[cfg(feature = "raft")]
pub fn peer_snapshot(bytes: &[u8]) -> bool {
    crate::raft::decode_snapshot(bytes)
}

/// Decodes `bytes` as an auth token.
///
/// Requires the `server` feature.
#[cfg(feature = "server")]
pub fn token(bytes: &[u8]) -> bool {
    crate::etcd::server::decode_token(bytes)
}

/// Returns a sample state with a lease, puts, an overwrite and a delete.
#[cfg(all(feature = "server", feature = "raft"))]
fn sample_state() -> MvccState {
    const LEASE_ID: i64 = 7;
    let mut state = MvccState::new(true);

    // Ignore errors while building the sample state: none are expected, and a failure would only make the
    // sample smaller.
    let _ = state.grant(LEASE_ID, std::time::Duration::from_secs(60), Instant::now());
    let _ = state.apply(TxnRequest::of([
        PutRequest::new("a", "one").with_lease(LEASE_ID).into(),
        PutRequest::new("b", "one").into(),
        PutRequest::new("c", "one").into(),
    ]));
    let _ = state.apply(TxnRequest::of([PutRequest::new("a", "two").into(), DeleteRequest::key("b").into()]));
    state.publish(i64::MAX);
    state
}

/// Returns the records of the sample state, in the input format of [`log_record`].
#[cfg(all(feature = "server", feature = "raft"))]
fn valid_log() -> Vec<Vec<u8>> {
    let mut batch = Batch::default();
    sample_state().encode_changes(&mut batch);
    let mut bytes = Vec::new();
    for (key, value) in batch.iter() {
        let Some((value, _sum)) = value.and_then(|value| value.split_last_chunk::<4>()) else { continue };
        for part in [key, value] {
            bytes.push(u8::try_from(part.len()).unwrap_or(u8::MAX));
            bytes.extend_from_slice(part);
        }
    }
    vec![bytes]
}
