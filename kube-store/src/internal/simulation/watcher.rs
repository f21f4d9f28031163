//! Simulated watchers that switch between members and rebuild the state from the events that they receive.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::rule::{Invariant, InvariantResult};
use crate::mvcc::MvccState;
use crate::{Event, EventKind, KeyValue, Revision};

/// A simulated watcher of all keys, with previous values.
#[derive(Debug)]
pub(super) struct SimWatcher {
    /// The ID of the member being watched.
    pub(super) member: u64,
    next: Revision,
    /// The state rebuilt from the events, or `None` after compaction has left a gap.
    state: Option<BTreeMap<Bytes, KeyValue>>,
}

impl SimWatcher {
    pub(super) fn new(member: u64) -> Self {
        // An empty store is at revision 1, so the first event has revision 2.
        Self { member, next: 2, state: Some(BTreeMap::new()) }
    }

    /// Reads all available events. Checks that each revision arrives once, completely and in order, and that
    /// previous values match earlier events.
    pub(super) fn pull(&mut self, state: &MvccState) -> InvariantResult {
        if self.next < state.compacted() {
            self.next = state.compacted();
            self.state = None;
        }
        while self.next <= state.visible() {
            let revision = self.next;
            let events = state.events(revision).unwrap_or_default();
            if events.is_empty() {
                return Invariant::WatchGap
                    .broken(format!("member {}: a watch misses revision {revision}", self.member));
            }
            for event in events.iter() {
                // The previous values of the oldest retained revision are compacted, and may be missing after
                // a restart.
                if event.prev.is_none() && revision <= state.compacted() {
                    self.state = None;
                }
                self.check_event(revision, event)?;
            }
            self.next += 1;
        }
        Ok(())
    }

    fn check_event(&mut self, revision: Revision, event: &Event) -> InvariantResult {
        if event.kv.mod_revision != revision {
            return self.wrong_content(revision, "an event of another");
        }

        let Some(cached) = &mut self.state else { return Ok(()) };
        if cached.get(&event.kv.key) != event.prev.as_ref() {
            return self.wrong_content(revision, "another previous value");
        }

        // A put creates its key exactly if there is no previous value.
        let is_create = event.kv.create_revision == revision;
        if event.kind == EventKind::Put && is_create != event.prev.is_none() {
            return self.wrong_content(revision, "a wrong idea of what it creates");
        }

        match event.kind {
            EventKind::Put => cached.insert(event.kv.key.clone(), event.kv.clone()),
            EventKind::Delete => cached.remove(&event.kv.key),
        };
        Ok(())
    }

    fn wrong_content(&self, revision: Revision, what: &str) -> InvariantResult {
        let message = format!("member {}: revision {revision} in a watch has {what}", self.member);
        Invariant::WatchContent.broken(message)
    }
}
