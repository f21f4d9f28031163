//! Tracks a store's watchers and which of them have pending events.
//!
//! Watchers have no queues. Each keeps only the first revision that it has yet to report, and reads its
//! events from the MVCC history. A slow watcher therefore costs nothing until compaction overtakes it, and is
//! then cancelled. Only a compaction by size, which others' large writes can bring about within milliseconds, first
//! saves a limited backlog for it.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::task::Waker;

use super::range_index::RangeIndex;
use super::watcher::event_size;
use crate::mvcc::MvccState;
use crate::{Event, EventFilter, KeyRange, Revision, WatchRequest, WatchResponse};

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
    /// The events before `pending` that were saved from a compaction, and their size.
    backlog: Vec<WatchResponse>,
    backlog_bytes: usize,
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
    /// These events were saved from a compaction.
    Backlog(Vec<WatchResponse>),
    /// A progress notification is due.
    Progress,
    /// The store is closed.
    Closed,
}

impl RegisteredWatcher {
    fn matches(&self, event: &Event) -> bool {
        event.kv.mod_revision >= self.start && self.filter.admits(event.kind)
    }

    /// Moves the pending events from `from` up to the compaction revision to the backlog, as far as they fit in `limit` bytes.
    fn save_backlog(&mut self, state: &MvccState, from: Revision, limit: usize) {
        for revision in from..state.compacted() {
            if state.touches(revision, &self.range) {
                let all = state.events(revision).unwrap_or_default();
                let watched =
                    all.iter().filter(|event| self.matches(event) && self.range.contains(&event.kv.key));

                // The watcher stays pending before the compaction, and is cancelled after its backlog.
                let bytes = self.backlog_bytes + watched.clone().map(event_size).sum::<usize>();
                if bytes > limit {
                    return;
                }
                let events = watched.cloned().collect();
                self.backlog.push(WatchResponse { revision, events });
                self.backlog_bytes = bytes;
            }
            self.pending = Some(revision + 1);
        }
    }

    fn mark_pending(&mut self, revision: Revision, woken: &mut Vec<Waker>) {
        self.pending.get_or_insert(revision);
        self.take_waker(woken);
    }

    /// Moves the waker to `woken`, if the watcher is waiting.
    fn take_waker(&mut self, woken: &mut Vec<Waker>) {
        if let Some(waker) = self.waker.take() {
            woken.push(waker);
        }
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
            pending: if start <= visible { Some(start) } else { None },
            backlog: Vec::new(),
            backlog_bytes: 0,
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
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.take_waker(&mut woken);
            }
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
        if !slot.backlog.is_empty() {
            slot.backlog_bytes = 0;
            return WatcherPollResult::Backlog(std::mem::take(&mut slot.backlog));
        }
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

    /// Saves up to `limit` bytes of events for each watcher that the last compaction has overtaken. That compaction must
    /// not have been swept yet, and `previous` is the one before it.
    pub(crate) fn save_overtaken(&mut self, state: &MvccState, previous: Revision, limit: usize) {
        let oldest = previous.max(state.first_revision());
        for slot in self.slots.values_mut() {
            if let Some(from) = slot.pending.filter(|from| *from >= oldest) {
                slot.save_backlog(state, from, limit);
            }
        }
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

    /// Requests a progress notification from every watcher with `progress_notify`.
    pub(crate) fn request_progress_all(&mut self) -> Vec<Waker> {
        let mut woken = Vec::new();
        for slot in self.slots.values_mut().filter(|slot| slot.progress_notify) {
            slot.progress_requested = true;
            slot.take_waker(&mut woken);
        }
        woken
    }

    /// Whether any watcher has `progress_notify` set.
    pub(crate) fn has_progress_watchers(&self) -> bool {
        self.slots.values().any(|slot| slot.progress_notify)
    }

    /// Makes every watcher reread the history from `revision`, so that it detects a gap there.
    pub(crate) fn rewind(&mut self, revision: Revision) -> Vec<Waker> {
        let mut woken = Vec::new();
        for slot in self.slots.values_mut() {
            slot.mark_pending(revision.max(slot.start), &mut woken);
        }
        woken
    }

    /// Ends all watches once they have consumed their pending events.
    pub(crate) fn close(&mut self) {
        self.closed = true;
        for waker in self.slots.values_mut().filter_map(|slot| slot.waker.take()) {
            waker.wake();
        }
    }
}
