//! Installs a received snapshot, writing it to disk in bounded batches.
//!
//! A single batch would be as large as the state. Instead, a marker is written first that invalidates the
//! store's records. The old records are then deleted and the new ones written in bounded batches, and the
//! marker is deleted in the batch that stores the new applied index. A member that finds the marker at
//! startup has lost its log and its state: it clears its disk and waits for another snapshot. That is safe,
//! because the group committed everything in the snapshot without this member, whose log was shorter. The
//! lost entries may still have counted towards a quorum under an earlier set of voters, however. So until its
//! log catches up, the member votes as if it had every entry up to the snapshot, rejecting candidates that
//! have less, and does not campaign. The next snapshot may be older: its leader may have the remaining
//! entries in its log and need this member to commit them.

use bytes::Bytes;
use raft::prelude::{Message, Ready};
use tokio::time::Instant;

use super::super::record::{self, LogPosition};
use super::super::transfer::ReceivedSnapshot;
use super::{RaftCore, RaftDriverActions};
use crate::engine::Batch;
use crate::mvcc::{MvccChange, MvccState, StateDump, StateLoader};
use crate::{Error, Result};

/// The number of snapshot chunks written to disk per sync.
const CHUNKS_PER_SYNC: usize = 16;
/// The estimated bytes that a record adds to a batch, beside its key and value.
const RECORD_OVERHEAD: usize = 64;

/// A received snapshot and the progress of writing it to disk.
#[derive(Debug)]
pub(super) struct SnapshotInstall {
    snapshot: ReceivedSnapshot,
    /// The log position that counts as lost if the member restarts during the install.
    marker: LogPosition,
    step: SnapshotInstallPhase,
}

#[derive(Debug)]
enum SnapshotInstallPhase {
    WriteMarker,
    DeleteOld(StateDump),
    WriteNew(StateDump),
    Done,
}

impl SnapshotInstall {
    pub(super) fn new(snapshot: ReceivedSnapshot, lost: Option<LogPosition>) -> Self {
        let marker = lost.unwrap_or_default().max(snapshot.applied.position);
        Self { snapshot, marker, step: SnapshotInstallPhase::WriteMarker }
    }

    /// Returns the next batch of about `size` bytes, or `None` when the snapshot is fully written.
    fn next_batch(&mut self, old: &mut MvccState, size: usize) -> Option<Batch> {
        let mut batch = Batch::default();
        match &mut self.step {
            SnapshotInstallPhase::WriteMarker => {
                record::put_install_marker(&mut batch, self.marker);
                // Discard the old state's unpersisted writes, which the snapshot replaces, but still carry
                // out its deletes.
                let (_, changes) = old.take_changes();
                for key in changes.iter().filter_map(record_key) {
                    batch.delete(&key);
                }
                self.step = SnapshotInstallPhase::DeleteOld(StateDump::new(old));
            }
            SnapshotInstallPhase::DeleteOld(dump) => {
                let mut bytes = 0;
                while bytes < size
                    && let Some(change) = dump.next(old)
                {
                    if let Some(key) = record_key(&change) {
                        batch.delete(&key);
                    }
                    bytes += RECORD_OVERHEAD;
                }
                if batch.is_empty() {
                    self.step = SnapshotInstallPhase::WriteNew(StateDump::new(&self.snapshot.state));
                    return self.next_batch(old, size);
                }
            }
            SnapshotInstallPhase::WriteNew(dump) => {
                let mut bytes = 0;
                while bytes < size
                    && let Some(change) = dump.next(&self.snapshot.state)
                {
                    change.encode(&mut batch);
                    bytes += RECORD_OVERHEAD;
                    if let MvccChange::Write { kv, .. } = &change {
                        bytes += kv.bytes();
                    }
                }
                if batch.is_empty() {
                    self.step = SnapshotInstallPhase::Done;
                    return None;
                }
            }
            SnapshotInstallPhase::Done => return None,
        }
        Some(batch)
    }
}

/// Returns the on-disk key of a change.
fn record_key(change: &MvccChange) -> Option<Vec<u8>> {
    let mut batch = Batch::default();
    change.encode(&mut batch);
    batch.iter().next().map(|(key, _)| key.to_vec())
}

impl RaftCore {
    /// Returns the next batch of a snapshot install, or of the cleanup after an interrupted one. This work
    /// precedes all other work.
    pub(super) fn poll_install(&mut self, state: &mut MvccState) -> Option<RaftDriverActions> {
        let size = self.config.chunk_bytes.saturating_mul(CHUNKS_PER_SYNC);
        let batch = if self.stale_keys.is_empty() {
            self.install.as_mut()?.next_batch(state, size)?
        } else {
            self.delete_stale_records(size)
        };

        let mut work = RaftDriverActions { batch, ..RaftDriverActions::default() };
        self.drain_outputs(&mut work);
        Some(work)
    }

    /// Returns a batch that deletes records left by an interrupted snapshot install.
    fn delete_stale_records(&mut self, size: usize) -> Batch {
        let mut batch = Batch::default();
        let count = (size / RECORD_OVERHEAD).max(1);
        let start = self.stale_keys.len().saturating_sub(count);
        for key in self.stale_keys.drain(start..) {
            batch.delete(&key);
        }

        if self.stale_keys.is_empty() {
            record::put_hard_state(&mut batch, &self.node.raft.hard_state());
            record::put_truncated(&mut batch, self.node.store().truncated());
            record::put_applied(&mut batch, &self.node.store().applied);
        }
        batch
    }

    /// Returns whether a candidate's log ends before the entries that this member lost in an interrupted
    /// snapshot install.
    pub(super) fn is_candidate_behind_lost(&self, message: &Message) -> bool {
        self.lost.is_some_and(|lost| LogPosition { term: message.log_term, index: message.index } < lost)
    }

    /// Returns whether this member still lacks log entries that it lost in an interrupted snapshot install.
    /// It must not become leader until it catches up.
    pub(super) fn is_missing_lost_entries(&self) -> bool {
        self.lost.is_some_and(|lost| self.node.store().last() < lost)
    }

    /// Records in `batch` the position up to which an interrupted snapshot install lost the log, or deletes
    /// that record once the log has caught up.
    pub(super) fn persist_lost_position(&mut self, batch: &mut Batch) {
        match self.lost {
            Some(lost) if self.is_missing_lost_entries() => record::put_lost_position(batch, lost),
            Some(_) => {
                record::delete_lost_position(batch);
                self.lost = None;
            }
            None => {}
        }
    }

    /// Starts installing a snapshot if the `raft` crate has accepted it.
    pub(super) fn begin_install(&mut self, snapshot: ReceivedSnapshot) {
        if self.has_pending_snapshot() {
            self.install = Some(SnapshotInstall::new(snapshot, self.lost));
        }
    }

    /// Returns whether the `raft` crate has accepted a snapshot that is not installed yet.
    pub(super) fn has_pending_snapshot(&self) -> bool {
        self.node.raft.raft_log.unstable.snapshot.is_some()
    }

    /// Replaces the in-memory state with a snapshot whose records are already on disk.
    pub(super) fn finish_install(
        &mut self,
        ready: &Ready,
        state: &mut MvccState,
        batch: &mut Batch,
    ) -> Result<()> {
        let Some(SnapshotInstall { snapshot, step: SnapshotInstallPhase::Done, .. }) = self.install.take()
        else {
            return Err(Error::corrupt("snapshot to install was not received"));
        };
        let ReceivedSnapshot { applied, state: mut new } = snapshot;
        if applied.position.index != ready.snapshot().get_metadata().index {
            return Err(Error::corrupt("received snapshot does not match the one to install"));
        }

        for number in self.proposals.drain_through_term(applied.position.term) {
            let reason = "a snapshot was installed meanwhile; the request may have been done".into();
            self.results.push((number, Err(Error::Unavailable { reason })));
        }

        new.publish(i64::MAX);
        new.continue_records_version(state);
        *state = new;

        let dropped = self.node.mut_store().reset_to_snapshot(applied);
        record::delete_install_marker(batch);
        record::put_truncated(batch, self.node.store().truncated());
        for index in dropped {
            // Do not delete log entries that this batch also writes, because a batch must not contain a key twice.
            if ready.entries().iter().all(|entry| entry.index != index) {
                record::delete_entry(batch, index);
            }
        }
        self.sweeping = true;
        Ok(())
    }
}

/// Returns an empty store state.
pub(super) fn empty_state(now: Instant) -> Result<MvccState> {
    StateLoader::new(now).finish()
}

/// Keys of the records left by an interrupted snapshot install.
pub(super) type InterruptedInstallKeys = Vec<Bytes>;
