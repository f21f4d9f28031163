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

/// The position of a version in the index.
#[derive(Debug, Default)]
pub(super) struct PackCursor {
    key: Bytes,
    revision: Revision,
    sub: u32,
}

impl MvccState {
    /// Compresses up to `budget` revisions that are old enough, and as many loaded versions. Returns whether none
    /// is left.
    pub(crate) fn pack(&mut self, budget: usize) -> bool {
        self.unpacked = self.unpacked.take().and_then(|from| self.pack_loaded(&from, budget));
        self.pack_before(self.visible - UNPACKED_REVISIONS, budget) && self.unpacked.is_none()
    }

    /// Visits up to `budget` versions and returns the next one. Key order needs no lookups, and keeps similar values
    /// together.
    fn pack_loaded(&mut self, from: &PackCursor, mut budget: usize) -> Option<PackCursor> {
        let end = self.log.reduced_end();
        for (key, history) in self.index.range_mut::<Bytes, _>((Bound::Included(&from.key), Bound::Unbounded))
        {
            let (revision, sub) = if *key == from.key { (from.revision, from.sub) } else { (0, 0) };
            for version in history.versions_mut_from(revision, sub) {
                if budget == 0 {
                    return Some(PackCursor {
                        key: key.clone(),
                        revision: version.revision,
                        sub: version.sub,
                    });
                }
                budget -= 1;
                if version.revision < end {
                    version.pack(key, &mut self.packer);
                }
            }
        }
        None
    }

    pub(super) fn pack_before(&mut self, end: Revision, budget: usize) -> bool {
        for _ in 0..budget {
            let revision = self.log.reduced_end();
            let Some(events) = self.log.reduce_to_keys(end) else { return true };
            for (Event { kv, .. }, sub) in events.iter().zip(0..).take(MAX_PACKED_PER_REVISION) {
                if let Some(history) = self.index.get_mut(&kv.key) {
                    history.pack(&kv.key, kv.mod_revision, sub, &mut self.packer);
                }
            }
            // The previous values of these events may have left the index already.
            if revision == self.compacted {
                self.log.expand(revision, events);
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
