//! Keeping little of what was written a while ago. Of an old revision the log has only the keys, and its events are put together from
//! their histories, whose values are packed.

use std::borrow::Cow;

use bytes::Bytes;

use super::State;
use super::log::Entry;
use crate::{Event, EventKind, KeyRange, Revision};

/// So many revisions stay whole, for watchers that are a little behind.
const WHOLE: Revision = 256;
/// Of a transaction that changed more keys the others are not packed: nobody else gets the lock meanwhile.
const AT_ONCE: usize = 256;

impl State {
    /// Packs up to `budget` revisions that are old enough.
    pub(crate) fn pack(&mut self, budget: usize) {
        self.pack_before(self.visible - WHOLE, budget);
    }

    /// Packs what was loaded.
    pub(crate) fn pack_all(&mut self) {
        // Of a key's versions only the oldest can be from before the log.
        for (key, history) in &mut self.index {
            if history.first_revision() < self.log.first() {
                history.pack(key, 0, 0, &mut self.packer);
            }
        }
        self.pack(usize::MAX);
    }

    pub(super) fn pack_before(&mut self, end: Revision, budget: usize) {
        for _ in 0..budget {
            let Some(events) = self.log.reduce(end) else { return };
            for (Event { kv, .. }, sub) in events.iter().zip(0..).take(AT_ONCE) {
                if let Some(history) = self.index.get_mut(&kv.key) {
                    history.pack(&kv.key, kv.mod_revision, sub, &mut self.packer);
                }
            }
        }
    }

    /// Whether a revision changed a key of a range.
    pub(crate) fn touches(&self, revision: Revision, range: &KeyRange) -> bool {
        self.log.get(revision).is_some_and(|entry| entry.keys().any(|key| range.contains(key)))
    }

    /// Events of one revision, `None` when it is compacted or not there yet.
    pub(crate) fn events(&self, revision: Revision) -> Option<Cow<'_, [Event]>> {
        Some(match self.log.get(revision)? {
            Entry::Events(events) => Cow::Borrowed(events),
            Entry::Keys(keys) => {
                keys.iter().zip(0..).filter_map(|(key, sub)| self.recall(key, revision, sub)).collect()
            }
        })
    }

    /// An event from its key's history; `None` when it has been swept.
    pub(super) fn recall(&self, key: &Bytes, revision: Revision, sub: u32) -> Option<Event> {
        let (prev, version) = self.index.get(key)?.change(revision, sub)?;
        let kind = if version.is_live() { EventKind::Put } else { EventKind::Delete };
        Some(Event { kind, kv: version.kv(key), prev: prev.map(|prev| prev.kv(key)) })
    }
}
