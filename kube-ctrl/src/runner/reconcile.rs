//! The one trait every controller implements.

use super::refill::{Walk, refill};
use super::{Change, Informer, Informers, Key, Keys, Kind, Look, Plan, Queue};
use crate::Result;
use crate::metrics::Tally;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// A controller's reconciler: for a key, observe the current state, plan the actions, and report the outcome.
///
/// The runner calls the three in this order, never concurrently for one key. `observe` reads the informer caches, and
/// the API server only where no cache can answer; `plan` and `report` are pure. A failed action or observation requeues
/// the key with backoff; a change to a watched object enqueues it immediately.
#[doc(alias("Controller", "Reconciler"))]
pub trait Reconcile: Send + Sync + 'static {
    /// The observed state that the plan is computed from.
    type View: Send + Sync;

    /// Upstream's name of the controller, for example `deployment-controller`. Events carry it as their source.
    fn name(&self) -> &'static str;

    /// How many keys are reconciled concurrently.
    fn workers(&self) -> usize {
        5
    }

    /// Sets up the watches: which changes enqueue which keys.
    fn wire(&self, wiring: &Wiring);

    /// Gathers what the plan needs; none if there is nothing to do for the key.
    fn observe(&self, key: &Key) -> impl Future<Output = Result<Option<Self::View>>> + Send;

    /// Decides what to do.
    fn plan(&self, view: &Self::View, now: Timestamp) -> Plan;

    /// Decides what to report, once the plan has been executed.
    fn report(&self, _view: &Self::View, _outcome: &Result<()>, _now: Timestamp) -> Plan {
        Plan::nothing()
    }

    /// Returns the samples to record for one reconciliation, under the names in [`metrics`](crate::metrics). They are
    /// recorded once the actions of `report` are done.
    fn count(&self, _view: &Self::View, _look: &Look<'_>) -> Vec<Tally> {
        Vec::new()
    }

    /// Returns the current gauge values, under the names in [`metrics`](crate::metrics). Called on every scrape.
    fn measure(&self) -> Vec<Tally> {
        Vec::new()
    }
}

/// Connects informers to a controller's work queue.
pub struct Wiring {
    informers: Arc<Informers>,
    queue: Arc<Queue>,
    walks: Mutex<Vec<Walk>>,
}

/// The keys that a change enqueues, and after which delay.
type KeysOf<K> = Arc<dyn Fn(&Change<K>) -> (Duration, Vec<Key>) + Send + Sync>;

impl fmt::Debug for Wiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wiring").field("queue", &self.queue).finish_non_exhaustive()
    }
}

impl Wiring {
    /// Connects to one controller's queue.
    pub fn new(informers: Arc<Informers>, queue: Arc<Queue>) -> Self {
        Self { informers, queue, walks: Mutex::default() }
    }

    /// Requeues the keys of everything that the controller watches whenever the work queue has overflowed. Never
    /// returns.
    pub fn refill(self) -> impl Future<Output = ()> + Send + 'static {
        refill(self.queue, self.walks.into_inner())
    }

    /// The controller's work queue, for adding keys from other sources; declare those with [`Wiring::found`].
    pub fn queue(&self) -> Arc<Queue> {
        self.queue.clone()
    }

    /// Watches a kind: every change enqueues the keys that `keys` returns.
    pub fn watch<K: Kind>(
        &self,
        keys: impl Fn(&Change<K>) -> Vec<Key> + Send + Sync + 'static,
    ) -> Informer<K> {
        self.watch_later(move |change| (Duration::ZERO, keys(change)))
    }

    /// The same, each time after some time.
    pub(crate) fn watch_later<K: Kind>(
        &self,
        keys: impl Fn(&Change<K>) -> (Duration, Vec<Key>) + Send + Sync + 'static,
    ) -> Informer<K> {
        self.follow(Arc::new(keys))
    }

    /// Takes a trait object, so that it is compiled once a kind and not once a caller.
    fn follow<K: Kind>(&self, keys: KeysOf<K>) -> Informer<K> {
        let (informer, queue) = (self.informers.get::<K>(), self.queue.clone());
        let (objects, of) = (informer.clone(), keys.clone());
        self.found(move || {
            let of = of.clone();
            // As after a restart, when every object is new.
            let keys = move |object| of(&Change { old: None, new: Some(object) }).1;
            let batches: Box<dyn Iterator<Item = Vec<Key>> + Send> =
                Box::new(objects.list().into_iter().map(keys));
            Box::new(batches.flatten())
        });
        informer.on_change(move |change| match keys(change) {
            (Duration::ZERO, keys) => keys.into_iter().for_each(|key| queue.add(key)),
            (delay, keys) => keys.into_iter().for_each(|key| queue.add_after(key, delay)),
        });
        informer
    }

    /// Registers a function that lists all keys from other sources. It is called after the work queue has overflowed.
    pub fn found(&self, keys: impl Fn() -> Keys + Send + Sync + 'static) {
        self.walks.lock().push(Box::new(keys));
    }

    /// Watches the primary kind: every change to an object enqueues its own key.
    pub fn primary<K: Kind>(&self) -> Informer<K> {
        self.watch::<K>(|change| change.latest().map(|object| Key::of(object.as_ref())).into_iter().collect())
    }

    /// Enqueues a key once, at startup.
    pub fn once(&self, key: Key) {
        self.queue.add(key.clone());
        self.found(move || Box::new(std::iter::once(key.clone())));
    }
}
