//! Driver support for a Raft-replicated state: the Raft layer applies changes, and the driver serves reads
//! and watches.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::{MvccDriver, MvccDriverState, wake_all};
use crate::engine::DiskRoom;
use crate::mvcc::MvccState;
use crate::{Config, Error, Result, Revision, TxnRequest};

/// A callback that requests compaction up to a revision.
pub(crate) type CompactionCallback = Box<dyn Fn(Revision) + Send + Sync>;

/// Whether the state is replicated, and the callback for proposing compactions.
#[derive(Default)]
pub(super) struct ReplicationHooks {
    is_enabled: AtomicBool,
    compactor: OnceLock<CompactionCallback>,
}

impl ReplicationHooks {
    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Requests a compaction through Raft. Returns `false` if the state is not replicated and the driver must
    /// compact locally.
    pub(super) fn compact(&self, revision: Revision) -> bool {
        if let Some(compactor) = self.compactor.get() {
            compactor(revision);
        }
        self.is_enabled()
    }
}

impl MvccDriver {
    /// Starts a driver for a state that is changed only through [`MvccDriver::with_state`].
    pub(crate) fn start_replicated(state: MvccState, config: Config, member: u64) -> Self {
        let driver = Self::with_journal(state, config, None, member);
        driver.shared.replicated.is_enabled.store(true, Ordering::Release);
        driver
    }

    /// Sets the callback that is invoked when auto-compaction is due. Only the first call counts.
    pub(crate) fn set_compactor(&self, compactor: CompactionCallback) {
        let _ = self.shared.replicated.compactor.set(compactor);
    }

    /// Runs `change` on the state, then notifies watchers of the revisions that it made visible.
    pub(crate) fn with_state<T>(&self, change: impl FnOnce(&mut MvccState) -> T) -> T {
        let shared = &self.shared;
        let mut state = shared.state.write();
        let before = state.visible();
        let compacted = state.compacted();

        let output = change(&mut state);
        shared.track_reserve(&mut state);
        shared.sync_records_version(&state);

        let woken = shared.notify_watchers(&state, before);
        // A compaction does not say why it was proposed. With this much history, the reason is probably its size.
        if state.compacted() > compacted && state.history_bytes() > shared.limits.history() / 2 {
            shared.watchers.lock().save_overtaken(&state, compacted, shared.config.watch_batch_bytes);
        }
        shared.pack(&mut state, before);

        drop(state);
        wake_all(woken);
        output
    }

    /// Rejects all further writes with `error`.
    pub(crate) fn fail(&self, error: Error) {
        self.shared.state.write().fail(error);
    }

    pub(crate) fn clear_failure(&self) {
        self.shared.state.write().clear_failure();
    }

    pub(crate) fn set_disk_room(&self, room: DiskRoom) {
        self.shared.set_disk_room(room);
    }

    pub(crate) fn history_limit(&self) -> u64 {
        self.shared.limits.history()
    }

    /// Returns the revision to compact if the history exceeds its limit.
    pub(crate) fn compaction_for_size(&self) -> Option<Revision> {
        self.shared.state.read().compaction_for_size(self.history_limit())
    }

    /// Adopts the lowest quota of `members`. Returns the record to write if the group lacks this member's.
    pub(crate) fn share_quota(&self, members: impl Iterator<Item = u64>) -> Option<(Bytes, Bytes)> {
        let state = self.shared.state.read();
        self.shared.adopt_group_quota(&state, members);
        self.shared.due_quota_record(&state)
    }

    /// Chooses this member's quota for the data that it has received since its start.
    pub(crate) fn fit_quota_to_group(&self, members: impl Iterator<Item = u64> + Clone) {
        self.shared.fit_quota_to_group(&self.shared.state.read(), members);
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        self.shared.state.read().failure().cloned()
    }

    /// Rejects puts that would exceed the quota.
    pub(crate) fn check_space(&self, request: &TxnRequest) -> Result<()> {
        self.shared.check_space(&self.shared.state.read(), request)
    }

    /// Rejects writes of metadata records (server state outside the keyspace) that would exceed the quota.
    pub(crate) fn check_records(&self, changes: &[(Bytes, Option<Bytes>)]) -> Result<()> {
        self.shared.state.read().check_records(changes, self.shared.records_quota())
    }
}

impl MvccDriverState {
    /// Publishes the revisions after `before` to watchers and returns their wakers.
    fn notify_watchers(&self, state: &MvccState, before: Revision) -> Vec<std::task::Waker> {
        if state.visible() <= before {
            return Vec::new();
        }
        self.wake_for_compaction(state);
        if self.maintenance_idle.swap(false, Ordering::Relaxed) {
            self.wake_maintenance.notify_one();
        }

        let mut watchers = self.watchers.lock();
        // The history in an installed Raft snapshot may start after the last revision that watchers saw.
        // Those watchers get a compaction error when they next read the history.
        if state.first_revision() > before + 1 {
            return watchers.rewind(before + 1);
        }
        watchers.publish(state, before + 1..=state.visible())
    }
}

impl std::fmt::Debug for ReplicationHooks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicationHooks").field("is_enabled", &self.is_enabled()).finish_non_exhaustive()
    }
}
