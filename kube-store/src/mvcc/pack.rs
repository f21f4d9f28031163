//! In-memory compression of older revisions. Their log entries keep only the keys, and their events are
//! reconstructed from the keys' histories, whose values are compressed.

use std::borrow::Cow;
use std::ops::Bound;

use bytes::Bytes;

use super::MvccState;
use super::log::EventLogEntry;
use crate::{Event, EventKind, KeyRange, Revision};

/// The number of recent revisions left uncompressed, for watchers that are slightly behind.
const UNPACKED_REVISIONS: Revision = 256;
/// The maximum number of keys compressed per revision, to bound the time under the lock. The rest stay
/// uncompressed.
const MAX_PACKED_PER_REVISION: usize = 256;

impl MvccState {
    /// Compresses up to `budget` revisions that are old enough. Returns whether none is left.
    pub(crate) fn pack(&mut self, budget: usize) -> bool {
        self.pack_before(self.visible - UNPACKED_REVISIONS, budget)
    }

    /// Compresses up to `budget` revisions or keys of a loaded state. Start with an empty `from`, and pass each
    /// result to the next call, until it is `None`.
    pub(crate) fn pack_loaded(&mut self, from: Bytes, budget: usize) -> Option<Bytes> {
        // The event log goes first, because a compaction may drop its entries but keep their versions.
        if !self.pack(budget) {
            return Some(from);
        }
        let mut histories = self.index.range_mut((Bound::Included(from), Bound::Unbounded));
        for (key, history) in histories.by_ref().take(budget) {
            // Only a key's oldest version can predate the event log.
            if history.first_revision() < self.log.first() {
                history.pack(key, 0, 0, &mut self.packer);
            }
        }
        histories.next().map(|(key, _)| key.clone())
    }

    pub(super) fn pack_before(&mut self, end: Revision, budget: usize) -> bool {
        for _ in 0..budget {
            let Some(events) = self.log.reduce_to_keys(end) else { return true };
            for (Event { kv, .. }, sub) in events.iter().zip(0..).take(MAX_PACKED_PER_REVISION) {
                if let Some(history) = self.index.get_mut(&kv.key) {
                    history.pack(&kv.key, kv.mod_revision, sub, &mut self.packer);
                }
            }
        }
        false
    }

    /// Whether `revision` changed any key in `range`.
    pub(crate) fn touches(&self, revision: Revision, range: &KeyRange) -> bool {
        self.log.get(revision).is_some_and(|entry| entry.keys().any(|key| range.contains(key)))
    }

    /// Returns the events of a revision, or `None` if it is compacted or does not exist yet.
    pub(crate) fn events(&self, revision: Revision) -> Option<Cow<'_, [Event]>> {
        Some(match self.log.get(revision)? {
            EventLogEntry::Events(events) => Cow::Borrowed(events),
            EventLogEntry::Keys(keys) => keys
                .iter()
                .zip(0..)
                .filter_map(|(key, sub)| self.reconstruct_event(key, revision, sub))
                .collect(),
        })
    }

    /// Reconstructs an event from its key's history. Returns `None` if compaction has freed that version of
    /// the key.
    pub(super) fn reconstruct_event(&self, key: &Bytes, revision: Revision, sub: u32) -> Option<Event> {
        let (prev, version) = self.index.get(key)?.version_with_prev(revision, sub)?;
        let kind = if version.is_live() { EventKind::Put } else { EventKind::Delete };
        Some(Event { kind, kv: version.kv(key), prev: prev.map(|prev| prev.kv(key)) })
    }
}
