//! The cache as its readers see it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::dated::Dated;
use kube_api_schema::error::{Error, Result};
use kube_store::{Revision, Store, StoreExt, WatchProgress};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::converted::Source;
use super::entry::Entry;
use super::feed::Queue;
use super::filter::Filter;
use super::past::{AT_HAND, NARROW_REPLAYS};
use super::state::{Sizes, Start, State};
use super::watcher::Watcher;
use crate::config::Config;
use crate::metrics::spread::{MICRO, Spread};

/// How long a reader waits for a revision that the store has and the cache does not yet.
const FRESH_WITHIN: Duration = Duration::from_secs(3);
/// How long a reader waits for the first list.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(10);
/// How long readers wait, in seconds, as upstream divides it.
const WAITS: &[f64] = &[0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0];

/// The watch cache of one stored resource. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Cache(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    /// How objects are read and selected, see [`super::reader`].
    pub(super) kind: Arc<Kind>,
    stop: CancellationToken,
    pub(super) prefix: Bytes,
    pub(super) store: Arc<dyn Store>,
    /// The cache that the objects are made of, if that is not the store.
    pub(super) source: Option<Source>,
    pub(super) state: Mutex<State>,
    /// The keys whose current value cannot be decoded, and so is not in `state`.
    pub(super) undecodable: Mutex<BTreeSet<Bytes>>,
    pub(super) progress: Mutex<Option<WatchProgress>>,
    /// 0 until the first list is there.
    pub(super) revision: watch::Sender<Revision>,
    /// Why the last attempt to go on failed, if waiting does not help.
    pub(super) trouble: watch::Sender<Option<Error>>,
    pub(super) is_hollow: bool,
    /// Bytes of changes that are kept here, and that may be read from the store for a watch.
    pub(super) ring_bytes: usize,
    pub(super) replay_bytes: usize,
    pub(super) narrow_replays: Arc<Semaphore>,
    queue: Queue,
    pub(super) bookmark_interval: Duration,
    waits: Spread,
}

impl Cache {
    /// Starts following the keys of a kind until `shutdown`.
    pub fn start(
        kind: Arc<Kind>,
        prefix: Bytes,
        store: Arc<dyn Store>,
        config: &Config,
        shutdown: CancellationToken,
    ) -> Self {
        let shared = Arc::new(Shared::new(kind, prefix, store, config, shutdown.clone(), None));
        let task = Arc::clone(&shared);
        tokio::spawn(async move { shutdown.run_until_cancelled(task.follow()).await });
        Self(shared)
    }

    /// The row that objects are read and selected by.
    pub fn kind(&self) -> &Arc<Kind> {
        &self.0.kind
    }

    /// Whether it holds no objects, so that they have to be read from the store.
    pub fn is_hollow(&self) -> bool {
        self.0.is_hollow
    }

    /// Whether both are one.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Ends it: its resource is not served any more, or is another one. Whoever watches is cut.
    pub fn end(&self) {
        self.0.stop.cancel();
        self.0.state.lock().end();
    }

    /// Waits until the cache shows at least this revision.
    pub async fn wait_for(&self, revision: Revision) -> Result<()> {
        if *self.0.revision.borrow() >= revision {
            self.0.waits.observe(0.0);
            return Ok(());
        }
        if let Some(source) = &self.0.source {
            return source.wait_for(&self.0, revision).await;
        }
        self.0.request_progress();
        let started = Instant::now();
        let reached = tokio::time::timeout(FRESH_WITHIN, self.0.shows(revision)).await;
        self.0.waits.observe(started.elapsed().as_secs_f64());
        reached.unwrap_or_else(|_| {
            let current = *self.0.revision.borrow();
            Err(Error::too_large_version(revision, current))
        })
    }

    /// Waits until the cache shows what the store showed when this was called.
    pub async fn wait_fresh(&self) -> Result<()> {
        let revision = self.0.store.revision().await?;
        self.wait_ready().await?;
        self.wait_for(revision).await
    }

    /// Waits for the first list.
    pub async fn wait_ready(&self) -> Result<()> {
        if self.0.source.is_some() {
            return self.wait_for(1).await;
        }
        let ready = tokio::time::timeout(READY_WITHIN, self.0.shows(1)).await;
        ready.map_err(|_| Error::Unavailable("the watch cache is not ready".to_owned()))?
    }

    /// The matching objects, the revision they are of, and how many more there are beyond the limit; with a selector, 1 for any.
    pub fn list(&self, filter: &Filter, limit: usize) -> (Revision, Vec<Arc<Entry>>, usize) {
        let mut state = self.0.state.lock();
        let (entries, rest) = state.list(filter, limit);
        (state.revision, entries, rest)
    }

    /// How many stored objects below a prefix cannot be decoded, so that lists omit them.
    pub fn undecodable(&self, prefix: &[u8]) -> usize {
        self.0.undecodable.lock().iter().filter(|key| key.starts_with(prefix)).count()
    }

    /// Refuses when the cache has ended, so that what was listed may be nothing although there are objects.
    pub fn goes_on(&self) -> Result<()> {
        self.0.state.lock().goes_on()
    }

    /// An object as the store's watch has last shown it.
    pub fn newest(&self, key: &[u8]) -> Option<Dated> {
        self.0.state.lock().newest(key).map(|entry| entry.object())
    }

    /// `false` if it is known that nothing lies below a prefix.
    pub fn may_have(&self, prefix: &[u8]) -> bool {
        self.0.state.lock().may_have(prefix)
    }

    /// Takes a write of this server into account before the store's watch brings it.
    pub fn wrote(&self, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        self.0.state.lock().wrote(key, revision, stored);
    }

    /// The object with everything that this server has written; `None`: only the store can tell.
    pub fn near(&self, key: &[u8]) -> Option<Dated> {
        self.0.state.lock().near(key)
    }

    /// All objects below a prefix, with their keys, including all of this server's writes; `None`: only the store can
    /// tell.
    pub fn all_near(&self, prefix: &Bytes) -> Option<Vec<(Bytes, Dated)>> {
        self.0.state.lock().all_near(prefix)
    }

    /// An object, if it is here.
    pub fn entry(&self, key: &[u8]) -> Option<Arc<Entry>> {
        self.0.state.lock().get(key).cloned()
    }

    /// How many bytes an object has; none if it is not here.
    pub fn length(&self, key: &[u8]) -> usize {
        self.0.state.lock().get(key).map_or(0, |entry| entry.length())
    }

    /// How much there is.
    pub fn sizes(&self) -> Sizes {
        self.0.state.lock().sizes()
    }

    /// How many bytes wait for watchers, and how long readers have waited for the cache, in seconds.
    pub fn waits(&self) -> (usize, &Spread) {
        (self.0.state.lock().queued(), &self.0.waits)
    }

    /// Ends all watches.
    pub fn cut(&self) {
        self.0.state.lock().cut();
    }

    /// Begins a watch.
    pub fn watch(&self, filter: Filter, start: Start, bookmarks: bool) -> Result<Watcher> {
        self.0.state.lock().watch(filter, start, bookmarks, self.0.queue)
    }
}

impl Shared {
    pub(super) fn new(
        kind: Arc<Kind>,
        prefix: Bytes,
        store: Arc<dyn Store>,
        config: &Config,
        stop: CancellationToken,
        source: Option<Source>,
    ) -> Self {
        let is_hollow = kind.strategy.lifecycle().expires && kind.strategy.converter().is_none();
        let replays = (is_hollow || config.pack_objects) && source.is_none();
        Self {
            kind,
            stop,
            prefix,
            store,
            source,
            state: Mutex::new(State::new(is_hollow, config.pack_objects)),
            undecodable: Mutex::default(),
            progress: Mutex::default(),
            revision: watch::Sender::new(0),
            trouble: watch::Sender::new(None),
            is_hollow,
            ring_bytes: config.watch_ring_bytes / if replays { AT_HAND } else { 1 },
            replay_bytes: if replays { config.watch_ring_bytes } else { 0 },
            narrow_replays: Semaphore::new(NARROW_REPLAYS).into(),
            queue: Queue { changes: config.watch_queue, bytes: config.watch_queue_bytes },
            bookmark_interval: config.bookmark_interval,
            waits: Spread::new(WAITS, MICRO),
        }
    }

    pub(super) fn request_progress(&self) {
        if let Some(progress) = self.progress.lock().as_ref() {
            progress.request();
        }
    }

    /// Waits until everything up to this revision shows, or an attempt to get there fails for good.
    pub(super) async fn shows(&self, revision: Revision) -> Result<()> {
        let (mut seen, mut trouble) = (self.revision.subscribe(), self.trouble.subscribe());
        // What it returns holds a lock, and looking a second time while the follower waits to write would wait for ever.
        let reached = async { seen.wait_for(|r| *r >= revision).await.map(drop) };
        tokio::select! {
            biased;
            reached = reached => reached.map_err(Error::internal),
            _ = trouble.changed() => {
                let error = self.trouble.borrow().clone();
                Err(error.unwrap_or_else(|| Error::Unavailable("the watch cache is gone".to_owned())))
            }
        }
    }

    /// Tells those who wait how far it is.
    pub(super) fn announce(&self, revision: Revision) {
        self.revision.send_if_modified(|r| std::mem::replace(r, revision.max(*r)) < revision);
    }
}
