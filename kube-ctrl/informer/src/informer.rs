//! A shared, indexed cache of one kind, fed by a watch and by the responses to the client's own writes.

mod cache;
mod cache_updates;
mod index;
mod list_watch;
mod listing;
mod object;
mod state;

use crate::{Key, ObjectIdentity, ReadError, Source, UndecodableObject};
use cache::{CacheSyncStatus, SharedInformerCache};
use kube::Resource;
use kube_shared_telemetry::prometheus::Histogram;
use object::{CachedObject, downcast, downcast_ref};
use serde_json::value::RawValue;
use state::store_key;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

pub use state::revision_of;

/// A type that an informer can cache: any Kubernetes object, or just its metadata.
pub trait Cached: Resource + Clone + Send + Sync + 'static {}
impl<K: Resource + Clone + Send + Sync + 'static> Cached for K {}

/// An addition, update or deletion of a cached object.
#[derive(Debug)]
pub struct Change<K> {
    /// The previous object, or `None` if it was added.
    pub old: Option<Arc<K>>,
    /// The current object, or `None` if it was deleted.
    pub new: Option<Arc<K>>,
}

impl<K> Change<K> {
    /// Returns the current object, or its last state if it was deleted.
    pub fn latest(&self) -> Option<&Arc<K>> {
        self.new.as_ref().or(self.old.as_ref())
    }

    /// Iterates over the old and the new object, where present.
    pub fn versions(&self) -> impl Iterator<Item = &Arc<K>> {
        self.old.iter().chain(self.new.iter())
    }
}

/// Maps an object to its index keys.
pub type IndexFn<K> = fn(&K) -> Vec<String>;

/// A shared cache of every object of one kind. Cheap to clone; each object is decoded once and shared.
///
/// **Read-your-writes.** A writer puts the API server's response into the cache ([`Informer::absorb`],
/// [`Informer::absorb_deleted`]), unless the watch has already passed that revision. A controller therefore never sees
/// a cache older than its own last action, which client-go's "expectations" approximate by counting.
///
/// **Undecodable objects are not deleted.** If an object's latest version cannot be decoded, the previous one stays
/// cached until it can be decoded again or is deleted; its stale resource version prevents writing it back. An object
/// that could never be decoded is absent, so code that treats absence as deletion must also check
/// [`Informer::unreadable`].
///
/// # Example
/// ```
/// use k8s_openapi::api::core::v1::Pod;
/// # use kube_ctrl_informer::{Informer, Source, decode};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let list = r#"{"metadata": {"resourceVersion": "9"}, "items": [{"spec": {"nodeName": "n1", "containers": []},
/// #     "metadata": {"namespace": "shop", "name": "web", "resourceVersion": "8"}}]}"#;
/// # let server = tower::service_fn(move |request: http::Request<kube::client::Body>| async move {
/// #     if request.uri().to_string().contains("watch=") { std::future::pending::<()>().await; }
/// #     http::Response::builder().body(kube::client::Body::from(list.as_bytes().to_vec()))
/// # });
/// # let client = kube::Client::new(server, "default");
/// let pods = Informer::<Pod>::default();
/// pods.index("node", |pod| pod.spec.iter().filter_map(|spec| spec.node_name.clone()).collect());
///
/// let writer = pods.clone();
/// tokio::spawn(async move { writer.follow(Source::all::<Pod>(client, 7), decode).await });
/// # tokio::time::timeout(std::time::Duration::from_secs(60), pods.synced()).await?;
/// pods.synced().await;
/// assert_eq!(pods.by_index("node", "n1")[0].metadata.name.as_deref(), Some("web"));
/// # Ok(())
/// # }
/// ```
#[doc(alias("SharedInformer", "reflector", "Store"))]
pub struct Informer<K> {
    cache: Arc<SharedInformerCache>,
    kind: PhantomData<K>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self { cache: self.cache.clone(), kind: PhantomData }
    }
}

impl<K> fmt::Debug for Informer<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Informer")
            .field("objects", &self.cache.state.read().all().len())
            .finish_non_exhaustive()
    }
}

impl<K: Cached> Default for Informer<K> {
    fn default() -> Self {
        Self { cache: SharedInformerCache::new(), kind: PhantomData }
    }
}

impl<K: Cached> Informer<K> {
    /// Returns the cached object with this key.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.cache.state.read().get(&store_key(&key.namespace, &key.name)).and_then(downcast)
    }

    /// Lists all cached objects, ordered by namespace and name.
    pub fn list(&self) -> Vec<Arc<K>> {
        Self::all(self.cache.list())
    }

    /// Returns the number of cached objects.
    pub fn count(&self) -> usize {
        self.cache.state.read().all().len()
    }

    /// Lists the cached objects in a namespace, ordered by name.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        Self::all(self.cache.in_namespace(namespace))
    }

    /// Whether the cache has no objects in a namespace.
    pub fn is_empty_in(&self, namespace: &str) -> bool {
        self.cache.state.read().in_namespace(namespace).next().is_none()
    }

    /// Lists the objects with this index key in an index added by [`Informer::index`], ordered by namespace
    /// and name.
    pub fn by_index(&self, index: &str, index_key: &str) -> Vec<Arc<K>> {
        Self::all(self.cache.state.read().indexed(index, index_key))
    }

    /// The number of objects that [`Informer::by_index`] returns.
    pub fn count_by_index(&self, index: &str, index_key: &str) -> usize {
        self.cache.state.read().count(index, index_key)
    }

    /// Like [`Informer::by_index`], for whichever of the index keys has the fewest objects. The result is a
    /// superset of the objects that have all of the keys.
    pub fn by_rarest(&self, index: &str, index_keys: &[String]) -> Vec<Arc<K>> {
        Self::all(self.cache.state.read().rarest(index, index_keys))
    }

    /// Returns one object for each key of an index: the first by namespace and name that satisfies `predicate`,
    /// if any. The keys are in no particular order. `predicate` must not use this informer, which is locked.
    pub fn first_per_index_key(&self, index: &str, predicate: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        let state = self.cache.state.read();
        Self::all(state.first_per_key(index, &|object| downcast_ref::<K>(object).is_some_and(&predicate)))
    }

    /// Lists the existing objects whose latest version could not be decoded, ordered by key.
    pub fn unreadable(&self) -> Vec<Arc<UndecodableObject>> {
        self.cache.state.read().unreadable.values().cloned().collect()
    }

    /// Adds an index. Does nothing if an index with this name exists.
    pub fn index(&self, name: &'static str, index_fn: IndexFn<K>) {
        let index_fn =
            move |object: &dyn CachedObject| downcast_ref(object).map(index_fn).unwrap_or_default();
        self.cache.state.write().index(name, Box::new(index_fn));
    }

    /// Calls `handler` for every subsequent change. The handler must be fast, since it runs on the watch task.
    /// If it panics, it misses that change only.
    #[doc(alias = "add_event_handler")]
    pub fn on_change(&self, handler: impl Fn(&Change<K>) + Send + Sync + 'static) {
        self.cache.handlers.write().push(Box::new(move |change| {
            let old = change.old.clone().and_then(downcast);
            let new = change.new.clone().and_then(downcast);
            handler(&Change { old, new });
        }));
    }

    /// Calls `handler` for every object whose latest version cannot be decoded, and again, with `true`, when
    /// the object is deleted. The handler may be called for an unchanged object. It must be fast, since it
    /// runs on the watch task.
    pub fn on_unreadable(&self, handler: impl Fn(&UndecodableObject, bool) + Send + Sync + 'static) {
        self.cache.unreadable_handlers.write().push(Box::new(handler));
    }

    /// Drops all handlers. A handler that holds an informer can otherwise keep its cache in memory forever. Must not be
    /// called from a handler.
    pub fn remove_handlers(&self) {
        self.cache.handlers.write().clear();
        self.cache.unreadable_handlers.write().clear();
    }

    /// Whether the cache has synced its initial list.
    #[doc(alias = "has_synced")]
    pub fn is_synced(&self) -> bool {
        self.cache.is_synced()
    }

    /// Waits for the cache to sync its initial list.
    #[doc(alias = "wait_for_cache_sync")]
    pub async fn synced(&self) {
        self.cache.wait_until(|progress| *progress == CacheSyncStatus::Synced).await;
    }

    /// Whether the cache has not synced because the API server does not serve the kind.
    pub fn is_absent(&self) -> bool {
        *self.cache.progress.borrow() == CacheSyncStatus::Absent
    }

    /// Waits until the cache has synced, or the API server is known not to serve the kind.
    pub async fn settled(&self) {
        self.cache.wait_until(|progress| *progress != CacheSyncStatus::Waiting).await;
    }

    /// Resyncs the informer: calls every handler with every cached object, as if each had just changed.
    pub fn resync(&self) {
        self.cache.resync();
    }

    fn all(objects: Vec<Arc<dyn CachedObject>>) -> Vec<Arc<K>> {
        objects.into_iter().filter_map(downcast).collect()
    }
}

/// Methods that populate the cache.
impl<K: Cached> Informer<K> {
    /// Lists and watches `source` to keep the cache in sync. Never returns; drop the future to stop.
    pub async fn follow(&self, source: Source, read: fn(&RawValue) -> Result<K, ReadError>) {
        self.cache.run(source, Arc::new(move |text| Ok(Arc::new(read(serde_json::from_str(text)?)?)))).await;
    }

    /// Keeps the cache in sync like [`Self::follow`], with a decoder that validates the JSON itself, which saves a
    /// pass.
    pub async fn follow_text(&self, source: Source, read: fn(&str) -> Result<K, ReadError>) {
        self.cache.run(source, Arc::new(move |text| Ok(Arc::new(read(text)?)))).await;
    }

    /// Replaces the cache with a full list at a revision; objects not in it are removed.
    pub fn replace(&self, items: Vec<K>, revision: u64) {
        self.cache.apply_list(items.into_iter().map(|item| Arc::new(item) as _).collect(), &[], revision);
    }

    /// Applies an added or modified object from the watch.
    pub fn apply(&self, object: K) {
        self.cache.apply(Arc::new(object));
    }

    /// Applies a deletion from the watch.
    pub fn remove(&self, object: &K) {
        self.cache.remove(object.meta());
    }

    /// Records that the watch has passed a revision, as with a bookmark.
    pub fn progress(&self, revision: u64) {
        self.cache.progress(revision);
    }

    /// Caches the API server's response to the caller's own create, update or patch.
    pub fn absorb(&self, object: K) {
        self.cache.absorb(Arc::new(object));
    }

    /// Caches the JSON response to the caller's own write, decoding it only if the watch has not delivered it
    /// yet. An undecodable response is left to the watch.
    pub fn absorb_text(&self, text: &str, read: fn(&str) -> Result<K, ReadError>) {
        let is_newer =
            state::revision(Some(&ObjectIdentity::of(text).version)) > self.cache.state.read().revision;
        if is_newer && let Ok(object) = read(text) {
            self.absorb(object);
        }
    }

    /// Applies the API server's confirmation that an object was deleted.
    pub fn absorb_deleted(&self, key: &Key, uid: &str) {
        self.cache.absorb_deleted(key, uid);
    }
}

/// The measurements of one informer.
#[derive(Debug)]
pub struct InformerStats<'a> {
    /// The revision that the informer's watch has reached.
    pub revision: u64,
    /// The time that its handlers took per batch of changes.
    pub handler_latency: &'a Histogram,
}

/// Returns an informer's current measurements.
pub fn informer_metrics<K>(informer: &Informer<K>) -> InformerStats<'_> {
    let revision = informer.cache.state.read().revision;
    InformerStats { revision, handler_latency: &informer.cache.handler_latency }
}
