//! Checks the responses of a watch against the store's actual history.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::rule::{Invariant, InvariantResult};
use crate::{Event, EventKind, KeyValue, Revision, WatchRequest};

/// All events of a store, by revision. Previous values are recorded regardless of compaction.
#[derive(Debug, Clone, Default)]
pub struct History(BTreeMap<Revision, Vec<Event>>);

/// One response received by a watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedWatchResponse {
    /// The events of a revision.
    Events(Vec<Event>),
    /// A progress notification: there are no further events up to this revision.
    Progress(Revision),
    /// The watch ended because the history before this revision was compacted.
    Compacted(Revision),
}

/// The record of one watch: its request and all its responses.
#[derive(Debug, Clone)]
pub struct RecordedWatch {
    /// The watch request.
    pub request: WatchRequest,
    /// The store's revision when the watch was established.
    pub opened: Revision,
    /// The responses received, in order.
    pub told: Vec<RecordedWatchResponse>,
}

impl History {
    /// Records the events of a revision.
    pub fn add(&mut self, revision: Revision, events: Vec<Event>) {
        self.0.insert(revision, events);
    }

    /// Returns the latest revision.
    pub fn newest(&self) -> Revision {
        self.0.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    /// Returns all events of a revision.
    pub fn events(&self, revision: Revision) -> &[Event] {
        self.0.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// Returns the key-value pair of `key` as of `revision`.
    pub fn at(&self, key: &[u8], revision: Revision) -> Option<&KeyValue> {
        let mut events = self.0.range(..=revision).rev().flat_map(|(_, events)| events);
        let event = events.find(|event| event.kv.key == key)?;
        match event.kind {
            EventKind::Put => Some(&event.kv),
            EventKind::Delete => None,
        }
    }

    /// Returns the events of a revision that a watch with this request must deliver.
    fn matching_events<'a>(
        &'a self,
        request: &'a WatchRequest,
        revision: Revision,
    ) -> impl Iterator<Item = &'a Event> {
        self.events(revision)
            .iter()
            .filter(|event| request.filter.admits(event.kind) && request.range.contains(&event.kv.key))
    }

    /// Returns the first revision in `range` with an event that the watch must deliver.
    fn first_matching_revision(
        &self,
        request: &WatchRequest,
        range: RangeInclusive<Revision>,
    ) -> Option<Revision> {
        // `BTreeMap::range` panics if the start is greater than the end.
        if range.is_empty() {
            return None;
        }
        self.0
            .range(range)
            .map(|(revision, _)| *revision)
            .find(|revision| self.matching_events(request, *revision).next().is_some())
    }
}

impl RecordedWatch {
    /// Returns the first revision that the watch must deliver.
    pub fn start(&self) -> Revision {
        self.request.start_revision.filter(|start| *start > 0).unwrap_or(self.opened + 1)
    }

    /// Returns whether the watch has delivered everything up to `revision`, or has ended because of compaction.
    pub fn is_done(&self, revision: Revision) -> bool {
        match self.told.last() {
            Some(RecordedWatchResponse::Compacted(_)) => true,
            Some(RecordedWatchResponse::Progress(received)) => *received >= revision,
            Some(RecordedWatchResponse::Events(events)) => {
                events.last().is_some_and(|e| e.kv.mod_revision >= revision)
            }
            None => false,
        }
    }

    /// Checks the responses against `history`: from the start revision on, each revision is delivered once,
    /// completely and in order, and every progress notification is accurate.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check(&self, history: &History) -> InvariantResult {
        let mut cursor = WatchCheckPosition { last: self.start() - 1, reported: 0 };
        for received in &self.told {
            match received {
                RecordedWatchResponse::Events(events) => {
                    for events in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
                        self.check_events(history, events, &mut cursor)?;
                    }
                }
                RecordedWatchResponse::Progress(revision) => {
                    self.check_progress(history, *revision, &mut cursor)?
                }
                RecordedWatchResponse::Compacted(compacted) => {
                    if cursor.last + 1 >= *compacted {
                        let message =
                            format!("cut by compaction at {compacted}, having seen {}", cursor.last);
                        return Invariant::WatchGap.broken(message);
                    }
                }
            }
        }
        Ok(())
    }

    fn check_events(
        &self,
        history: &History,
        events: &[Event],
        cursor: &mut WatchCheckPosition,
    ) -> InvariantResult {
        let Some(revision) = events.first().map(|event| event.kv.mod_revision) else { return Ok(()) };
        if revision < self.start() {
            return Invariant::WatchStart.broken(format!("told {revision}, began at {}", self.start()));
        }
        if revision <= cursor.reported {
            return Invariant::WatchProgress
                .broken(format!("told {revision} after progress at {}", cursor.reported));
        }
        if revision == cursor.last {
            return Invariant::WatchTwice.broken(format!("told {revision} twice"));
        }
        if revision < cursor.last {
            return Invariant::WatchOrder.broken(format!("told {revision} after {}", cursor.last));
        }
        if let Some(missed) = history.first_matching_revision(&self.request, cursor.last + 1..=revision - 1) {
            return Invariant::WatchGap.broken(format!("told {revision}, and not {missed} before"));
        }
        cursor.last = revision;
        self.check_content(history, revision, events)
    }

    /// Checks the events of one revision. Duplicates and gaps come first, because they have their own invariants.
    fn check_content(&self, history: &History, revision: Revision, events: &[Event]) -> InvariantResult {
        for (index, event) in events.iter().enumerate() {
            if events[..index].iter().any(|earlier| earlier.kv.key == event.kv.key) {
                let key = event.kv.key.escape_ascii();
                return Invariant::WatchTwice.broken(format!("told {key} twice at {revision}"));
            }
        }

        let expected: Vec<&Event> = history.matching_events(&self.request, revision).collect();
        for event in &expected {
            if events.iter().all(|received| received.kv.key != event.kv.key) {
                let key = event.kv.key.escape_ascii();
                return Invariant::WatchGap.broken(format!("not told {key} of {revision}"));
            }
        }

        let is_correct = events.len() == expected.len()
            && events
                .iter()
                .zip(&expected)
                .all(|(received, expected)| self.is_same_event(received, expected));
        if !is_correct {
            return Invariant::WatchContent.broken(format!("told {events:?}, and {expected:?} happened"));
        }
        Ok(())
    }

    fn is_same_event(&self, received: &Event, expected: &Event) -> bool {
        // Accept an event without its previous value, which may have been compacted.
        let is_prev_valid =
            received.prev.is_none() || (self.request.prev_kv && received.prev == expected.prev);
        received.kind == expected.kind && received.kv == expected.kv && is_prev_valid
    }

    fn check_progress(
        &self,
        history: &History,
        revision: Revision,
        cursor: &mut WatchCheckPosition,
    ) -> InvariantResult {
        if revision < self.start() - 1 {
            let message = format!("told progress at {revision}, began at {}", self.start());
            return Invariant::WatchStart.broken(message);
        }
        if revision < cursor.last {
            return Invariant::WatchOrder
                .broken(format!("told progress at {revision} after {}", cursor.last));
        }
        if let Some(missed) = history.first_matching_revision(&self.request, cursor.last + 1..=revision) {
            let message = format!("told progress at {revision} before {missed}");
            return Invariant::WatchProgress.broken(message);
        }
        cursor.last = revision;
        cursor.reported = revision;
        Ok(())
    }
}

/// The position reached while checking a watch's responses.
struct WatchCheckPosition {
    last: Revision,
    /// The revision of the latest progress notification.
    reported: Revision,
}
