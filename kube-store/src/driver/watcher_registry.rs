//! Tracks a store's watchers and which of them have pending events.
//!
//! Watchers have no queues. Each keeps only the first revision that it has yet to report, and reads its
//! events from the MVCC history. A slow watcher therefore costs nothing until compaction overtakes it, and is
//! then cancelled.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::task::Waker;

use super::range_index::RangeIndex;
use crate::mvcc::MvccState;
use crate::{Event, EventFilter, KeyRange, Revision, WatchRequest};

/// All watchers of a store, indexed by key or key range.
#[derive(Debug, Default)]
pub(crate) struct WatcherRegistry {
    slots: HashMap<u64, RegisteredWatcher>,
    ranges: RangeIndex,
    /// Watchers whose progress notification is deferred until the store reaches their start revision, ordered
    /// by that revision.
    deferred_progress: BTreeSet<(Revision, u64)>,
    next_id: u64,
    closed: bool,
}

/// The registry's state for one watcher.
#[derive(Debug)]
struct RegisteredWatcher {
    range: KeyRange,
    filter: EventFilter,
    /// The watch's start revision.
    start: Revision,
    /// The first matching revision that the watcher has not consumed.
    pending: Option<Revision>,
    progress_requested: bool,
    progress_notify: bool,
    waker: Option<Waker>,
}

/// The result of polling the registry for one watcher.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WatcherPollResult {
    /// Nothing is pending; the watcher's waker is registered.
    Nothing,
    /// Events are pending, starting at this revision.
    Events(Revision),
    /// A progress notification is due.
    Progress,
    /// The store is closed.
    Closed,
}

impl RegisteredWatcher {
    fn matches(&self, event: &Event) -> bool {
        event.kv.mod_revision >= self.start && self.filter.admits(event.kind)
    }

    fn mark_pending(&mut self, revision: Revision, woken: &mut Vec<Waker>) {
        self.pending.get_or_insert(revision);
        woken.extend(self.waker.take());
    }
}

impl WatcherRegistry {
    /// Registers a watcher that starts at revision `start`. `visible` is the store's current revision.
    pub(crate) fn add(&mut self, request: &WatchRequest, start: Revision, visible: Revision) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.ranges.insert(id, &request.range);
        let slot = RegisteredWatcher {
            range: request.range.clone(),
            filter: request.filter,
            start,
            pending: (start <= visible).then_some(start),
            progress_requested: false,
            progress_notify: request.progress_notify,
            waker: None,
        };
        self.slots.insert(id, slot);
        id
    }

    pub(crate) fn remove(&mut self, id: u64) {
        let Some(slot) = self.slots.remove(&id) else { return };
        self.ranges.remove(id, &slot.range);
        self.deferred_progress.remove(&(slot.start, id));
    }

    pub(crate) fn watcher_count(&self) -> u64 {
        self.slots.len() as u64
    }

    /// Marks the watchers that match events in `revisions` as pending, and returns their wakers.
    pub(crate) fn publish(&mut self, state: &MvccState, revisions: RangeInclusive<Revision>) -> Vec<Waker> {
        let mut woken = Vec::new();
        if self.slots.is_empty() {
            return woken;
        }
        while let Some((start, id)) = self.deferred_progress.first().copied()
            && start <= revisions.end() + 1
        {
            self.deferred_progress.pop_first();
            woken.extend(self.slots.get_mut(&id).and_then(|slot| slot.waker.take()));
        }
        for revision in revisions {
            for event in state.events(revision).unwrap_or_default().iter() {
                for id in self.ranges.containing(&event.kv.key) {
                    if let Some(slot) = self.slots.get_mut(&id)
                        && slot.matches(event)
                    {
                        slot.mark_pending(revision, &mut woken);
                    }
                }
            }
        }
        woken
    }

    /// Takes the watcher's pending work, or registers `waker` if there is none. `visible` is the store's
    /// current revision.
    pub(crate) fn take_pending(&mut self, id: u64, waker: &Waker, visible: Revision) -> WatcherPollResult {
        let Some(slot) = self.slots.get_mut(&id) else { return WatcherPollResult::Closed };
        if let Some(from) = slot.pending.take() {
            return WatcherPollResult::Events(from);
        }
        if self.closed {
            return WatcherPollResult::Closed;
        }
        if slot.progress_requested {
            if slot.start <= visible + 1 {
                slot.progress_requested = false;
                return WatcherPollResult::Progress;
            }
            // Defer the progress notification until the store reaches the watch's start revision: an earlier
            // revision would make the client resume from before its start.
            self.deferred_progress.insert((slot.start, id));
        }
        slot.waker = Some(waker.clone());
        WatcherPollResult::Nothing
    }

    /// Marks a watcher's revisions from `from` onwards as pending again, after it has read only part of its events.
    pub(crate) fn requeue(&mut self, id: u64, from: Revision) {
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.pending = Some(from);
        }
    }

    /// Requests a progress notification from one watcher.
    pub(crate) fn request_progress(&mut self, id: u64) -> Option<Waker> {
        let slot = self.slots.get_mut(&id)?;
        slot.progress_requested = true;
        slot.waker.take()
    }

    /// Requests a progress notification from every watcher with `progress_notify`. Returns `None` if there is
    /// no such watcher.
    pub(crate) fn request_progress_all(&mut self) -> Option<Vec<Waker>> {
        let mut any = false;
        let mut woken = Vec::new();
        for slot in self.slots.values_mut().filter(|slot| slot.progress_notify) {
            any = true;
            slot.progress_requested = true;
            woken.extend(slot.waker.take());
        }
        any.then_some(woken)
    }

    /// Whether any watcher has `progress_notify` set.
    pub(crate) fn has_progress_watchers(&self) -> bool {
        self.slots.values().any(|slot| slot.progress_notify)
    }

    /// Makes every watcher reread the history from `revision`, so that it detects a gap there.
    pub(crate) fn rewind(&mut self, revision: Revision) -> Vec<Waker> {
        let mut woken = Vec::new();
        self.slots.values_mut().for_each(|slot| slot.mark_pending(revision.max(slot.start), &mut woken));
        woken
    }

    /// Ends all watches once they have consumed their pending events.
    pub(crate) fn close(&mut self) {
        self.closed = true;
        self.slots.values_mut().filter_map(|slot| slot.waker.take()).for_each(Waker::wake);
    }
}
