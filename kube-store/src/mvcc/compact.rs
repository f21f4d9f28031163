//! Compaction of the MVCC history.

use std::borrow::Cow;

use bytes::Bytes;

use super::history::KeyHistory;
use super::log::{EventLog, EventLogEntry};
use super::{MvccChange, MvccState};
use crate::{Error, Result, Revision};

/// The maximum number of revisions in one compaction by size, which bounds the time under the lock.
pub(crate) const MAX_COMPACTION_STEP: u16 = 4096;
/// The most that a compaction by size frees beyond the excess, so that not every write needs one.
const MAX_SLACK_BYTES: u64 = 8 << 20;

impl MvccState {
    /// Returns the revision to compact if the history exceeds `limit` bytes. Earlier compactions must have been swept.
    pub(crate) fn compaction_for_size(&self, limit: u64) -> Option<Revision> {
        let mut excess = self.history_bytes().saturating_sub(limit);
        if excess == 0 {
            return None;
        }

        excess += (limit / 8).min(MAX_SLACK_BYTES);
        let start = self.compacted.max(Self::INITIAL_REVISION);
        let end = self.visible.min(start + Revision::from(MAX_COMPACTION_STEP));
        let mut revision = start;
        while revision < end && excess > 0 {
            revision += 1;
            excess = excess.saturating_sub(self.superseded_bytes(revision));
        }
        if revision > start { Some(revision) } else { None }
    }

    /// Returns the size of the versions that `revision` has overwritten or deleted.
    fn superseded_bytes(&self, revision: Revision) -> u64 {
        let keys = self.log.get(revision).into_iter().flat_map(EventLogEntry::keys);
        keys.filter_map(|key| Some(self.at(key, revision - 1)?.cost(key))).sum()
    }

    /// Compacts the history up to `revision`. Earlier revisions become unreadable at once, and
    /// [`MvccState::sweep`] frees them.
    pub(crate) fn compact(&mut self, revision: Revision) -> Result<()> {
        if revision <= self.compacted {
            return Err(Error::Compacted { compacted: self.compacted });
        }
        if revision > self.visible {
            return Err(Error::FutureRevision { requested: revision, current: self.visible });
        }
        // The events at this revision stay watchable, but the sweep frees their previous values from the index.
        if let Some(Cow::Owned(events)) = self.events(revision) {
            self.log.expand(revision, events.into());
        }
        self.compacted = revision;
        self.queue_change(MvccChange::Compact { revision });
        Ok(())
    }

    /// Skips ahead to `revision` and frees all history. Every write so far must be visible.
    pub(crate) fn raise_revision(&mut self, revision: Revision) -> Result<()> {
        if revision >= Self::RAISED_REVISION_LIMIT {
            return Err(Error::FutureRevision { requested: revision, current: self.head });
        }

        self.compacted = revision;
        self.queue_change(MvccChange::Compact { revision });
        self.sweep(usize::MAX);

        self.log = EventLog::starting_at(revision);
        self.log.push_reduced(Box::default());
        self.head = revision;
        self.visible = revision;
        self.staged_revision = revision;
        Ok(())
    }

    /// Frees up to `budget` compacted revisions and returns whether all are freed. The log names every key
    /// changed since the last compaction, so the cost scales with the number of changes, not of keys.
    pub(crate) fn sweep(&mut self, budget: usize) -> bool {
        for _ in 0..budget {
            if self.log.first() >= self.compacted {
                // The versions replaced at the compaction revision are unreachable too, but its events remain
                // watchable.
                let keys: Vec<_> =
                    self.log.get(self.compacted).into_iter().flat_map(EventLogEntry::keys).cloned().collect();
                self.sweep_keys(keys.iter());
                return true;
            }
            match self.log.pop() {
                Some(entry) => self.sweep_keys(entry.keys()),
                None => return true,
            }
        }
        false
    }

    fn sweep_keys<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) {
        for key in keys {
            let Some(history) = self.index.get_mut(key) else { continue };
            let mut pruner = VersionPruner { bytes: &mut self.bytes, outbox: &mut self.outbox };
            if pruner.prune_history(key, history, self.compacted) {
                self.index.remove(key);
            }
        }
    }

    /// Drops the compacted versions of a key that is not in the index yet. Returns whether no version is left.
    pub(super) fn prune_history(&mut self, key: &[u8], history: &mut KeyHistory) -> bool {
        VersionPruner { bytes: &mut self.bytes, outbox: &mut self.outbox }.prune_history(
            key,
            history,
            self.compacted,
        )
    }
}

/// Mutable references to the size total and the pending disk changes, which are updated when compacted key
/// versions are dropped.
struct VersionPruner<'a> {
    bytes: &'a mut u64,
    outbox: &'a mut Option<Vec<MvccChange>>,
}

impl VersionPruner<'_> {
    fn prune_history(&mut self, key: &[u8], history: &mut KeyHistory, compacted: Revision) -> bool {
        history.compact(compacted, |version| {
            *self.bytes = self.bytes.saturating_sub(version.cost(key));
            if let Some(outbox) = self.outbox.as_mut() {
                outbox.push(MvccChange::Drop { revision: version.revision, sub: version.sub });
            }
        })
    }
}
