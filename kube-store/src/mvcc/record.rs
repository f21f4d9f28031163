//! The persistent changes of the MVCC state, and their encoding as storage engine entries.
//!
//! | key | value |
//! |---|---|
//! | `f` | format version, currently 2 |
//! | `l` lease ID | TTL in milliseconds, optionally followed by the checkpointed remaining TTL |
//! | `m` | compaction revision |
//! | `s` name | a metadata record |
//! | `v` revision, sub-revision (4 bytes) | version, create revision, lease, key length (4 bytes), key, value |
//!
//! Every value ends with a CRC-32 of the key and value, independent of the engine's own checksums. Integers
//! are big-endian and 8 bytes unless noted. Version 0 marks a tombstone. The key order matters: a full scan
//! yields leases before their keys, and revisions in ascending order.

use std::time::Duration;

use bytes::{Buf, Bytes};

use crate::engine::Batch;
use crate::{Error, KeyValue, Result, Revision};

const FORMAT_VERSION: i64 = 2;

/// Values shorter than this are copied on load, because sharing the buffer would retain too much overhead
/// from the rest of the entry.
const COPY_THRESHOLD: usize = 512;

/// A change to the MVCC state that must be persisted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MvccChange {
    /// The marker for this crate's storage format.
    Format,
    /// A new version of a key: a put, or a tombstone with version 0.
    Write {
        /// The sub-revision: the event's index within its transaction.
        sub: u32,
        /// The key, value and metadata of the version.
        kv: KeyValue,
    },
    /// The removal of a compacted version.
    Drop {
        /// The revision of the removed version.
        revision: Revision,
        /// The sub-revision of the removed version.
        sub: u32,
    },
    /// A new compaction revision.
    Compact {
        /// The oldest readable revision.
        revision: Revision,
    },
    /// A granted or checkpointed lease.
    Grant {
        /// The lease ID.
        id: i64,
        /// The granted TTL.
        ttl: Duration,
        /// The remaining TTL at the last checkpoint, if any. The lease gets this TTL after a restart.
        left: Option<Duration>,
    },
    /// A revoked or expired lease.
    Revoke {
        /// The lease ID.
        id: i64,
    },
    /// A write or delete of a metadata record.
    Record {
        /// The record's name.
        key: Bytes,
        /// The record's value, or `None` to delete it.
        value: Option<Bytes>,
    },
}

impl MvccChange {
    /// Encodes the change into an engine batch.
    pub(crate) fn encode(&self, batch: &mut Batch) {
        let number = |n: i64| move |buffer: &mut Vec<u8>| buffer.extend_from_slice(&n.to_be_bytes());
        match self {
            Self::Format => put_with_checksum(batch, b"f", number(FORMAT_VERSION)),
            Self::Write { sub, kv } => encode_version(kv, *sub, batch),
            Self::Drop { revision, sub } => batch.delete(&version_key(*revision, *sub)),
            Self::Compact { revision } => put_with_checksum(batch, b"m", number(*revision)),
            Self::Grant { id, ttl, left } => put_with_checksum(batch, &lease_key(*id), |buffer| {
                for time in [Some(ttl), left.as_ref()].into_iter().flatten() {
                    number(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))(buffer);
                }
            }),
            Self::Revoke { id } => batch.delete(&lease_key(*id)),
            Self::Record { key, value } => {
                let key = [b"s", key.as_ref()].concat();
                match value {
                    Some(value) => put_with_checksum(batch, &key, |buffer| buffer.extend_from_slice(value)),
                    None => batch.delete(&key),
                }
            }
        }
    }

    /// Decodes an engine entry after verifying its checksum.
    pub(crate) fn decode(key: &[u8], value: Bytes) -> Result<Self> {
        match value.split_last_chunk() {
            Some((body, sum)) if checksum(key, body) == *sum => Self::decode_verified(key, value),
            _ => Err(Error::corrupt(format!("checksum mismatch in entry {}", key.escape_ascii()))),
        }
    }

    /// Decodes an engine entry that the engine has already verified. The result shares memory with `value`.
    pub(crate) fn decode_verified(key: &[u8], mut value: Bytes) -> Result<Self> {
        let change = value.len().checked_sub(size_of::<u32>()).and_then(|length| {
            value.truncate(length);
            decode(key, value)
        });
        change.ok_or_else(|| match key.first() {
            Some(b'r') => {
                Error::ForeignData { owner: "a member of a Raft group: start it as that member".into() }
            }
            _ => Error::corrupt(format!("malformed entry {}", key.escape_ascii())),
        })?
    }
}

/// Encodes a key's version with sub-revision `sub` into a batch.
pub(crate) fn encode_version(kv: &KeyValue, sub: u32, batch: &mut Batch) {
    put_with_checksum(batch, &version_key(kv.mod_revision, sub), |buffer| encode_kv(kv, buffer));
}

/// Adds a put whose value is followed by its checksum.
fn put_with_checksum(batch: &mut Batch, key: &[u8], write: impl FnOnce(&mut Vec<u8>)) {
    batch.put(key, |buffer| {
        let start = buffer.len();
        write(buffer);
        let sum = checksum(key, buffer.get(start..).unwrap_or_default());
        buffer.extend_from_slice(&sum);
    });
}

pub(crate) fn checksum(key: &[u8], value: &[u8]) -> [u8; 4] {
    let mut sum = crc32fast::Hasher::new();
    sum.update(key);
    sum.update(value);
    sum.finalize().to_be_bytes()
}

fn decode(key: &[u8], body: Bytes) -> Option<Result<MvccChange>> {
    let (kind, mut key) = key.split_first()?;
    let mut value = body.as_ref();
    Some(Ok(match kind {
        b'f' => match take_i64(&mut value)? {
            FORMAT_VERSION => MvccChange::Format,
            other => {
                let message =
                    format!("unknown format {other}: run the release that wrote it, or restore a snapshot");
                return Some(Err(Error::corrupt(message)));
            }
        },
        b'l' => {
            let mut time = || Some(Duration::from_millis(take_i64(&mut value)?.try_into().ok()?));
            MvccChange::Grant { id: take_i64(&mut key)?, ttl: time()?, left: time() }
        }
        b'm' => MvccChange::Compact { revision: take_i64(&mut value)? },
        b's' => MvccChange::Record { key: Bytes::copy_from_slice(key), value: Some(body) },
        b'v' => {
            let mod_revision = take_i64(&mut key)?;
            let sub = take_u32(&mut key)?;
            MvccChange::Write { sub, kv: decode_kv(mod_revision, body)? }
        }
        _ => return None,
    }))
}

fn version_key(revision: Revision, sub: u32) -> [u8; 13] {
    let mut key = [b'v'; 13];
    let [_, rest @ ..] = &mut key;
    let (high, low) = rest.split_at_mut(8);
    high.copy_from_slice(&revision.to_be_bytes());
    low.copy_from_slice(&sub.to_be_bytes());
    key
}

fn lease_key(id: i64) -> [u8; 9] {
    let mut key = [b'l'; 9];
    let [_, rest @ ..] = &mut key;
    rest.copy_from_slice(&id.to_be_bytes());
    key
}

fn encode_kv(kv: &KeyValue, buffer: &mut Vec<u8>) {
    buffer.reserve(32 + kv.bytes());
    for number in [kv.version, kv.create_revision, kv.lease] {
        buffer.extend_from_slice(&number.to_be_bytes());
    }
    // The request size limit keeps a key's length within `u32`.
    buffer.extend_from_slice(&u32::try_from(kv.key.len()).unwrap_or(u32::MAX).to_be_bytes());
    buffer.extend_from_slice(&kv.key);
    buffer.extend_from_slice(&kv.value);
}

fn decode_kv(mod_revision: Revision, mut body: Bytes) -> Option<KeyValue> {
    let mut record = body.as_ref();
    let version = take_i64(&mut record)?;
    let create_revision = take_i64(&mut record)?;
    let lease = take_i64(&mut record)?;
    let length = usize::try_from(take_u32(&mut record)?).ok()?;
    if length == 0 || length > record.len() {
        return None;
    }
    // Copy the key, because it outlives this version and must not keep the value's buffer alive.
    let key = Bytes::copy_from_slice(record.get(..length)?);
    body.advance(body.len() - record.len() + length);
    let value = if body.len() < COPY_THRESHOLD { Bytes::copy_from_slice(&body) } else { body };
    Some(KeyValue { key, value, create_revision, mod_revision, version, lease })
}

fn take_i64(bytes: &mut &[u8]) -> Option<i64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(i64::from_be_bytes(*number))
}

fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_be_bytes(*number))
}
