//! The events of every kept revision, in order.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::{Event, Revision};

/// What one transaction did.
#[derive(Debug)]
pub(super) enum Entry {
    Events(Box<[Event]>),
    /// Only to which keys; their histories know the rest.
    Keys(Box<[Bytes]>),
}

impl Entry {
    /// The key of the event with this number.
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

/// A queue of transactions; revisions have no gaps, so finding one is an index.
#[derive(Debug)]
pub(crate) struct Log {
    first: Revision,
    /// So many entries at the front have only keys.
    reduced: usize,
    entries: VecDeque<Entry>,
}

impl Log {
    /// An empty log whose next entry is `first`.
    pub(crate) fn starting_at(first: Revision) -> Self {
        Self { first, reduced: 0, entries: VecDeque::new() }
    }

    /// Revision of the oldest entry, or of the next one when there is none.
    pub(crate) fn first(&self) -> Revision {
        self.first
    }

    pub(crate) fn next(&self) -> Revision {
        self.first + self.entries.len() as Revision
    }

    pub(crate) fn push(&mut self, events: Box<[Event]>) {
        self.entries.push_back(Entry::Events(events));
    }

    pub(super) fn get(&self, revision: Revision) -> Option<&Entry> {
        self.entries.get(usize::try_from(revision - self.first).ok()?)
    }

    /// The events of a revision, if they are here.
    pub(super) fn events_mut(&mut self, revision: Revision) -> Option<&mut [Event]> {
        match self.entries.get_mut(usize::try_from(revision - self.first).ok()?)? {
            Entry::Events(events) => Some(events),
            Entry::Keys(_) => None,
        }
    }

    /// Takes the events out of the oldest entry that has them, if that is before `end`.
    pub(super) fn reduce(&mut self, end: Revision) -> Option<Box<[Event]>> {
        let is_due = self.first + (self.reduced as Revision) < end;
        let entry = self.entries.get_mut(self.reduced).filter(|_| is_due)?;
        let Entry::Events(events) = entry else { return None };
        let events = std::mem::take(events);
        *entry = Entry::Keys(events.iter().map(|event| event.kv.key.clone()).collect());
        self.reduced += 1;
        Some(events)
    }

    pub(super) fn pop(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        (self.first, self.reduced) = (self.first + 1, self.reduced.saturating_sub(1));
        Some(entry)
    }
}
