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
        let member = self.member;
        let wrong = |what: &str| {
            Invariant::WatchContent
                .broken(format!("member {member}: revision {revision} in a watch has {what}"))
        };
        if event.kv.mod_revision != revision {
            return wrong("an event of another");
        }
        let Some(cached) = &mut self.state else { return Ok(()) };
        if cached.get(&event.kv.key) != event.prev.as_ref() {
            return wrong("another previous value");
        }
        let is_create = event.kind == EventKind::Put && event.kv.create_revision == revision;
        if is_create != (event.kind == EventKind::Put && event.prev.is_none()) {
            return wrong("a wrong idea of what it creates");
        }
        match event.kind {
            EventKind::Put => cached.insert(event.kv.key.clone(), event.kv.clone()),
            EventKind::Delete => cached.remove(&event.kv.key),
        };
        Ok(())
    }
}
