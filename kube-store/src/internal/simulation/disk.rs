//! A simulated disk that loses or tears unsynced writes on a crash, with optional injected durability bugs.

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
        let mut record = Vec::new();
        let mut seen = BTreeMap::new();
        for (key, value) in batch.iter() {
            if seen.insert(key, value).is_some_and(|other| other != value) {
                return Invariant::Batch.broken(format!("a batch holds {} twice", key.escape_ascii()));
            }
        }
        for (key, value) in batch.iter() {
            for part in [Some(key), value] {
                let length = part.map_or(u32::MAX, |part| u32::try_from(part.len()).unwrap_or(0));
                record.extend_from_slice(&length.to_be_bytes());
                record.extend_from_slice(part.unwrap_or_default());
            }
        }
        record.extend_from_slice(&crc32fast::hash(&record).to_be_bytes());
        self.writing = Some(record);
        Ok(())
    }

    /// Completes the pending write. A faulty disk may delay part of it.
    pub(super) fn sync(&mut self) {
        let Some(writes) = self.writing.take().and_then(|record| decode_record(&record)) else { return };
        let fault = self.fault;
        let writes = self.apply_snapshot_fault(writes);
        let (delayed, now): (Vec<_>, Vec<_>) =
            writes.into_iter().partition(|(key, _)| is_delayed(fault, key));
        self.put(now);
        self.delayed.push_back(delayed);
        while self.delayed.len() > MAX_DELAYED_BATCHES || (self.fault.is_none() && !self.delayed.is_empty()) {
            let due = self.delayed.pop_front().unwrap_or_default();
            self.put(due);
        }
    }

    /// Applies the injected snapshot-install bug, if any, to a batch.
    fn apply_snapshot_fault(&self, mut writes: Vec<DiskWrite>) -> Vec<DiskWrite> {
        const INSTALL_MARKER_KEY: &[u8] = b"rs";
        match self.fault {
            Some(Mutation::ForgetMark) => writes.retain(|(key, _)| key != INSTALL_MARKER_KEY),
            Some(Mutation::EarlySwap)
                if writes.iter().any(|(key, value)| is_version(key) && value.is_some()) =>
            {
                writes.push((INSTALL_MARKER_KEY.to_vec(), None));
            }
            _ => {}
        }
        writes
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
        let surviving = match self.fault {
            Some(Mutation::TornBatch) => parse(&record),
            _ => decode_record(&record).unwrap_or_default(),
        };
        self.put(surviving);
    }

    /// Erases the disk.
    pub(super) fn wipe(&mut self) {
        self.writing = None;
        self.delayed.clear();
        self.durable.lock().clear();
    }

    fn put(&self, writes: Vec<DiskWrite>) {
        let mut durable = self.durable.lock();
        for (key, value) in writes {
            match value {
                Some(value) => durable.insert(key, value),
                None => durable.remove(&key),
            };
        }
    }
}

/// Returns whether `key` is the record of an MVCC key version.
fn is_version(key: &[u8]) -> bool {
    key.first() == Some(&b'v')
}

/// Returns whether the injected bug makes the disk acknowledge this record before it is durable.
fn is_delayed(fault: Option<Mutation>, key: &[u8]) -> bool {
    match fault {
        Some(Mutation::AckBeforeSync) => true,
        Some(Mutation::MarkerBeforeData) => key.first() != Some(&b'r'),
        Some(Mutation::DataBeforeMarker) => key == b"ra",
        Some(Mutation::ForgetCompaction) => key == b"m",
        _ => false,
    }
}

/// Decodes a log record, or returns `None` if its checksum does not match.
fn decode_record(record: &[u8]) -> Option<Vec<DiskWrite>> {
    let (body, sum) = record.split_last_chunk::<4>()?;
    (crc32fast::hash(body) == u32::from_be_bytes(*sum)).then(|| parse(body))
}

/// Decodes all complete writes in a possibly truncated record.
fn parse(mut rest: &[u8]) -> Vec<DiskWrite> {
    let mut writes = Vec::new();
    while let Some(Some(key)) = take_field(&mut rest) {
        let Some(value) = take_field(&mut rest) else { break };
        writes.push((key.to_vec(), value.map(<[u8]>::to_vec)));
    }
    writes
}

/// Splits off the next length-prefixed field. `Some(None)` is the missing value of a delete.
fn take_field<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (length, after) = rest.split_first_chunk::<4>()?;
    let length = u32::from_be_bytes(*length);
    if length == u32::MAX {
        *rest = after;
        return Some(None);
    }
    let (part, after) = after.split_at_checked(length as usize)?;
    *rest = after;
    Some(Some(part))
}

impl Engine for SimDisk {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        let durable = self.durable.lock();
        let from = durable.range(prefix.to_vec()..);
        from.take_while(|(key, _)| key.starts_with(prefix)).try_for_each(|(key, value)| visit(key, value))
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
