//! The MVCC state and its basic operations.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::history::KeyHistory;
use super::lease::LeaseTable;
use super::log::EventLog;
use super::pack::PackCursor;
use super::quota::ReserveUsage;
use super::record::{MvccChange, encode_version};
use super::version::StoredKeyVersion;
use crate::engine::Batch;
use crate::packer::ValueCompressor;
use crate::{Error, KeyRange, KeyValue, Result, Revision};

/// The in-memory state of a store: key index, event log, leases and metadata records.
#[derive(Debug)]
pub(crate) struct MvccState {
    pub(super) index: BTreeMap<Bytes, KeyHistory>,
    pub(super) log: EventLog,
    pub(super) packer: ValueCompressor,
    /// The next loaded version to compress, or `None` if none is left.
    pub(super) unpacked: Option<PackCursor>,
    pub(super) leases: LeaseTable,
    pub(super) head: Revision,
    pub(super) visible: Revision,
    pub(super) compacted: Revision,
    /// The last revision handed out for persisting.
    pub(super) staged_revision: Revision,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// The part of `bytes` that the current versions of the keys take.
    pub(super) live_bytes: u64,
    /// The size of the versions after `staged_revision`.
    unstaged_bytes: u64,
    /// Who has used the reserve, while the store exceeds its quota.
    pub(super) reserve_usage: Option<ReserveUsage>,
    /// The metadata records, which have no history, and their change counter.
    pub(super) records: BTreeMap<Bytes, Bytes>,
    pub(super) records_version: u64,
    /// The pending changes to persist other than events; `None` for a store without persistence.
    pub(super) outbox: Option<Vec<MvccChange>>,
    /// The error that makes the store reject writes.
    pub(super) failure: Option<Error>,
}

impl MvccState {
    /// The revision of an empty store, as in etcd.
    pub(crate) const INITIAL_REVISION: Revision = 1;
    /// A store can only skip ahead to a revision below this, so that enough remain for later writes.
    pub(super) const RAISED_REVISION_LIMIT: Revision = Revision::MAX / 2;

    /// Creates an empty state. `durable` says whether a driver collects its changes, as with
    /// [`MvccState::take_changes`].
    pub(crate) fn new(durable: bool) -> Self {
        Self {
            index: BTreeMap::new(),
            log: EventLog::starting_at(Self::INITIAL_REVISION + 1),
            packer: ValueCompressor::default(),
            unpacked: None,
            leases: LeaseTable::default(),
            head: Self::INITIAL_REVISION,
            visible: Self::INITIAL_REVISION,
            compacted: 0,
            staged_revision: Self::INITIAL_REVISION,
            keys: 0,
            bytes: 0,
            live_bytes: 0,
            unstaged_bytes: 0,
            reserve_usage: None,
            records: BTreeMap::new(),
            records_version: 0,
            outbox: if durable { Some(Vec::new()) } else { None },
            failure: None,
        }
    }

    pub(crate) fn head(&self) -> Revision {
        self.head
    }

    pub(crate) fn visible(&self) -> Revision {
        self.visible
    }

    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    pub(crate) fn keys(&self) -> u64 {
        self.keys
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size of everything but the current versions of the keys.
    pub(crate) fn history_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.live_bytes)
    }

    /// Returns the size of the versions that the next [`MvccState::encode_changes`] encodes.
    pub(crate) fn unstaged_bytes(&self) -> u64 {
        self.unstaged_bytes
    }

    /// Returns the oldest revision whose events have not been freed.
    pub(crate) fn first_revision(&self) -> Revision {
        self.log.first()
    }

    pub(crate) fn failure(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    /// Makes all revisions up to `revision` visible, and returns the newly visible range.
    pub(crate) fn publish(&mut self, revision: Revision) -> std::ops::RangeInclusive<Revision> {
        let from = self.visible + 1;
        self.visible = self.visible.max(revision.min(self.head));
        from..=self.visible
    }

    /// Whether all applied changes are durable.
    pub(crate) fn is_durable(&self) -> bool {
        self.visible == self.head && self.outbox.as_ref().is_none_or(Vec::is_empty)
    }

    /// Clears the failure, so that writes are accepted again.
    pub(crate) fn clear_failure(&mut self) {
        self.failure = None;
    }

    /// Rejects all further writes. The first error is kept.
    pub(crate) fn fail(&mut self, error: Error) {
        self.failure.get_or_insert(error);
    }

    /// Encodes all pending changes into `batch`. Returns the revision to publish once the batch is durable.
    pub(crate) fn encode_changes(&mut self, batch: &mut Batch) -> Revision {
        if let Some(outbox) = &mut self.outbox {
            for change in outbox.drain(..) {
                change.encode(batch);
            }
        }
        for revision in self.staged_revision + 1..=self.head {
            for (event, sub) in self.events(revision).unwrap_or_default().iter().zip(0..) {
                encode_version(&event.kv, sub, batch);
            }
        }

        self.staged_revision = self.head;
        self.unstaged_bytes = 0;
        self.head
    }

    /// Takes all pending changes, and the revision to publish once they are durable.
    #[cfg(feature = "raft")]
    pub(crate) fn take_changes(&mut self) -> (Revision, Vec<MvccChange>) {
        let mut changes = self.outbox.as_mut().map(std::mem::take).unwrap_or_default();
        for revision in self.staged_revision + 1..=self.head {
            let events = self.events(revision).unwrap_or_default();
            changes.extend(
                events.iter().zip(0..).map(|(event, sub)| MvccChange::Write { sub, kv: event.kv.clone() }),
            );
        }
        self.staged_revision = self.head;
        (self.head, changes)
    }

    /// Whether any change has not been handed out for persisting yet.
    #[cfg(feature = "raft")]
    pub(crate) fn has_changes(&self) -> bool {
        self.staged_revision < self.head || self.outbox.as_ref().is_some_and(|outbox| !outbox.is_empty())
    }

    /// Returns the current revision plus `by`, unless that leaves too few revisions for later writes.
    #[cfg(any(feature = "raft", feature = "server"))]
    pub(crate) fn bumped_revision(&self, by: u64) -> Result<Revision> {
        let bumped = self.head.checked_add_unsigned(by).filter(|to| *to < Self::RAISED_REVISION_LIMIT);
        bumped.ok_or(Error::FutureRevision { requested: Revision::MAX, current: self.head })
    }

    pub(crate) fn queue_change(&mut self, change: MvccChange) {
        if let Some(outbox) = &mut self.outbox {
            outbox.push(change);
        }
    }

    /// Checks that `revision` is neither compacted nor newer than `current`.
    pub(super) fn check_revision(&self, revision: Revision, current: Revision) -> Result<()> {
        if revision > current {
            return Err(Error::FutureRevision { requested: revision, current });
        }
        if revision < self.compacted {
            return Err(Error::Compacted { compacted: self.compacted });
        }
        Ok(())
    }

    pub(super) fn at(&self, key: &[u8], revision: Revision) -> Option<&StoredKeyVersion> {
        self.index.get(key)?.at(revision)
    }

    /// Iterates over the histories of the keys in `range`.
    pub(super) fn histories(&self, range: &KeyRange) -> impl Iterator<Item = (&Bytes, &KeyHistory)> {
        let start = range.start();
        let end = range.end();
        self.histories_between(&start, end.as_ref())
    }

    pub(super) fn histories_between<'a>(
        &'a self,
        start: &Bytes,
        end: Option<&Bytes>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a KeyHistory)> + use<'a> {
        let end = match end {
            // `BTreeMap::range` panics if the end precedes the start.
            Some(end) => Bound::Excluded(end.max(start).as_ref()),
            None => Bound::Unbounded,
        };
        self.index.range::<[u8], _>((Bound::Included(start.as_ref()), end))
    }

    /// Adds a version of a key. Returns the previous version if the key existed.
    pub(super) fn add_version(&mut self, kv: KeyValue, sub: u32) -> Option<KeyValue> {
        let (key, version) = StoredKeyVersion::new(kv, sub);
        let lease = version.lease;
        let live = version.is_live();
        let cost = version.cost(&key);
        self.bytes += cost;
        self.unstaged_bytes += cost;
        let prev = match self.index.get_mut(&key) {
            Some(history) => {
                let prev = history.current().map(|prev| prev.kv(&key));
                history.push(version);
                prev
            }
            None => {
                self.index.insert(key.clone(), KeyHistory::new(version));
                None
            }
        };

        let added = if live { cost } else { 0 };
        let replaced =
            prev.as_ref().map_or(0, |prev| StoredKeyVersion::cost_of(key.len() + prev.value.len()));
        self.live_bytes = (self.live_bytes + added).saturating_sub(replaced);
        if let Some(usage) = &mut self.reserve_usage {
            usage.add(&key, added.cast_signed() - replaced.cast_signed());
        }

        if live && prev.is_none() {
            self.keys += 1;
        } else if !live && prev.is_some() {
            self.keys -= 1;
        }
        self.leases.reattach(&key, prev.as_ref().map_or(0, |kv| kv.lease), lease);
        prev
    }
}
