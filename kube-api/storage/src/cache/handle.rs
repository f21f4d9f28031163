//! The interface through which readers use the watch cache.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube_api_http::config::Config;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::{Revision, Store, StoreExt, WatchProgress};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::WatchCacheActivity;
use super::broadcast_queue::WatchQueueLimits;
use super::converted::ConversionSource;
use super::entry::CacheEntry;
use super::filter::ObjectFilter;
use super::memory_budget::{CacheMemoryAccount, WatchMemoryBudget};
use super::replay::{IN_MEMORY_HISTORY_DIVISOR, MAX_FIELD_WATCH_REPLAYS};
use super::state::{WatchCacheState, WatchCacheStats, WatchStart};
use super::watcher::CacheWatcher;
use crate::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE};

/// A cache's revision until its initial list completes.
pub(super) const NOT_LISTED: Revision = 0;
/// The lowest revision of a cache that has completed its initial list.
pub(super) const MIN_READY_REVISION: Revision = NOT_LISTED + 1;
/// How long a reader waits for the cache to catch up with a revision of the store.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a reader waits for the cache's initial list.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Histogram buckets for read wait times, in seconds, as upstream.
const READ_WAIT_BUCKETS: &[f64] = &[0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0];

/// The watch cache of one stored resource. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchCache(pub(super) Arc<WatchCacheInner>);

#[derive(Debug)]
pub(super) struct WatchCacheInner {
    /// The `Kind` descriptor that is used to decode objects and evaluate selectors; see [`super::kind_for_cache`].
    pub(super) kind: Arc<Kind>,
    stop: CancellationToken,
    pub(super) prefix: Bytes,
    pub(super) store: Arc<dyn Store>,
    /// The cache whose objects this cache converts to another API version, or `None` if this cache watches
    /// the store directly.
    pub(super) source: Option<ConversionSource>,
    pub(super) state: Mutex<WatchCacheState>,
    /// The keys whose current value cannot be decoded, and so is not in `state`.
    pub(super) undecodable: Mutex<BTreeSet<Bytes>>,
    pub(super) progress: Mutex<Option<WatchProgress>>,
    /// The cache's current revision, which is 0 until the initial list completes.
    pub(super) revision: watch::Sender<Revision>,
    /// The last error that a retry is unlikely to fix, which is passed on to waiting readers.
    pub(super) last_error: watch::Sender<Option<Error>>,
    pub(super) is_history_only: bool,
    /// The byte limit for the in-memory change history.
    pub(super) history_bytes: usize,
    /// The byte limit for replaying a watch from the store, which is 0 for a cache that does not replay.
    pub(super) replay_bytes: usize,
    pub(super) field_watch_replays: Arc<Semaphore>,
    pub(super) budget: WatchMemoryBudget,
    pub(super) queue_limits: WatchQueueLimits,
    pub(super) bookmark_interval: Duration,
    read_wait_seconds: AtomicHistogram,
    pub(super) activity: WatchCacheActivity,
}

/// The result of [`WatchCache::list`].
#[derive(Debug)]
#[non_exhaustive]
pub struct CachedList {
    /// The cache's revision.
    pub revision: Revision,
    /// The matching objects, up to the limit.
    pub entries: Vec<Arc<CacheEntry>>,
    /// The number of matches beyond the limit. With a selector, it is capped at 1.
    pub remaining: usize,
}

impl WatchCache {
    /// Starts a cache that lists and watches the keys under `prefix` until `shutdown` is cancelled.
    pub fn start(
        kind: Arc<Kind>,
        prefix: Bytes,
        store: Arc<dyn Store>,
        config: &Config,
        budget: &WatchMemoryBudget,
        shutdown: CancellationToken,
    ) -> Self {
        let shared = Arc::new_cyclic(|cache| {
            let memory = budget.open_account(cache.clone());
            WatchCacheInner::new(kind, prefix, store, config, memory, shutdown.clone(), None)
        });
        let task = Arc::clone(&shared);
        tokio::spawn(async move { shutdown.run_until_cancelled(task.run_reflector()).await });
        Self(shared)
    }

    /// Returns the `Kind` descriptor that is used to decode objects and evaluate selectors.
    pub fn kind(&self) -> &Arc<Kind> {
        &self.0.kind
    }

    /// Returns whether the cache keeps only recent changes and no objects, so that reads must go to the store.
    pub fn is_history_only(&self) -> bool {
        self.0.is_history_only
    }

    /// Returns the cache's revision, which is 0 before the initial list.
    pub fn revision(&self) -> Revision {
        *self.0.revision.borrow()
    }

    /// Returns whether both handles refer to the same cache.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Stops the cache and terminates its watchers, because its resource was removed or replaced.
    pub fn stop(&self) {
        self.0.stop.cancel();
        self.0.state.lock().stop();
    }

    /// Waits until the cache has reached at least `revision`.
    pub async fn wait_for(&self, revision: Revision) -> Result<()> {
        if *self.0.revision.borrow() >= revision {
            self.0.read_wait_seconds.observe(0.0);
            return Ok(());
        }
        if let Some(source) = &self.0.source {
            return source.wait_for(&self.0, revision).await;
        }
        self.0.request_progress();
        let started = Instant::now();
        let reached = tokio::time::timeout(FRESHNESS_TIMEOUT, self.0.wait_for_revision(revision)).await;
        self.0.read_wait_seconds.observe(started.elapsed().as_secs_f64());
        reached.unwrap_or_else(|_| {
            let current = *self.0.revision.borrow();
            Err(Error::too_large_version(revision, current))
        })
    }

    /// Waits until the cache has caught up with the store's current revision, for a consistent read.
    pub async fn wait_fresh(&self) -> Result<()> {
        let revision = self.0.store.revision().await?;
        self.wait_ready().await?;
        self.wait_for(revision).await
    }

    /// Waits for the initial list.
    pub async fn wait_ready(&self) -> Result<()> {
        if self.0.source.is_some() {
            // A converted cache has a longer timeout, and a reader makes it retry a failed conversion.
            return self.wait_for(MIN_READY_REVISION).await;
        }
        let ready = tokio::time::timeout(READY_TIMEOUT, self.0.wait_for_revision(MIN_READY_REVISION)).await;
        ready.map_err(|_| Error::Unavailable("the watch cache is not ready".to_owned()))?
    }

    /// Returns up to `limit` matching objects. As in a list request, a limit of 0 returns all of them.
    pub fn list(&self, filter: &ObjectFilter, limit: usize) -> CachedList {
        let mut state = self.0.state.lock();
        let (entries, remaining) = state.list(filter, limit);
        CachedList { revision: state.revision, entries, remaining }
    }

    /// Returns the number of stored objects under `prefix` that cannot be decoded, and that lists therefore omit.
    pub fn undecodable(&self, prefix: &[u8]) -> usize {
        self.0.undecodable.lock().iter().filter(|key| key.starts_with(prefix)).count()
    }

    /// Fails if the cache has stopped, in which case an empty list does not mean that there are no objects.
    pub fn ensure_running(&self) -> Result<()> {
        self.0.state.lock().ensure_running()
    }

    /// Returns an object as last seen by the store's watch, or `None` while that watch is disconnected.
    pub fn get_latest(&self, key: &[u8]) -> Option<VersionedObject> {
        self.0.state.lock().get_latest(key).map(|entry| entry.object())
    }

    /// Returns false only if it is certain that no key exists under `prefix`.
    pub fn may_contain_prefix(&self, prefix: &[u8]) -> bool {
        self.0.state.lock().may_contain_prefix(prefix)
    }

    /// Records a write made by this API server, so that reads reflect the write before the store's watch
    /// delivers it.
    pub fn record_write(&self, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        self.0.state.lock().record_write(key, revision, stored);
    }

    /// Returns an object, reflecting all of this server's writes. `None` means that the caller must ask the store.
    pub fn get_with_own_writes(&self, key: &[u8]) -> Option<VersionedObject> {
        self.0.state.lock().get_with_own_writes(key)
    }

    /// Returns all keys and objects under `prefix`, reflecting all of this server's writes. `None` means that
    /// the caller must ask the store.
    pub fn list_with_own_writes(&self, prefix: &Bytes) -> Option<Vec<(Bytes, VersionedObject)>> {
        self.0.state.lock().list_with_own_writes(prefix)
    }

    /// Returns the cached entry for `key`, if any.
    pub fn entry(&self, key: &[u8]) -> Option<Arc<CacheEntry>> {
        self.0.state.lock().get(key).cloned()
    }

    /// Returns an object's size in bytes, or 0 if it is not cached.
    pub fn object_len(&self, key: &[u8]) -> usize {
        self.0.state.lock().get(key).map_or(0, |entry| entry.length())
    }

    /// Returns the number of objects and their total size in bytes.
    pub fn size(&self) -> (usize, usize) {
        self.0.state.lock().size()
    }

    /// Returns the total size of the objects in each namespace, in bytes.
    pub fn namespace_bytes(&self) -> Vec<(String, usize)> {
        self.0.state.lock().totals.namespace_bytes()
    }

    /// Returns the cache's sizes and counters. Visits all watchers while it holds the cache's lock.
    pub fn stats(&self) -> WatchCacheStats {
        self.0.state.lock().stats()
    }

    /// Returns the number of bytes queued for watchers, and the histogram of read wait times in seconds.
    pub fn wait_metrics(&self) -> (usize, &AtomicHistogram) {
        (self.0.state.lock().queued_bytes(), &self.0.read_wait_seconds)
    }

    /// Returns the metrics of the cache's store watch and of its resource's lists.
    pub fn activity(&self) -> &WatchCacheActivity {
        &self.0.activity
    }

    /// Terminates all watches.
    pub fn terminate_watchers(&self) {
        self.0.state.lock().terminate_watchers();
    }

    /// Starts a watch.
    pub fn watch(&self, filter: ObjectFilter, start: WatchStart, bookmarks: bool) -> Result<CacheWatcher> {
        self.0.state.lock().watch(filter, start, bookmarks, self.0.queue_limits)
    }
}

impl WatchCacheInner {
    pub(super) fn new(
        kind: Arc<Kind>,
        prefix: Bytes,
        store: Arc<dyn Store>,
        config: &Config,
        memory: Arc<CacheMemoryAccount>,
        stop: CancellationToken,
        source: Option<ConversionSource>,
    ) -> Self {
        // Objects that expire are Events, which are numerous and rarely read.
        let is_history_only = kind.rules.lifecycle().expires && kind.converter().is_none();
        // A cache that saves memory keeps a short history and replays older changes from the store. A converted
        // cache cannot, because the store holds another API version.
        let replays = (is_history_only || config.pack_objects) && source.is_none();
        Self {
            kind,
            stop,
            prefix,
            store,
            source,
            budget: memory.budget.clone(),
            state: Mutex::new(WatchCacheState::new(is_history_only, config.pack_objects, memory)),
            undecodable: Mutex::default(),
            progress: Mutex::default(),
            revision: watch::Sender::new(NOT_LISTED),
            last_error: watch::Sender::new(None),
            is_history_only,
            history_bytes: config.watch_ring_bytes / if replays { IN_MEMORY_HISTORY_DIVISOR } else { 1 },
            replay_bytes: if replays { config.watch_ring_bytes } else { 0 },
            field_watch_replays: Semaphore::new(MAX_FIELD_WATCH_REPLAYS).into(),
            queue_limits: WatchQueueLimits { changes: config.watch_queue, bytes: config.watch_queue_bytes },
            bookmark_interval: config.bookmark_interval,
            read_wait_seconds: AtomicHistogram::new(READ_WAIT_BUCKETS, MICROSECOND_SCALE),
            activity: WatchCacheActivity::default(),
        }
    }

    pub(super) fn request_progress(&self) {
        if let Some(progress) = self.progress.lock().as_ref() {
            progress.request();
        }
    }

    /// Waits until the cache reaches `revision`, or until a non-transient error is reported.
    pub(super) async fn wait_for_revision(&self, revision: Revision) -> Result<()> {
        let mut revisions = self.revision.subscribe();
        let mut last_error = self.last_error.subscribe();
        // Drop the result of `wait_for` at once: it holds a read lock on the revision channel, and a second
        // borrow would deadlock while the sync task waits to write.
        let reached = async { revisions.wait_for(|r| *r >= revision).await.map(drop) };
        tokio::select! {
            biased;
            reached = reached => reached.map_err(Error::internal),
            _ = last_error.changed() => {
                let error = self.last_error.borrow().clone();
                Err(error.unwrap_or_else(|| Error::Unavailable("the watch cache is gone".to_owned())))
            }
        }
    }

    /// Publishes the cache's revision to waiting readers.
    pub(super) fn publish_revision(&self, revision: Revision) {
        self.revision.send_if_modified(|published| {
            let is_newer = revision > *published;
            if is_newer {
                *published = revision;
            }
            is_newer
        });
    }
}
