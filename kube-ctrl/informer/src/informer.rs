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

/// Maps an object to the words it is found under.
pub type IndexFn<K> = fn(&K) -> Vec<String>;
type Handler<K> = Box<dyn Fn(&Change<K>) + Send + Sync>;
type OddHandler = Box<dyn Fn(&Unreadable, bool) + Send + Sync>;

/// A shared cache of every object of one kind. Cheap to clone; each object is decoded once and shared.
///
/// **Own writes are visible at once.** Whoever writes puts the server's answer into the cache
/// ([`Informer::absorb`], [`Informer::absorb_deleted`]), unless the watch has already passed that revision. A
/// controller therefore never sees a cache older than its own last action, which is what client-go's
/// "expectations" approximate by counting.
///
/// **What cannot be read is not gone.** An object whose newest version makes no sense stays as it was before, until it makes sense again or
/// is deleted; its old resource version keeps anybody from writing it back. One that never made sense is absent, so that who takes the
/// absence of an object for its end has to ask [`Informer::unreadable`] too.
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

    /// Every object under a word of an index added by [`Informer::index`], ordered by key.
    pub fn by_index(&self, index: &str, word: &str) -> Vec<Arc<K>> {
        self.shared.state.read().indexed(index, word)
    }

    /// The objects that exist and whose newest version could not be read, ordered by key.
    pub fn unreadable(&self) -> Vec<Arc<Unreadable>> {
        self.shared.state.read().unreadable.values().cloned().collect()
    }

    /// Adds an index, once per name.
    pub fn index(&self, name: &'static str, words: IndexFn<K>) {
        self.shared.state.write().index(name, words);
    }

    /// Calls `handler` for every change from now on. It must be quick: it runs on the watch.
    pub fn on_change(&self, handler: impl Fn(&Change<K>) + Send + Sync + 'static) {
        self.shared.handlers.write().push(Box::new(handler));
    }

    /// Calls `handler` for every object whose newest version cannot be read, and once more, with `true`, when it is gone. It may hear of one
    /// that has not changed. It must be quick: it runs on the watch.
    pub fn on_unreadable(&self, handler: impl Fn(&Unreadable, bool) + Send + Sync + 'static) {
        self.shared.odd_handlers.write().push(Box::new(handler));
    }

    /// Whether the first full list has arrived.
    pub fn is_synced(&self) -> bool {
        *self.shared.progress.borrow() == Progress::Synced
    }

    /// Waits for the first full list.
    pub async fn synced(&self) {
        let _ = self.shared.progress.subscribe().wait_for(|progress| *progress == Progress::Synced).await;
    }

    /// Whether there has been no list yet because the server does not have the kind.
    pub fn is_absent(&self) -> bool {
        *self.shared.progress.borrow() == Progress::Absent
    }

    /// Waits for the first full list, or until it is known that the server does not have the kind.
    pub async fn settled(&self) {
        let _ = self.shared.progress.subscribe().wait_for(|progress| *progress != Progress::Waiting).await;
    }

    /// Calls every handler with every object, as if each had just changed.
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
