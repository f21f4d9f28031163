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

use bytes::{Buf, BufMut, Bytes};

use crate::engine::Batch;
use crate::{Error, KeyValue, Result, Revision};

const FORMAT_VERSION: i64 = 2;

/// The first byte of a key, which tells the kinds of entries apart.
mod tag {
    pub(super) const FORMAT: u8 = b'f';
    pub(super) const LEASE: u8 = b'l';
    pub(super) const COMPACTION: u8 = b'm';
    /// The entries of a Raft member, which are not part of the MVCC state.
    pub(super) const RAFT: u8 = b'r';
    pub(super) const METADATA: u8 = b's';
    pub(super) const VERSION: u8 = b'v';
}

/// The bytes of a version's entry beside its key and value: three numbers, the key length and the checksum.
const VERSION_FIELDS_LEN: usize = 3 * size_of::<i64>() + 2 * size_of::<u32>();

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
        match self {
            Self::Format => put_with_checksum(batch, &[tag::FORMAT], |buffer| buffer.put_i64(FORMAT_VERSION)),
            Self::Write { sub, kv } => encode_version(kv, *sub, batch),
            Self::Drop { revision, sub } => batch.delete(&version_key(*revision, *sub)),
            Self::Compact { revision } => {
                put_with_checksum(batch, &[tag::COMPACTION], |buffer| buffer.put_i64(*revision))
            }
            Self::Grant { id, ttl, left } => put_with_checksum(batch, &lease_key(*id), |buffer| {
                put_millis(buffer, *ttl);
                if let Some(left) = left {
                    put_millis(buffer, *left);
                }
            }),
            Self::Revoke { id } => batch.delete(&lease_key(*id)),
            Self::Record { key, value } => {
                let key = [&[tag::METADATA][..], &key[..]].concat();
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
        let Some(length) = value.len().checked_sub(size_of::<u32>()) else { return Err(malformed(key)) };
        value.truncate(length);

        if key.starts_with(&[tag::FORMAT]) {
            return match take_i64(&mut value.as_ref()) {
                Some(FORMAT_VERSION) => Ok(Self::Format),
                Some(other) => Err(Error::corrupt(format!(
                    "unknown format {other}: run the release that wrote it, or restore a snapshot"
                ))),
                None => Err(malformed(key)),
            };
        }
        decode_body(key, value).ok_or_else(|| malformed(key))
    }
}

/// Returns the error for an entry that is not one of the MVCC state's.
fn malformed(key: &[u8]) -> Error {
    if key.starts_with(&[tag::RAFT]) {
        return Error::ForeignData { owner: "a member of a Raft group: start it as that member".into() };
    }
    Error::corrupt(format!("malformed entry {}", key.escape_ascii()))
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

/// Decodes an entry other than the format marker, from a value without its checksum.
fn decode_body(key: &[u8], body: Bytes) -> Option<MvccChange> {
    let (kind, mut key) = key.split_first()?;
    let mut value = body.as_ref();
    match *kind {
        tag::LEASE => {
            let id = take_i64(&mut key)?;
            let ttl = take_millis(&mut value)?;
            Some(MvccChange::Grant { id, ttl, left: take_millis(&mut value) })
        }
        tag::COMPACTION => Some(MvccChange::Compact { revision: take_i64(&mut value)? }),
        tag::METADATA => Some(MvccChange::Record { key: Bytes::copy_from_slice(key), value: Some(body) }),
        tag::VERSION => {
            let mod_revision = take_i64(&mut key)?;
            let sub = take_u32(&mut key)?;
            Some(MvccChange::Write { sub, kv: decode_kv(mod_revision, body)? })
        }
        _ => None,
    }
}

fn version_key(revision: Revision, sub: u32) -> [u8; 13] {
    let mut key = [tag::VERSION; 13];
    key[1..9].copy_from_slice(&revision.to_be_bytes());
    key[9..].copy_from_slice(&sub.to_be_bytes());
    key
}

fn lease_key(id: i64) -> [u8; 9] {
    let mut key = [tag::LEASE; 9];
    key[1..].copy_from_slice(&id.to_be_bytes());
    key
}

fn put_millis(buffer: &mut Vec<u8>, duration: Duration) {
    buffer.put_i64(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX));
}

fn take_millis(bytes: &mut &[u8]) -> Option<Duration> {
    u64::try_from(take_i64(bytes)?).ok().map(Duration::from_millis)
}

fn encode_kv(kv: &KeyValue, buffer: &mut Vec<u8>) {
    buffer.reserve(VERSION_FIELDS_LEN + kv.bytes());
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
    bytes.try_get_i64().ok()
}

fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    bytes.try_get_u32().ok()
}
