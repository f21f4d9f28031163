//! A shared, indexed cache of one kind, fed by a watch and by the answers to our own writes.

mod cache;
mod feed;
mod follow;
mod index;
mod listing;
mod object;
mod state;

use crate::{Head, Key, ReadError, Source, Unreadable};
use cache::{Cache, Progress};
use kube::Resource;
use object::{Object, typed, typed_ref};
use serde_json::value::RawValue;
use state::name;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

pub use state::revision_of;

/// What an informer can hold: any Kubernetes object, or just its metadata.
pub trait Cached: Resource + Clone + Send + Sync + 'static {}
impl<K: Resource + Clone + Send + Sync + 'static> Cached for K {}

/// One change in the cache.
#[derive(Debug)]
pub struct Change<K> {
    /// The object before, none if it is new.
    pub old: Option<Arc<K>>,
    /// The object now, none if it is gone.
    pub new: Option<Arc<K>>,
}

impl<K> Change<K> {
    /// The newest version of the object.
    pub fn latest(&self) -> Option<&Arc<K>> {
        self.new.as_ref().or(self.old.as_ref())
    }

    /// Both versions that exist.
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
#[doc(alias("SharedInformer", "reflector", "Store"))]
pub struct Informer<K> {
    cache: Arc<Cache>,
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
        Self { cache: Cache::new(), kind: PhantomData }
    }
}

impl<K: Cached> Informer<K> {
    /// The object of that key.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.cache.state.read().get(&name(&key.namespace, &key.name)).and_then(typed)
    }

    /// Every object, ordered by namespace and name.
    pub fn list(&self) -> Vec<Arc<K>> {
        Self::all(self.cache.list())
    }

    /// The number of objects.
    pub fn count(&self) -> usize {
        self.cache.state.read().all().len()
    }

    /// Every object of a namespace, ordered by name.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        Self::all(self.cache.within(namespace))
    }

    /// Whether a namespace has no object.
    pub fn is_empty_in(&self, namespace: &str) -> bool {
        self.cache.state.read().within(namespace).next().is_none()
    }

    /// Every object with this index key in an index added by [`Informer::index`], ordered by key.
    pub fn by_index(&self, index: &str, word: &str) -> Vec<Arc<K>> {
        Self::all(self.cache.state.read().indexed(index, word))
    }

    /// The number of objects that [`Informer::by_index`] returns.
    pub fn count_by_index(&self, index: &str, word: &str) -> usize {
        self.cache.state.read().count(index, word)
    }

    /// Like [`Informer::by_index`], for the index key with the fewest objects: the candidates for having all of these keys.
    pub fn by_rarest(&self, index: &str, words: &[String]) -> Vec<Arc<K>> {
        Self::all(self.cache.state.read().rarest(index, words))
    }

    /// The existing objects whose latest version could not be decoded, ordered by key.
    pub fn unreadable(&self) -> Vec<Arc<Unreadable>> {
        self.cache.state.read().unreadable.values().cloned().collect()
    }

    /// Adds an index, once per name.
    pub fn index(&self, name: &'static str, words: IndexFn<K>) {
        let words = move |object: &dyn Object| typed_ref(object).map(words).unwrap_or_default();
        self.cache.state.write().index(name, Box::new(words));
    }

    /// Calls `handler` for every change from now on. It must be quick: it runs on the watch.
    #[doc(alias = "add_event_handler")]
    pub fn on_change(&self, handler: impl Fn(&Change<K>) + Send + Sync + 'static) {
        let version = |object: &Option<Arc<dyn Object>>| object.clone().and_then(typed);
        self.cache.handlers.write().push(Box::new(move |change| {
            handler(&Change { old: version(&change.old), new: version(&change.new) })
        }));
    }

    /// Calls `handler` for every object whose latest version cannot be decoded, and again, with `true`, when it is
    /// deleted. It may be called for an unchanged object. It must be quick: it runs on the watch.
    pub fn on_unreadable(&self, handler: impl Fn(&Unreadable, bool) + Send + Sync + 'static) {
        self.cache.odd_handlers.write().push(Box::new(handler));
    }

    /// Whether the cache has synced its initial list.
    #[doc(alias = "has_synced")]
    pub fn is_synced(&self) -> bool {
        self.cache.is_synced()
    }

    /// Waits for the cache to sync its initial list.
    #[doc(alias = "wait_for_cache_sync")]
    pub async fn synced(&self) {
        self.cache.until(|progress| *progress == Progress::Synced).await;
    }

    /// Whether the cache has not synced because the API server does not serve the kind.
    pub fn is_absent(&self) -> bool {
        *self.cache.progress.borrow() == Progress::Absent
    }

    /// Waits until the cache has synced, or the API server is known not to serve the kind.
    pub async fn settled(&self) {
        self.cache.until(|progress| *progress != Progress::Waiting).await;
    }

    /// Resyncs the informer: calls every handler with every cached object, as if each had just changed.
    pub fn resync(&self) {
        self.cache.resync();
    }

    fn all(objects: Vec<Arc<dyn Object>>) -> Vec<Arc<K>> {
        objects.into_iter().filter_map(typed).collect()
    }
}

/// Feeding the cache.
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
        self.cache.take_list(items.into_iter().map(|item| Arc::new(item) as _).collect(), &[], revision);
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

    /// Caches the API server's response to our own create, update or patch.
    pub fn absorb(&self, object: K) {
        self.cache.absorb(Arc::new(object));
    }

    /// Caches the JSON response to our own write, decoding it only if the watch has not delivered it yet. An
    /// undecodable response is left to the watch.
    pub fn absorb_text(&self, text: &str, read: fn(&str) -> Result<K, ReadError>) {
        let is_news = state::revision(Some(&Head::of(text).version)) > self.cache.state.read().revision;
        if is_news && let Ok(object) = read(text) {
            self.absorb(object);
        }
    }

    /// Applies the API server's confirmation that an object was deleted.
    pub fn absorb_deleted(&self, key: &Key, uid: &str) {
        self.cache.absorb_deleted(key, uid);
    }
}
