//! The event log: the events of every retained revision, in order.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::{Event, Revision};

/// The events of one revision.
#[derive(Debug)]
pub(super) enum EventLogEntry {
    Events(Box<[Event]>),
    /// Only the changed keys. The events are reconstructed from the keys' histories.
    Keys(Box<[Bytes]>),
}

impl EventLogEntry {
    /// Returns the key of the event at this index.
    pub(super) fn key(&self, number: usize) -> Option<&Bytes> {
        match self {
            Self::Events(events) => events.get(number).map(|event| &event.kv.key),
            Self::Keys(keys) => keys.get(number),
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        (0..).map_while(|number| self.key(number))
    }
}

/// A queue with one entry per revision. Revisions are consecutive, so a lookup is an index operation.
#[derive(Debug)]
pub(crate) struct EventLog {
    first: Revision,
    /// The number of entries at the front that have been reduced to their keys.
    reduced: usize,
    entries: VecDeque<EventLogEntry>,
}

impl EventLog {
    /// Creates an empty log whose first entry will have revision `first`.
    pub(crate) fn starting_at(first: Revision) -> Self {
        Self { first, reduced: 0, entries: VecDeque::new() }
    }

    /// Returns the revision of the oldest entry, or the next revision if the log is empty.
    pub(crate) fn first(&self) -> Revision {
        self.first
    }

    pub(crate) fn next(&self) -> Revision {
        self.first + self.entries.len() as Revision
    }

    pub(crate) fn push(&mut self, events: Box<[Event]>) {
        self.entries.push_back(EventLogEntry::Events(events));
    }

    /// Appends an entry that holds only keys. All earlier entries must have been reduced.
    pub(super) fn push_reduced(&mut self, keys: Box<[Bytes]>) {
        self.entries.push_back(EventLogEntry::Keys(keys));
        self.reduced += 1;
    }

    /// Returns the revision after the reduced entries.
    pub(super) fn reduced_end(&self) -> Revision {
        self.first + self.reduced as Revision
    }

    /// Puts events into a reduced entry, where they stay until it is popped.
    pub(super) fn expand(&mut self, revision: Revision, events: Box<[Event]>) {
        if let Some(entry) =
            usize::try_from(revision - self.first).ok().and_then(|at| self.entries.get_mut(at))
        {
            *entry = EventLogEntry::Events(events);
        }
    }

    pub(super) fn get(&self, revision: Revision) -> Option<&EventLogEntry> {
        self.entries.get(usize::try_from(revision - self.first).ok()?)
    }

    /// Reduces the oldest full entry to its keys if its revision is before `end`, and returns its events.
    pub(super) fn reduce_to_keys(&mut self, end: Revision) -> Option<Box<[Event]>> {
        if self.reduced_end() >= end {
            return None;
        }
        let entry = self.entries.get_mut(self.reduced)?;
        let EventLogEntry::Events(events) = entry else { return None };
        let events = std::mem::take(events);
        *entry = EventLogEntry::Keys(events.iter().map(|event| event.kv.key.clone()).collect());
        self.reduced += 1;
        Some(events)
    }

    pub(super) fn pop(&mut self) -> Option<EventLogEntry> {
        let entry = self.entries.pop_front()?;
        self.first += 1;
        self.reduced = self.reduced.saturating_sub(1);
        Some(entry)
    }
}
