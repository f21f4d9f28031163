//! Metadata records, stored alongside the keys. They have no revisions and are invisible to ranges and watches.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{MvccChange, MvccState};
use crate::{Error, Result};

/// The bytes that metadata records may use beyond the quota, so that a full store can still persist its
/// `NOSPACE` alarm.
const QUOTA_RESERVE_BYTES: u64 = 1 << 20;

/// The approximate memory overhead per record, in bytes.
const RECORD_OVERHEAD: usize = 128;

impl MvccState {
    pub(crate) fn records(&self) -> &BTreeMap<Bytes, Bytes> {
        &self.records
    }

    /// Returns a counter that increases with every change to the metadata records.
    pub(crate) fn records_version(&self) -> u64 {
        self.records_version
    }

    /// Sets the change counter of the metadata records to one above that of the state being replaced, so that
    /// it keeps increasing.
    #[cfg(feature = "raft")]
    pub(crate) fn continue_records_version(&mut self, replaced: &Self) {
        self.records_version = replaced.records_version + 1;
    }

    /// Rejects record writes, but not deletes, if the quota and its reserve are exceeded.
    pub(crate) fn check_records(&self, changes: &[(Bytes, Option<Bytes>)], quota: u64) -> Result<()> {
        if self.bytes > quota.saturating_add(QUOTA_RESERVE_BYTES)
            && changes.iter().any(|(_, value)| value.is_some())
        {
            return Err(Error::NoSpace { used: self.bytes, quota });
        }
        Ok(())
    }

    /// Writes the given records, or deletes those whose value is `None`. Writes are rejected if the store is full.
    pub(crate) fn write_records(&mut self, changes: Vec<(Bytes, Option<Bytes>)>, quota: u64) -> Result<()> {
        self.check_records(&changes, quota)?;
        self.records_version += 1;
        for (key, value) in changes {
            self.queue_change(MvccChange::Record { key: key.clone(), value: value.clone() });
            match value {
                Some(value) => self.insert_record(key, value),
                None => {
                    if let Some(old) = self.records.remove(&key) {
                        self.bytes = self.bytes.saturating_sub(record_size(&key, &old));
                    }
                }
            }
        }
        Ok(())
    }

    /// Compare-and-swap on metadata records: applies `changes` only if the record `name` has the expected
    /// value (`None`: absent). Returns whether the value matched.
    pub(crate) fn swap_records(
        &mut self,
        expected: &(Bytes, Option<Bytes>),
        changes: Vec<(Bytes, Option<Bytes>)>,
        quota: u64,
    ) -> Result<bool> {
        let (name, value) = expected;
        let is_match = self.records.get(name) == value.as_ref();
        if is_match {
            self.write_records(changes, quota)?;
        }
        Ok(is_match)
    }

    pub(super) fn insert_record(&mut self, key: Bytes, value: Bytes) {
        self.bytes += record_size(&key, &value);
        if let Some(old) = self.records.insert(key.clone(), value) {
            self.bytes = self.bytes.saturating_sub(record_size(&key, &old));
        }
    }
}

fn record_size(key: &Bytes, value: &Bytes) -> u64 {
    (key.len() + value.len() + RECORD_OVERHEAD) as u64
}
