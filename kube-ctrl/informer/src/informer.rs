//! A shared, indexed cache of one kind, fed by a watch and by the answers to our own writes.

mod feed;
mod follow;
mod index;
mod listing;
mod state;

use crate::{Key, Unreadable};
use kube::Resource;
use parking_lot::RwLock;
use state::{State, name};
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;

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
type Handler<K> = Box<dyn Fn(&Change<K>) + Send + Sync>;
type OddHandler = Box<dyn Fn(&Unreadable, bool) + Send + Sync>;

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
    shared: Arc<Shared<K>>,
}

struct Shared<K> {
    state: RwLock<State<K>>,
    handlers: RwLock<Vec<Handler<K>>>,
    odd_handlers: RwLock<Vec<OddHandler>>,
    progress: watch::Sender<Progress>,
}

/// How far the first list is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Waiting,
    /// The server does not have the kind.
    Absent,
    Synced,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<K> fmt::Debug for Informer<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Informer")
            .field("objects", &self.shared.state.read().all().len())
            .finish_non_exhaustive()
    }
}

impl<K: Cached> Default for Informer<K> {
    fn default() -> Self {
        let shared = Shared {
            state: RwLock::new(State::default()),
            handlers: RwLock::default(),
            odd_handlers: RwLock::default(),
            progress: watch::channel(Progress::Waiting).0,
        };
        Self { shared: Arc::new(shared) }
    }
}

impl<K: Cached> Informer<K> {
    /// The object of that key.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.shared.state.read().get(&name(&key.namespace, &key.name))
    }

    /// Every object, ordered by namespace and name.
    pub fn list(&self) -> Vec<Arc<K>> {
        self.shared.state.read().all().collect()
    }

    /// Every object of a namespace, ordered by name.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.shared.state.read().within(namespace).collect()
    }

    /// Whether a namespace has no object.
    pub fn is_empty_in(&self, namespace: &str) -> bool {
        self.shared.state.read().within(namespace).next().is_none()
    }

    /// Every object with this index key in an index added by [`Informer::index`], ordered by key.
    pub fn by_index(&self, index: &str, word: &str) -> Vec<Arc<K>> {
        self.shared.state.read().indexed(index, word)
    }

    /// The existing objects whose latest version could not be decoded, ordered by key.
    pub fn unreadable(&self) -> Vec<Arc<Unreadable>> {
        self.shared.state.read().unreadable.values().cloned().collect()
    }

    /// Adds an index, once per name.
    pub fn index(&self, name: &'static str, words: IndexFn<K>) {
        self.shared.state.write().index(name, words);
    }

    /// Calls `handler` for every change from now on. It must be quick: it runs on the watch.
    #[doc(alias = "add_event_handler")]
    pub fn on_change(&self, handler: impl Fn(&Change<K>) + Send + Sync + 'static) {
        self.shared.handlers.write().push(Box::new(handler));
    }

    /// Calls `handler` for every object whose latest version cannot be decoded, and again, with `true`, when it is
    /// deleted. It may be called for an unchanged object. It must be quick: it runs on the watch.
    pub fn on_unreadable(&self, handler: impl Fn(&Unreadable, bool) + Send + Sync + 'static) {
        self.shared.odd_handlers.write().push(Box::new(handler));
    }

    /// Whether the cache has synced its initial list.
    #[doc(alias = "has_synced")]
    pub fn is_synced(&self) -> bool {
        *self.shared.progress.borrow() == Progress::Synced
    }

    /// Waits for the cache to sync its initial list.
    #[doc(alias = "wait_for_cache_sync")]
    pub async fn synced(&self) {
        let _ = self.shared.progress.subscribe().wait_for(|progress| *progress == Progress::Synced).await;
    }

    /// Whether the cache has not synced because the API server does not serve the kind.
    pub fn is_absent(&self) -> bool {
        *self.shared.progress.borrow() == Progress::Absent
    }

    /// Waits until the cache has synced, or the API server is known not to serve the kind.
    pub async fn settled(&self) {
        let _ = self.shared.progress.subscribe().wait_for(|progress| *progress != Progress::Waiting).await;
    }

    /// Resyncs the informer: calls every handler with every cached object, as if each had just changed.
    pub fn resync(&self) {
        let same = |object: Arc<K>| Change { old: Some(object.clone()), new: Some(object) };
        let changes: Vec<Change<K>> = self.list().into_iter().map(same).collect();
        self.publish(&changes);
    }

    fn publish(&self, changes: &[Change<K>]) {
        let handlers = self.shared.handlers.read();
        changes.iter().for_each(|change| handlers.iter().for_each(|handler| handler(change)));
    }

    fn publish_odd(&self, objects: &[Arc<Unreadable>], are_gone: bool) {
        let handlers = self.shared.odd_handlers.read();
        objects.iter().for_each(|object| handlers.iter().for_each(|handler| handler(object, are_gone)));
    }
}
