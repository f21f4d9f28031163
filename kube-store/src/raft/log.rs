//! The in-memory Raft log, which implements the `raft` crate's `Storage`. The on-disk records mirror it and
//! are written before Raft relies on them.

use std::collections::VecDeque;

use raft::prelude::{Entry, HardState, RaftState, Snapshot, Storage};
use raft::{Error, GetEntriesContext, Result, StorageError};

use super::record::{AppliedState, LogPosition, PersistedRaftState};

/// The retained Raft log entries, with the hard state and the applied state.
#[derive(Debug)]
pub(super) struct MemoryLog {
    pub(super) hard_state: HardState,
    /// The applied state, whether durable or not. A snapshot taken now would contain it.
    pub(super) applied: AppliedState,
    truncated: LogPosition,
    entries: VecDeque<Entry>,
    bytes: u64,
}

impl MemoryLog {
    pub(super) fn new(loaded: PersistedRaftState) -> Self {
        let PersistedRaftState { hard_state: hard, applied, truncated, entries, .. } = loaded;
        let bytes = entries.iter().map(entry_bytes).sum();
        Self { hard_state: hard, applied, truncated, entries: entries.into(), bytes }
    }

    pub(super) fn truncated(&self) -> LogPosition {
        self.truncated
    }

    pub(super) fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.truncated, position)
    }

    /// Appends entries, overwriting existing ones from the first new index on. Returns the indexes that no
    /// longer exist.
    pub(super) fn append(&mut self, entries: &[Entry]) -> std::ops::Range<u64> {
        let (Some(first), Some(newest)) = (entries.first(), entries.last()) else { return 0..0 };
        let old_end = self.last().index + 1;
        while let Some(conflicting) = self.entries.pop_back_if(|entry| entry.index >= first.index) {
            self.bytes -= entry_bytes(&conflicting);
        }
        self.bytes += entries.iter().map(entry_bytes).sum::<u64>();
        self.entries.extend(entries.iter().cloned());
        newest.index + 1..old_end
    }

    /// Drops entries up to index `limit` until at most `keep` entries and `keep_bytes` bytes remain. Returns
    /// the dropped indexes.
    pub(super) fn truncate(&mut self, limit: u64, keep: u64, keep_bytes: u64) -> std::ops::Range<u64> {
        let from = self.truncated.index + 1;
        while let Some(first) = self.entries.front()
            && first.index <= limit
            && (self.entries.len() as u64 > keep || self.bytes > keep_bytes)
        {
            self.truncated = position(first);
            self.bytes -= entry_bytes(first);
            self.entries.pop_front();
        }
        from..self.truncated.index + 1
    }

    /// Resets the log after a snapshot install. Returns the dropped indexes.
    pub(super) fn reset_to_snapshot(&mut self, applied: AppliedState) -> std::ops::Range<u64> {
        let dropped = self.truncated.index + 1..self.last().index + 1;
        self.truncated = applied.position;
        self.hard_state.commit = self.hard_state.commit.max(applied.position.index);
        self.applied = applied;
        self.entries.clear();
        self.bytes = 0;
        dropped
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    fn offset_of(&self, index: u64) -> Result<usize> {
        match index.checked_sub(self.truncated.index + 1) {
            None => Err(Error::Store(StorageError::Compacted)),
            Some(at) => usize::try_from(at).map_err(|_| Error::Store(StorageError::Unavailable)),
        }
    }
}

fn position(entry: &Entry) -> LogPosition {
    LogPosition { index: entry.index, term: entry.term }
}

fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + size_of::<Entry>()) as u64
}

impl Storage for MemoryLog {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.applied.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        let from = self.offset_of(low)?;
        let to = self.offset_of(high)?;
        if to > self.entries.len() {
            return Err(Error::Store(StorageError::Unavailable));
        }

        // The `raft` crate needs at least one entry, whatever its size.
        let limit = max_size.into().unwrap_or(u64::MAX);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in self.entries.range(from..to) {
            bytes += entry_bytes(entry);
            if bytes > limit && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.truncated.index {
            return Ok(self.truncated.term);
        }
        let entry = self.entries.get(self.offset_of(index)?);
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.truncated.index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last().index)
    }

    /// Returns only the snapshot metadata. The state is attached when the message is sent, so that it matches
    /// the log position.
    fn snapshot(&self, request_index: u64, _to: u64) -> Result<Snapshot> {
        let at = self.applied.position;
        if at.index < request_index {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = at.index;
        metadata.term = at.term;
        metadata.set_conf_state(self.applied.conf.clone());
        Ok(snapshot)
    }
}
