//! The pure part: objects, history, watchers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kube_api_schema::dated::Dated;
use kube_api_schema::error::{Error, Result};
use kube_store::{KeyValue, Packer, Revision};
use tokio::time::Instant;

use super::ahead::Ahead;
use super::audience::Audience;
use super::change::{Change, ChangeKind};
use super::counts::Counts;
use super::entry::Entry;
use super::feed::Queue;
use super::fields::Fields;
use super::filter::Filter;
use super::history::History;
use super::lent::Lent;
use super::past::AT_HAND;
use super::tally::Tally;
use super::watcher::{Delivery, Watcher};

/// Where a watch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// With the objects there are.
    Current,
    /// After this revision.
    After(Revision),
    /// With what comes next.
    Now,
}

/// How much a cache holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sizes {
    pub objects: usize,
    /// Of the objects as clients read them, and of recent changes.
    pub bytes: usize,
    pub history: usize,
    pub watchers: usize,
    /// 0 before the first list is there.
    pub revision: Revision,
    pub counts: Counts,
}

/// The objects of one kind at a revision, and how they came to be.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) revision: Revision,
    objects: BTreeMap<Bytes, Arc<Entry>>,
    fields: Fields,
    /// Whether `objects` stays empty.
    is_hollow: bool,
    tally: Tally,
    /// For objects whose last change is forgotten, if they are packed.
    packer: Option<Packer>,
    pub(super) history: History,
    pub(super) lent: Lent,
    audience: Audience,
    /// How many of them wanted the last change.
    crowd: Arc<AtomicUsize>,
    pub(super) ahead: Ahead,
    /// Whether a watch of the store brings what changes.
    is_followed: bool,
    has_ended: bool,
    counts: Counts,
}

impl State {
    pub(super) fn new(is_hollow: bool, packs: bool) -> Self {
        Self { is_hollow, packer: packs.then(Packer::default), ..Self::default() }
    }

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
        (self.tally, self.fields) = Default::default();
        let kept = entries.into_iter().inspect(|entry| self.tally.add(entry)).filter(|_| !self.is_hollow);
        let mut packed = |entry: &Entry| entry.packed(self.packer.as_mut()?).map(Arc::new);
        self.objects = kept.map(|entry| (entry.key.clone(), packed(&entry).unwrap_or(entry))).collect();
        self.cut();
        self.counts.lists += 1;
        (self.revision, self.history) = (revision, History::after(revision));
        self.ahead.reached(revision);
        self.follow();
    }

    /// Nothing tells what changes from now on: what is here may get as old as it likes. Says whether something did.
    pub(super) fn lose(&mut self) -> bool {
        std::mem::take(&mut self.is_followed)
    }

    /// A watch tells what changes from now on.
    pub(super) fn follow(&mut self) {
        self.is_followed = true;
    }

    /// Whether these versions of these objects are all that is here.
    pub(super) fn has_just(&self, objects: &[KeyValue]) -> bool {
        let here = self.objects.iter().map(|(key, entry)| (key, entry.revision()));
        let there = objects.iter().map(|object| (&object.key, object.mod_revision));
        if self.is_hollow { self.tally.fits(objects) } else { here.eq(there) }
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
            || !self.ahead.is_whole(self.revision)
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
    pub(super) fn near(&self, key: &[u8]) -> Option<Dated> {
        if !self.is_whole() {
            return None;
        }
        let shown = || self.objects.get(key).map(|entry| entry.object());
        self.ahead.get(key).unwrap_or_else(shown)
    }

    /// All objects below a prefix with their keys; `None`: some may be missing.
    pub(super) fn all_near(&self, prefix: &Bytes) -> Option<Vec<(Bytes, Dated)>> {
        if !self.is_whole() || self.ahead.touches(prefix) {
            return None;
        }
        let from = (Bound::Included(prefix.clone()), Bound::Unbounded);
        let range = self.objects.range::<Bytes, _>(from).take_while(|(key, _)| key.starts_with(prefix));
        Some(range.map(|(key, e)| (key.clone(), e.object())).collect())
    }

    pub(super) fn apply(&mut self, change: Change, budget: usize) {
        let after = (change.kind != ChangeKind::Deleted).then_some(&change.entry);
        let before = match after {
            _ if self.is_hollow => change.previous.clone(),
            Some(entry) => self.objects.insert(entry.key.clone(), Arc::clone(entry)),
            None => self.objects.remove(&change.entry.key),
        };
        self.fields.replace(before.as_ref(), after);
        before.inspect(|entry| self.tally.remove(entry));
        after.inspect(|entry| self.tally.add(entry));
        self.revision = change.revision;
        self.counts.changes += 1;
        let reach = self.audience.tell(&change);
        self.counts.cut += reach.cut as u64;
        self.crowd.store(reach.told, Ordering::Relaxed);
        let budget = budget.max(self.held() / AT_HAND);
        self.history.push(change, budget, packing(&mut self.objects, &mut self.packer));
    }

    /// The bytes that a list of everything takes from here. The longer that takes, the further back its watch has to start.
    pub(super) fn held(&self) -> usize {
        if self.is_hollow { 0 } else { self.tally.bytes }
    }

    /// Forgets the changes that are old.
    pub(super) fn age(&mut self, now: Instant) {
        self.history.age(now, packing(&mut self.objects, &mut self.packer));
        self.lent.sweep();
    }

    /// How much there is.
    pub(super) fn sizes(&self) -> Sizes {
        let (objects, watchers) = (self.tally.objects, self.audience.watchers());
        let (bytes, history, revision, counts) =
            (self.tally.bytes, self.history.bytes, self.revision, self.counts);
        Sizes { objects, bytes, history, watchers, revision, counts }
    }

    /// Bytes that wait for watchers.
    pub(super) fn queued(&self) -> usize {
        self.audience.queued()
    }

    /// Ends all watches. Who still wants to know begins again.
    pub(super) fn cut(&mut self) {
        self.audience = Audience::default();
    }

    /// Everything up to this revision is known.
    pub(super) fn progress(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
        self.ahead.reached(self.revision);
    }

    /// Tells the watchers that asked for it how far they are.
    pub(super) fn bookmark(&mut self) {
        self.counts.cut += self.audience.bookmark(self.revision).cut as u64;
    }

    /// The objects that match, after a key, up to a limit; and whether there are more. The count of the rest is exact
    /// only for filters without selectors.
    pub(super) fn list(&mut self, filter: &Filter, limit: usize) -> (Vec<Arc<Entry>>, usize) {
        if let Some(keys) = self.fields.candidates(filter, self.objects.values()) {
            return page(keys.filter_map(|key| self.objects.get(key)), filter, limit);
        }
        let from = (Bound::Included(filter.prefix.clone()), Bound::Unbounded);
        page(self.objects.range::<Bytes, _>(from).map(|(_, entry)| entry), filter, limit)
    }

    pub(super) fn watch(
        &mut self,
        filter: Filter,
        start: Start,
        bookmarks: bool,
        queue: Queue,
    ) -> Result<Watcher> {
        self.goes_on()?;
        let (initial, after) = match start {
            Start::Current => {
                (self.list(&filter, 0).0.into_iter().map(Delivery::added).collect(), self.revision)
            }
            Start::Now => (VecDeque::new(), self.revision),
            Start::After(revision) => {
                let missed = self.history.since(revision)?;
                let missed = missed.filter_map(|c| Some(Delivery::Change(c.told(filter.view(c)?))));
                (missed.collect(), revision.max(self.revision))
            }
        };
        self.counts.initial += initial.len() as u64;
        let source = self.audience.source(filter, bookmarks, queue);
        Ok(Watcher::new([self.revision, after], initial, source, Arc::clone(&self.crowd)))
    }
}

/// `candidates` are in the order of their keys, from the filter's prefix on.
fn page<'a>(
    candidates: impl Iterator<Item = &'a Arc<Entry>>,
    filter: &Filter,
    limit: usize,
) -> (Vec<Arc<Entry>>, usize) {
    let below = candidates.take_while(|entry| entry.key.starts_with(&filter.prefix));
    let mut matching = below.filter(|entry| filter.matches(entry));
    let page = matching.by_ref().take(if limit == 0 { usize::MAX } else { limit }).cloned().collect();
    let is_exact = filter.labels.is_empty() && filter.fields.is_empty();
    (page, if limit == 0 { 0 } else { matching.take(if is_exact { usize::MAX } else { 1 }).count() })
}

/// Packs the object of a change that is forgotten, unless it has changed again.
fn packing(objects: &mut BTreeMap<Bytes, Arc<Entry>>, packer: &mut Option<Packer>) -> impl FnMut(Change) {
    move |Change { entry, .. }| {
        if let Some(packer) = packer
            && let Some(kept) = objects.get_mut(&entry.key).filter(|kept| Arc::ptr_eq(kept, &entry))
            && let Some(packed) = entry.packed(packer)
        {
            *kept = Arc::new(packed);
        }
    }
}
