//! The watch cache's state, without I/O: objects, change history and watchers.
#![expect(missing_docs, reason = "internal")]

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::internal::ValueCompressor;
use kube_store::{KeyValue, Revision};
use tokio::time::Instant;

use super::broadcast_queue::WatchQueueLimits;
use super::change::{ObjectChange, WatchEventType};
use super::counts::WatchCacheCounters;
use super::decoded_sizes::DecodedSizes;
use super::dispatcher::WatchDispatcher;
use super::entry::CacheEntry;
use super::field_index::FieldIndexes;
use super::filter::ObjectFilter;
use super::history::ChangeHistory;
use super::memory_budget::CacheMemoryAccount;
use super::pending_writes::PendingWrites;
use super::replay::IN_MEMORY_HISTORY_DIVISOR;
use super::totals::CachedObjectTotals;
use super::watcher::{CacheWatcher, WatchMessage};
use super::weak_entries::WeakCacheEntries;

/// The limit that asks for all objects, as in the `limit` parameter of a list request.
const NO_LIMIT: usize = 0;

/// The starting point of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchStart {
    /// Send an `ADDED` event for each existing object, and then later changes.
    Current,
    /// Send the changes after this revision.
    After(Revision),
    /// Send only future changes.
    Now,
}

/// The sizes and counters of a watch cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchCacheStats {
    pub objects: usize,
    /// The size in bytes of the objects as served to clients, and of the change history.
    pub bytes: usize,
    pub history: usize,
    pub watchers: usize,
    /// The cache's revision, which is 0 before the initial list.
    pub revision: Revision,
    pub counts: WatchCacheCounters,
}

/// The objects of one resource at a revision, with their recent changes and watchers.
#[derive(Debug, Default)]
pub(crate) struct WatchCacheState {
    pub(super) revision: Revision,
    objects: BTreeMap<Bytes, Arc<CacheEntry>>,
    fields: FieldIndexes,
    /// Whether the cache keeps only changes, so that `objects` stays empty.
    is_history_only: bool,
    pub(super) totals: CachedObjectTotals,
    /// The compressor for objects whose last change has been evicted from the history. `None` if compression
    /// is disabled.
    packer: Option<ValueCompressor>,
    /// The objects of the last list that are still to be compressed, if any.
    unpacked: Option<UnpackedObjects>,
    pub(super) history: ChangeHistory,
    pub(super) weak_entries: WeakCacheEntries,
    dispatcher: WatchDispatcher,
    /// The number of watchers that received the last change.
    last_fanout: Arc<AtomicUsize>,
    pub(super) pending_writes: PendingWrites,
    /// Whether a watch on the store is currently delivering changes.
    is_connected: bool,
    is_stopped: bool,
    counts: WatchCacheCounters,
}

/// The part of a list that has not been compressed yet.
#[derive(Debug)]
struct UnpackedObjects {
    listed_at: Revision,
    first_key: Bytes,
}

impl WatchCacheState {
    pub(super) fn new(is_history_only: bool, packs: bool, memory: Arc<CacheMemoryAccount>) -> Self {
        let packer = if packs { Some(ValueCompressor::default()) } else { None };
        Self { is_history_only, packer, dispatcher: WatchDispatcher::new(memory), ..Self::default() }
    }

    /// Drops all state and rejects new watches.
    pub(super) fn stop(&mut self) {
        self.dispatcher.memory.set_history(0);
        self.remove_decoded_sizes();
        *self = Self { revision: self.revision, is_stopped: true, ..Self::default() };
    }

    /// Fails if the cache has stopped. It is then empty, regardless of what the store holds.
    pub(super) fn ensure_running(&self) -> Result<()> {
        if self.is_stopped {
            // When the client retries, it reaches the resource's new cache, or learns that the resource was
            // removed.
            let message = "the resource was changed meanwhile, please try again";
            return Err(Error::Unavailable(message.to_owned()));
        }
        Ok(())
    }

    /// Replaces the contents with a fresh list. Terminates all watchers, since they may have missed changes.
    pub(super) fn reset(&mut self, revision: Revision, entries: impl IntoIterator<Item = Arc<CacheEntry>>) {
        self.remove_decoded_sizes();
        self.totals = CachedObjectTotals::default();
        self.fields = FieldIndexes::default();

        let mut objects = Vec::new();
        for entry in entries {
            self.totals.add(&entry);
            if !self.is_history_only {
                self.decoded_sizes().replace(None, Some(&entry));
                objects.push((entry.key.clone(), entry));
            }
        }
        // A map is built faster and denser from all of its entries at once.
        self.objects = objects.into_iter().collect();

        self.unpacked = Some(UnpackedObjects { listed_at: revision, first_key: Bytes::new() });
        self.terminate_watchers();
        self.counts.lists += 1;
        self.revision = revision;
        self.history = ChangeHistory::starting_after(revision);
        self.pending_writes.advance_to(revision);
        self.mark_connected();
    }

    /// Resets a history-only cache, which needs only the totals of a list and so decodes nothing.
    pub(super) fn reset_to_totals(&mut self, revision: Revision, objects: Vec<KeyValue>) {
        self.reset(revision, []);
        self.totals = CachedObjectTotals::of_stored(objects);
    }

    /// Compresses up to `budget` objects of the last list. Returns whether none is left.
    pub(super) fn pack_listed(&mut self, budget: usize) -> bool {
        let Some(UnpackedObjects { listed_at, first_key }) = self.unpacked.take() else { return true };
        let Some(packer) = &mut self.packer else { return true };

        let mut objects = self.objects.range_mut(first_key..);
        for (_, entry) in objects.by_ref().take(budget) {
            // An object that has changed since the list is compressed when its change leaves the history.
            if entry.revision() <= listed_at
                && let Some(packed) = entry.packed(packer)
            {
                *entry = Arc::new(packed);
            }
        }
        self.unpacked = objects.next().map(|(key, _)| UnpackedObjects { listed_at, first_key: key.clone() });
        self.unpacked.is_none()
    }

    /// Marks the store's watch as disconnected, so the cache may become arbitrarily stale. Returns whether it
    /// was connected.
    pub(super) fn mark_disconnected(&mut self) -> bool {
        std::mem::take(&mut self.is_connected)
    }

    /// Marks the store's watch as connected.
    pub(super) fn mark_connected(&mut self) {
        self.is_connected = true;
    }

    /// Returns whether the cache holds exactly these keys at these revisions.
    pub(super) fn matches_exactly(&self, objects: &[KeyValue]) -> bool {
        let cached = self.objects.iter().map(|(key, entry)| (key, entry.revision()));
        let stored = objects.iter().map(|object| (&object.key, object.mod_revision));
        if self.is_history_only { self.totals.matches(objects) } else { cached.eq(stored) }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Arc<CacheEntry>> {
        self.objects.get(key)
    }

    /// Returns the entry for `key`, or `None` while the store's watch is disconnected.
    pub(super) fn get_latest(&self, key: &[u8]) -> Option<&Arc<CacheEntry>> {
        if self.is_connected { self.get(key) } else { None }
    }

    /// Returns false only if it is certain that no key exists under `prefix`.
    pub(super) fn may_contain_prefix(&self, prefix: &[u8]) -> bool {
        // Any key may be missing before the initial list, or after pending writes were discarded.
        let has_listed = self.revision != 0;
        if !has_listed || !self.pending_writes.is_complete(self.revision) {
            return true;
        }

        let mut from = self.objects.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        self.pending_writes.contains_prefix(prefix)
            || from.next().is_some_and(|(key, _)| key.starts_with(prefix))
    }

    /// Records a write made by this API server, unless the store's watch has already delivered it.
    pub(super) fn record_write(&mut self, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        if revision > self.revision && !self.is_stopped {
            self.pending_writes.record(key, revision, stored);
        }
    }

    /// Returns whether every write made by this API server is either cached or recorded as pending.
    fn covers_own_writes(&self) -> bool {
        self.is_connected && self.pending_writes.is_complete(self.revision)
    }

    /// Returns whether the store's watch has delivered all of this server's writes.
    pub(super) fn has_seen_own_writes(&self) -> bool {
        self.covers_own_writes() && !self.pending_writes.contains_prefix(b"")
    }

    /// Returns an object, reflecting all of this server's writes, or `None` if it is absent or the cache
    /// cannot tell.
    pub(super) fn get_with_own_writes(&self, key: &[u8]) -> Option<VersionedObject> {
        if !self.covers_own_writes() {
            return None;
        }
        match self.pending_writes.get(key) {
            Some(write) => write.object(),
            None => self.objects.get(key).map(|entry| entry.object()),
        }
    }

    /// Returns all keys and objects under `prefix`, or `None` if some may be missing.
    pub(super) fn list_with_own_writes(&self, prefix: &Bytes) -> Option<Vec<(Bytes, VersionedObject)>> {
        if !self.covers_own_writes() || self.pending_writes.contains_prefix(prefix) {
            return None;
        }
        let from = (Bound::Included(prefix.clone()), Bound::Unbounded);
        let range = self.objects.range::<Bytes, _>(from).take_while(|(key, _)| key.starts_with(prefix));
        Some(range.map(|(key, e)| (key.clone(), e.object())).collect())
    }

    /// Applies a change to the objects, sends it to the watchers, and adds it to the history.
    pub(super) fn apply(&mut self, change: ObjectChange, budget: usize) {
        let after = if change.kind == WatchEventType::Deleted { None } else { Some(&change.entry) };
        let before = if self.is_history_only {
            change.previous.clone()
        } else {
            let before = match after {
                Some(entry) => self.objects.insert(entry.key.clone(), Arc::clone(entry)),
                None => self.objects.remove(&change.entry.key),
            };
            self.decoded_sizes().replace(before.as_deref(), after.map(Arc::as_ref));
            before
        };

        self.fields.replace(before.as_ref(), after);
        if let Some(entry) = before {
            self.totals.remove(&entry);
        }
        if let Some(entry) = after {
            self.totals.add(entry);
        }
        self.revision = change.revision;
        self.counts.changes += 1;

        let dispatched = self.dispatcher.dispatch(&change);
        self.counts.terminated_watchers += dispatched.terminated as u64;
        self.last_fanout.store(dispatched.notified, Ordering::Relaxed);

        let budget = self.history_budget(budget);
        self.history.push(change, budget, compress_on_evict(&mut self.objects, &mut self.packer));
    }

    /// Returns the byte limit of the history, which grows from `minimum` with the cached objects.
    pub(super) fn history_budget(&self, minimum: usize) -> usize {
        minimum.max(self.cached_bytes() / IN_MEMORY_HISTORY_DIVISOR)
    }

    /// Returns the number of times that the cache has been filled from a list.
    pub(super) fn list_count(&self) -> u64 {
        self.counts.lists
    }

    /// Returns whether the cache was filled again after its initial list. The store may have been restored in
    /// between, so its earlier changes cannot be trusted.
    pub(super) fn has_relisted(&self) -> bool {
        self.counts.lists > 1
    }

    /// Returns whether the cache's contents and history stem from its initial list.
    pub(super) fn is_from_initial_list(&self) -> bool {
        self.counts.lists == 1
    }

    /// Returns the size in bytes of a full list from this cache. A larger list takes longer to read, so the
    /// watch that follows it needs a longer history.
    pub(super) fn cached_bytes(&self) -> usize {
        if self.is_history_only { 0 } else { self.totals.bytes }
    }

    /// Evicts old changes from the history.
    pub(super) fn evict_old_changes(&mut self, now: Instant) {
        self.history.evict_old(now, compress_on_evict(&mut self.objects, &mut self.packer));
        self.weak_entries.sweep();
    }

    fn decoded_sizes(&self) -> &DecodedSizes {
        self.dispatcher.memory.budget.decoded_sizes()
    }

    fn remove_decoded_sizes(&self) {
        for entry in self.objects.values() {
            self.decoded_sizes().replace(Some(entry), None);
        }
    }

    /// Evicts the older half of the history.
    pub(super) fn halve_history(&mut self) {
        self.history
            .shrink_to(self.history.bytes / 2, compress_on_evict(&mut self.objects, &mut self.packer));
    }

    pub(super) fn size(&self) -> (usize, usize) {
        (self.totals.objects, self.totals.bytes)
    }

    pub(super) fn stats(&self) -> WatchCacheStats {
        WatchCacheStats {
            objects: self.totals.objects,
            bytes: self.totals.bytes,
            history: self.history.bytes,
            watchers: self.dispatcher.watchers(),
            revision: self.revision,
            counts: self.counts,
        }
    }

    /// Returns the number of bytes queued for watchers.
    pub(super) fn queued_bytes(&self) -> usize {
        self.dispatcher.queued_bytes()
    }

    /// Terminates all watches. Clients have to start new ones.
    pub(super) fn terminate_watchers(&mut self) {
        self.dispatcher = WatchDispatcher::new(Arc::clone(&self.dispatcher.memory));
    }

    /// Advances the cache's revision after a progress notification or a batch of changes.
    pub(super) fn advance_to(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
        self.pending_writes.advance_to(self.revision);
        self.dispatcher.memory.set_history(self.history.bytes);
    }

    /// Starts a round of bookmarks and sends its first batch. Returns whether the round is complete.
    pub(super) fn start_bookmarks(&mut self) -> bool {
        self.dispatcher.start_bookmarks();
        self.continue_bookmarks()
    }

    /// Sends the current revision to the next batch of watchers. Returns whether the round is complete.
    pub(super) fn continue_bookmarks(&mut self) -> bool {
        self.counts.terminated_watchers += self.dispatcher.bookmarks.send_batch(self.revision) as u64;
        self.dispatcher.bookmarks.is_complete()
    }

    /// Returns up to `limit` matching objects, and the number of remaining matches. That number is exact only
    /// for filters without selectors. A limit of [`NO_LIMIT`] returns all matches.
    pub(super) fn list(&mut self, filter: &ObjectFilter, limit: usize) -> (Vec<Arc<CacheEntry>>, usize) {
        if let Some(keys) = self.fields.candidates(filter, self.objects.values()) {
            return page(keys.filter_map(|key| self.objects.get(key)), filter, limit);
        }
        let from = (Bound::Included(filter.prefix.clone()), Bound::Unbounded);
        page(self.objects.range::<Bytes, _>(from).map(|(_, entry)| entry), filter, limit)
    }

    pub(super) fn watch(
        &mut self,
        filter: ObjectFilter,
        start: WatchStart,
        bookmarks: bool,
        queue: WatchQueueLimits,
    ) -> Result<CacheWatcher> {
        self.ensure_running()?;
        let mut initial = VecDeque::new();
        let mut after = self.revision;
        match start {
            WatchStart::Current => {
                let (entries, _) = self.list(&filter, NO_LIMIT);
                initial = entries.into_iter().map(WatchMessage::added).collect();
            }
            WatchStart::Now => {}
            WatchStart::After(revision) => {
                for change in self.history.since(revision)? {
                    if let Some(view) = filter.event_type(change) {
                        initial.push_back(WatchMessage::Change(change.to_watch_event(view)));
                    }
                }
                // The client may have seen a later revision on another server.
                after = after.max(revision);
            }
        }

        self.counts.initial_events += initial.len() as u64;
        let channel = self.dispatcher.channel_for(filter, bookmarks, queue);
        Ok(CacheWatcher::new(self.revision, after, initial, channel, Arc::clone(&self.last_fanout)))
    }
}

/// Collects one page of matches. `candidates` must be sorted by key, starting at the filter's prefix.
fn page<'a>(
    candidates: impl Iterator<Item = &'a Arc<CacheEntry>>,
    filter: &ObjectFilter,
    limit: usize,
) -> (Vec<Arc<CacheEntry>>, usize) {
    let below = candidates.take_while(|entry| entry.key.starts_with(&filter.prefix));
    let mut matching = below.filter(|entry| filter.matches(entry));
    if limit == NO_LIMIT {
        return (matching.cloned().collect(), 0);
    }

    let page = matching.by_ref().take(limit).cloned().collect();
    // With a selector, counting the rest would scan all objects for each page.
    let is_exact = filter.labels.is_empty() && filter.fields.is_empty();
    (page, if is_exact { matching.count() } else { matching.take(1).count() })
}

/// Returns a callback that compresses the object of an evicted change, unless the object has changed again.
fn compress_on_evict(
    objects: &mut BTreeMap<Bytes, Arc<CacheEntry>>,
    packer: &mut Option<ValueCompressor>,
) -> impl FnMut(ObjectChange) {
    move |ObjectChange { entry, .. }| {
        if let Some(packer) = packer
            && let Some(kept) = objects.get_mut(&entry.key).filter(|kept| Arc::ptr_eq(kept, &entry))
            && let Some(packed) = entry.packed(packer)
        {
            *kept = Arc::new(packed);
        }
    }
}
