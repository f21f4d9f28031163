//! The pure part: objects, ring, watchers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kube_store::Revision;
use tokio::sync::mpsc;

use super::ahead::{Ahead, Near};
use super::counts::Counts;
use super::entry::{Change, ChangeKind, Entry, Filter};
use super::watcher::{Delivery, Watcher};
use crate::error::{Error, Result};

/// Where a watch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// With the objects there are.
    Current,
    /// After this revision.
    After(Revision),
    /// With what comes next.
    Now,
}

#[derive(Debug)]
struct Listener {
    filter: Arc<Filter>,
    sender: mpsc::Sender<Delivery>,
    /// Bytes in the queue, and how many there may be before the next change.
    waiting: Arc<AtomicUsize>,
    budget: usize,
    bookmarks: bool,
    after: Revision,
}

/// How much a cache holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) objects: usize,
    /// Of the objects as clients read them, and of recent changes.
    pub(crate) bytes: usize,
    pub(crate) history: usize,
    pub(crate) watchers: usize,
    /// 0 before the first list is there.
    pub(crate) revision: Revision,
    pub(crate) counts: Counts,
}

/// What may wait for one watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct Queue {
    pub(super) changes: usize,
    pub(super) bytes: usize,
}

/// The objects of one kind at a revision, and how they came to be.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) revision: Revision,
    objects: BTreeMap<Bytes, Arc<Entry>>,
    /// What clients read of all objects together.
    bytes: usize,
    ring: VecDeque<Change>,
    ring_bytes: usize,
    /// Changes up to this one are forgotten.
    forgotten: Revision,
    listeners: Vec<Listener>,
    /// How many of them wanted the last change.
    crowd: Arc<AtomicUsize>,
    ahead: Ahead,
    /// Whether a watch of the store brings what changes.
    is_followed: bool,
    has_ended: bool,
    counts: Counts,
}

impl State {
    /// Forgets everything and begins no watch any more.
    pub(super) fn end(&mut self) {
        *self = Self { revision: self.revision, has_ended: true, ..Self::default() };
    }

    /// Refuses when it has ended: there are no objects then, which says nothing about those in the store.
    pub(super) fn goes_on(&self) -> Result<()> {
        if self.has_ended {
            // Who asks again finds what came instead, or that there is nothing.
            let message = "the resource was changed meanwhile, please try again";
            return Err(Error::Unavailable(message.to_owned()));
        }
        Ok(())
    }

    /// Begins anew from a list; whoever watched is cut, since changes may have been missed.
    pub(super) fn reset(&mut self, revision: Revision, entries: impl IntoIterator<Item = Arc<Entry>>) {
        self.objects = entries.into_iter().map(|e| (e.key.clone(), e)).collect();
        self.bytes = self.objects.values().map(|entry| entry.length()).sum();
        self.ring.clear();
        self.ring_bytes = 0;
        self.listeners.clear();
        self.counts.lists += 1;
        (self.revision, self.forgotten) = (revision, revision);
        self.ahead.reached(revision);
        self.is_followed = true;
    }

    /// Nothing tells what changes until it begins anew: what is here may get as old as it likes.
    pub(super) fn lose(&mut self) {
        self.is_followed = false;
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Arc<Entry>> {
        self.objects.get(key)
    }

    /// The same, unless the store has been lost.
    pub(super) fn newest(&self, key: &[u8]) -> Option<&Arc<Entry>> {
        self.get(key).filter(|_| self.is_followed)
    }

    pub(super) fn may_have(&self, prefix: &[u8]) -> bool {
        let mut from = self.objects.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        self.revision == 0
            || self.ahead.touches(prefix)
            || from.next().is_some_and(|(key, _)| key.starts_with(prefix))
    }

    /// Takes a write of this server into account, unless it shows already.
    pub(super) fn wrote(&mut self, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        if revision > self.revision && !self.has_ended {
            self.ahead.wrote(key, revision, stored);
        }
    }

    /// Whether everything that this server has written is here.
    fn is_whole(&self) -> bool {
        self.is_followed && self.ahead.is_whole(self.revision)
    }

    /// Whether the watch has brought everything that this server has written.
    pub(super) fn shows_own(&self) -> bool {
        self.is_whole() && !self.ahead.touches(b"")
    }

    /// The object with everything that this server has written; `None`: it is not here.
    pub(super) fn near(&self, key: &[u8]) -> Option<Near> {
        if !self.is_whole() {
            return None;
        }
        let shown = || self.objects.get(key).map(|entry| Near::served(entry.revision, entry.bytes()));
        self.ahead.get(key).unwrap_or_else(shown)
    }

    /// All objects below a prefix with their keys; `None`: some may be missing.
    pub(super) fn all_near(&self, prefix: &Bytes) -> Option<Vec<(Bytes, Near)>> {
        if !self.is_whole() || self.ahead.touches(prefix) {
            return None;
        }
        let from = (Bound::Included(prefix.clone()), Bound::Unbounded);
        let range = self.objects.range::<Bytes, _>(from).take_while(|(key, _)| key.starts_with(prefix));
        Some(range.map(|(key, e)| (key.clone(), Near::served(e.revision, e.bytes()))).collect())
    }

    pub(super) fn apply(&mut self, change: Change, budget: usize) {
        let (before, length) = match change.kind {
            ChangeKind::Deleted => (self.objects.remove(&change.entry.key), 0),
            _ => {
                let length = change.entry.length();
                (self.objects.insert(change.entry.key.clone(), Arc::clone(&change.entry)), length)
            }
        };
        self.bytes = (self.bytes + length).saturating_sub(before.map_or(0, |entry| entry.length()));
        self.revision = change.revision;
        self.counts.changes += 1;
        let (cut, mut crowd) = (&mut self.counts.cut, 0);
        self.listeners.retain(|l| {
            let stays = l.offer(&change, &mut crowd);
            *cut += u64::from(!stays && !l.sender.is_closed());
            stays
        });
        self.crowd.store(crowd, Ordering::Relaxed);
        self.ring_bytes += change.entry.size();
        self.ring.push_back(change);
        while self.ring_bytes > budget && self.ring.len() > 1 {
            let Some(old) = self.ring.pop_front() else { break };
            self.ring_bytes = self.ring_bytes.saturating_sub(old.entry.size());
            self.forgotten = old.revision;
        }
    }

    /// How much there is.
    pub(super) fn sizes(&self) -> Sizes {
        let (objects, watchers) = (self.objects.len(), self.listeners.len());
        let (bytes, history, revision, counts) = (self.bytes, self.ring_bytes, self.revision, self.counts);
        Sizes { objects, bytes, history, watchers, revision, counts }
    }

    /// Bytes that wait for watchers.
    pub(super) fn queued(&self) -> usize {
        self.listeners.iter().map(|listener| listener.waiting.load(Ordering::Relaxed)).sum()
    }

    /// Ends all watches. Who still wants to know begins again.
    pub(super) fn cut(&mut self) {
        self.listeners.clear();
    }

    /// Everything up to this revision is known.
    pub(super) fn progress(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
        self.ahead.reached(self.revision);
    }

    /// Tells the watchers that asked for it how far they are.
    pub(super) fn bookmark(&mut self) {
        let revision = self.revision;
        self.listeners.retain(|l| {
            let due = l.bookmarks && revision > l.after;
            !l.sender.is_closed() && (!due || l.sender.try_send(Delivery::Bookmark(revision)).is_ok())
        });
    }

    /// The objects that match, after a key, up to a limit; and whether there are more. The count of the rest is exact
    /// only for filters without selectors.
    pub(super) fn list(&self, filter: &Filter, limit: usize) -> (Vec<Arc<Entry>>, usize) {
        let from = (Bound::Included(filter.prefix.clone()), Bound::Unbounded);
        let range = self.objects.range::<Bytes, _>(from).map(|(_, e)| e);
        let mut matching =
            range.take_while(|e| e.key.starts_with(&filter.prefix)).filter(|e| filter.matches(e));
        if limit == 0 {
            return (matching.cloned().collect(), 0);
        }
        let page: Vec<_> = matching.by_ref().take(limit).cloned().collect();
        (page, matching.count())
    }

    pub(super) fn watch(
        &mut self,
        filter: Filter,
        start: Start,
        bookmarks: bool,
        queue: Queue,
    ) -> Result<Watcher> {
        self.goes_on()?;
        let filter = Arc::new(filter);
        let (initial, after) = match start {
            Start::Current => {
                let (entries, _) = self.list(&filter, 0);
                (entries.into_iter().map(|e| Delivery::Change(ChangeKind::Added, e)).collect(), self.revision)
            }
            Start::Now => (VecDeque::new(), self.revision),
            Start::After(revision) if revision < self.forgotten => {
                let (asked, oldest) = (revision, self.forgotten);
                return Err(Error::Expired(format!("too old resource version: {asked} ({oldest})")));
            }
            Start::After(revision) => {
                let missed = self.ring.iter().filter(|c| c.revision > revision);
                let missed = missed.filter_map(|c| filter.deliver(c)).map(|(k, e)| Delivery::Change(k, e));
                (missed.collect(), revision.max(self.revision))
            }
        };
        self.counts.initial += initial.len() as u64;
        let (sender, receiver) = mpsc::channel(queue.changes);
        let (waiting, budget) = (Arc::new(AtomicUsize::new(0)), queue.bytes);
        let watcher =
            Watcher::new(self.revision, initial, receiver, Arc::clone(&waiting), Arc::clone(&self.crowd));
        self.listeners.push(Listener { filter, sender, waiting, budget, bookmarks, after });
        Ok(watcher)
    }
}

impl Listener {
    /// Hands over a change that it wants; `false` when it is gone or does not keep up.
    fn offer(&self, change: &Change, crowd: &mut usize) -> bool {
        if change.revision <= self.after {
            return !self.sender.is_closed();
        }
        match self.filter.deliver(change) {
            Some((kind, entry)) => {
                *crowd += 1;
                let fits = self.waiting.fetch_add(entry.size(), Ordering::Relaxed) <= self.budget;
                fits && self.sender.try_send(Delivery::Change(kind, entry)).is_ok()
            }
            None => !self.sender.is_closed(),
        }
    }
}
