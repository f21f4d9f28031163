//! A simulated disk that loses or tears unsynced writes on a crash, with optional injected durability bugs.
//!
//! A batch is written as one log record: each key and value with a length prefix, and then a CRC-32.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use fastrand::Rng;
use parking_lot::Mutex;

use super::Mutation;
use super::rule::{Invariant, InvariantResult};
use crate::engine::{Batch, Engine, ScanCallback};

type DiskContents = BTreeMap<Vec<u8>, Vec<u8>>;
/// A key and its new value, or `None` for a delete.
type DiskWrite = (Vec<u8>, Option<Vec<u8>>);

/// The number of batches that a faulty disk acknowledges before they are durable.
const MAX_DELAYED_BATCHES: usize = 8;
/// The length prefix that stands for the missing value of a delete.
const DELETE_LENGTH: u32 = u32::MAX;

// The engine keys that the simulation recognizes. `raft::record` and `mvcc::record` define them.
pub(super) const RAFT_PREFIX: &[u8] = b"r";
pub(super) const HARD_STATE_KEY: &[u8] = b"rh";
pub(super) const IDENTITY_KEY: &[u8] = b"ri";
pub(super) const TRUNCATED_POSITION_KEY: &[u8] = b"rt";
const APPLIED_KEY: &[u8] = b"ra";
const INSTALL_MARKER_KEY: &[u8] = b"rs";
const COMPACTION_KEY: &[u8] = b"m";
const VERSION_PREFIX: &[u8] = b"v";

/// A simulated storage engine with a write-ahead log. A batch takes effect once its log record is complete.
#[derive(Debug, Clone, Default)]
pub(super) struct SimDisk {
    durable: Arc<Mutex<DiskContents>>,
    /// The log record of the batch being written.
    writing: Option<Vec<u8>>,
    /// The injected bug, if any.
    fault: Option<Mutation>,
    /// Writes that were acknowledged but are not durable yet.
    delayed: VecDeque<Vec<DiskWrite>>,
}

impl SimDisk {
    /// Injects a bug, or clears it.
    pub(super) fn inject_fault(&mut self, fault: Option<Mutation>) {
        self.fault = fault;
    }

    /// Starts writing a batch. Fails if it has conflicting entries for a key, since engines may apply them in
    /// any order.
    pub(super) fn begin(&mut self, batch: &Batch) -> InvariantResult {
        let mut seen = BTreeMap::new();
        for (key, value) in batch.iter() {
            let earlier = seen.insert(key, value);
            if earlier.is_some_and(|earlier| earlier != value) {
                return Invariant::Batch.broken(format!("a batch holds {} twice", key.escape_ascii()));
            }
        }

        self.writing = Some(encode_record(batch));
        Ok(())
    }

    /// Completes the pending write. A faulty disk may delay part of it.
    pub(super) fn sync(&mut self) {
        let Some(record) = self.writing.take() else { return };
        let Some(mut writes) = decode_record(&record) else { return };
        self.apply_snapshot_fault(&mut writes);

        let (delayed, immediate): (Vec<_>, Vec<_>) =
            writes.into_iter().partition(|(key, _)| self.is_delayed(key));
        self.persist(immediate);
        self.delayed.push_back(delayed);

        let max_delayed = if self.fault.is_some() { MAX_DELAYED_BATCHES } else { 0 };
        while self.delayed.len() > max_delayed {
            let due = self.delayed.pop_front().unwrap_or_default();
            self.persist(due);
        }
    }

    /// Discards the pending write, as the OS does after a failed sync.
    pub(super) fn discard_pending(&mut self) {
        self.writing = None;
    }

    /// Simulates a power failure: none, a random prefix, or all of the unsynced record survives.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        self.delayed.clear();
        let Some(mut record) = self.writing.take() else { return };
        match rng.u8(..3) {
            0 => record.clear(),
            1 => record.truncate(rng.usize(..=record.len())),
            _ => {}
        }

        // A correct engine notices a torn record by its checksum, and drops all of it.
        let surviving = match self.fault {
            Some(Mutation::TornBatch) => decode_writes(&record),
            _ => decode_record(&record).unwrap_or_default(),
        };
        self.persist(surviving);
    }

    /// Erases the disk.
    pub(super) fn wipe(&mut self) {
        self.writing = None;
        self.delayed.clear();
        self.durable.lock().clear();
    }

    /// Applies the injected snapshot-install bug, if any, to a batch.
    fn apply_snapshot_fault(&self, writes: &mut Vec<DiskWrite>) {
        match self.fault {
            Some(Mutation::ForgetMark) => writes.retain(|(key, _)| key != INSTALL_MARKER_KEY),
            Some(Mutation::EarlySwap) if writes.iter().any(puts_key_version) => {
                writes.push((INSTALL_MARKER_KEY.to_vec(), None));
            }
            _ => {}
        }
    }

    /// Returns whether the injected bug makes the disk acknowledge this record before it is durable.
    fn is_delayed(&self, key: &[u8]) -> bool {
        match self.fault {
            Some(Mutation::AckBeforeSync) => true,
            Some(Mutation::MarkerBeforeData) => !key.starts_with(RAFT_PREFIX),
            Some(Mutation::DataBeforeMarker) => key == APPLIED_KEY,
            Some(Mutation::ForgetCompaction) => key == COMPACTION_KEY,
            _ => false,
        }
    }

    fn persist(&self, writes: Vec<DiskWrite>) {
        let mut durable = self.durable.lock();
        for (key, value) in writes {
            match value {
                Some(value) => durable.insert(key, value),
                None => durable.remove(&key),
            };
        }
    }
}

impl Engine for SimDisk {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        let durable = self.durable.lock();
        for (key, value) in durable.range(prefix.to_vec()..) {
            if !key.starts_with(prefix) {
                break;
            }
            visit(key, value)?;
        }
        Ok(())
    }

    fn commit(&mut self, batch: &Batch) -> io::Result<()> {
        self.begin(batch).map_err(io::Error::other)?;
        self.sync();
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

/// Returns whether a write stores the record of an MVCC key version.
fn puts_key_version((key, value): &DiskWrite) -> bool {
    key.starts_with(VERSION_PREFIX) && value.is_some()
}

fn encode_record(batch: &Batch) -> Vec<u8> {
    let mut record = Vec::new();
    for (key, value) in batch.iter() {
        put_field(&mut record, key);
        match value {
            Some(value) => put_field(&mut record, value),
            None => record.extend_from_slice(&DELETE_LENGTH.to_be_bytes()),
        }
    }

    let checksum = crc32fast::hash(&record);
    record.extend_from_slice(&checksum.to_be_bytes());
    record
}

fn put_field(record: &mut Vec<u8>, field: &[u8]) {
    let length = u32::try_from(field.len()).unwrap_or(0);
    record.extend_from_slice(&length.to_be_bytes());
    record.extend_from_slice(field);
}

/// Decodes a log record, or returns `None` if its checksum does not match.
fn decode_record(record: &[u8]) -> Option<Vec<DiskWrite>> {
    let (body, checksum) = record.split_last_chunk::<4>()?;
    if crc32fast::hash(body) != u32::from_be_bytes(*checksum) {
        return None;
    }
    Some(decode_writes(body))
}

/// Decodes all complete writes in a possibly truncated record.
fn decode_writes(mut rest: &[u8]) -> Vec<DiskWrite> {
    std::iter::from_fn(|| take_write(&mut rest)).collect()
}

/// Splits off the next write. Returns `None` if it is incomplete.
fn take_write(rest: &mut &[u8]) -> Option<DiskWrite> {
    let key = take_field(rest)?;
    if let Some(after) = rest.strip_prefix(&DELETE_LENGTH.to_be_bytes()) {
        *rest = after;
        return Some((key, None));
    }
    let value = take_field(rest)?;
    Some((key, Some(value)))
}

/// Splits off the next length-prefixed field. Returns `None` if it is incomplete.
fn take_field(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let (length, after) = rest.split_first_chunk()?;
    let (field, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *rest = after;
    Some(field.to_vec())
}
