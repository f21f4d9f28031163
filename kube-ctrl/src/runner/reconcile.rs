//! The [`Reconcile`] trait that every controller implements, and the setup of its watches.

use super::fan_out::FanOutLimiter;
use super::refill::{ListKeysFn, refill};
use super::{
    Change, Informer, Informers, Key, Keys, Plan, Queue, ReconcileSummary, TypedResource, controller_of,
};
use crate::error::Result;
use crate::metrics::MetricSample;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use kube::Resource;
use kube::api::ApiResource;
use parking_lot::Mutex;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// A controller's reconciler: for a key, observe the current state, plan the actions, and report the outcome.
///
/// The runner calls `observe`, `plan` and `report` in this order, never concurrently for one key. `observe`
/// reads the informer caches, and the API server only for data that is not cached; `plan` and `report` are
/// pure. A failed action or observation, or a panic, requeues the key with [backoff](crate::runner#retries); a change
/// to a watched object enqueues it immediately.
///
/// A plan's actions are requests to the API server. For a controller whose work is calls to outside systems, such as
/// a database or a cloud, use kube-rs's [`Controller`](kube::runtime::Controller).
///
/// # Example
/// A controller that deletes a ConfigMap at the time in its annotation. Testing `plan` needs no cluster.
///
/// ```
/// use k8s_openapi::api::core::v1::ConfigMap;
/// use kube_ctrl::ControllerManager;
/// use kube_ctrl::runner::{Action, Delete, Informer, Key, Plan, Reconcile, Target, Wiring};
/// # use {jiff::Timestamp, kube::ResourceExt, std::sync::Arc, std::time::Duration};
///
/// struct Expiry(Informer<ConfigMap>);
///
/// impl Reconcile for Expiry {
///     type View = Arc<ConfigMap>;
///
///     fn name(&self) -> &'static str {
///         "expiry-controller"
///     }
///
///     fn wire(&self, wiring: &Wiring) {
///         wiring.primary::<ConfigMap>();
///     }
///
///     async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<Self::View>> {
///         Ok(self.0.get(key))
///     }
///
///     fn plan(&self, map: &Self::View, now: Timestamp) -> Plan {
///         let expiry = map.annotations().get("expires").and_then(|time| time.parse::<Timestamp>().ok());
///         if expiry.is_none_or(|expiry| expiry > now) {
///             return Plan::nothing().again_at(expiry, now);
///         }
///
///         // The precondition protects a ConfigMap whose expiry has just been extended.
///         let mut delete = Delete::of(Target::of(map.as_ref()));
///         delete.resource_version = map.resource_version();
///         Plan::of(vec![delete.into()])
///     }
/// }
///
/// fn register(manager: ControllerManager) -> ControllerManager {
///     manager.with(|informers| Expiry(informers.get()))
/// }
///
/// let controller = Expiry(Informer::default());
/// let json = r#"{"metadata": {"name": "preview", "annotations": {"expires": "2030-01-01T12:00:00Z"}}}"#;
/// let map = Arc::new(serde_json::from_str(json)?);
///
/// let early = controller.plan(&map, "2030-01-01T11:59:00Z".parse()?);
/// assert_eq!(early.requeue, Some(Duration::from_secs(60)));
/// let due = controller.plan(&map, "2030-01-01T12:00:00Z".parse()?);
/// assert!(matches!(due.actions[..], [Action::Delete(_)]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("Controller", "Reconciler"))]
pub trait Reconcile: Send + Sync + 'static {
    /// The observed cluster state from which the reconcile's actions are computed.
    type View: Send + Sync;

    /// The controller's name, for example `deployment-controller`. It is the source of the controller's events, and
    /// the field manager of what it [applies](super::Action::Apply).
    fn name(&self) -> &'static str;

    /// Returns the number of keys that are reconciled concurrently. Namespaces take turns.
    fn workers(&self) -> usize {
        5
    }

    /// Whether a plan's requeue delay also applies if its actions fail, so that a deadline does not wait for the
    /// backoff. By default only the backoff applies.
    fn requeues_after_failure(&self) -> bool {
        false
    }

    /// Sets up the watches: which changes enqueue which keys.
    fn wire(&self, wiring: &Wiring);

    /// Reads the state that `plan` needs. Returns `None` if there is nothing to do for the key.
    ///
    /// Whatever can fail belongs here, since `plan` cannot.
    ///
    /// # Errors
    /// Any error requeues the key with backoff. `?` converts a `kube::Error`; wrap an error of your own with
    /// [`Error::custom`](crate::Error::custom).
    fn observe(&self, key: &Key) -> impl Future<Output = Result<Option<Self::View>>> + Send;

    /// Computes the actions that move the observed state towards the desired state.
    fn plan(&self, view: &Self::View, now: Timestamp) -> Plan;

    /// Computes follow-up actions, such as status updates and events, after the plan has been executed.
    fn report(&self, _view: &Self::View, _outcome: &Result<()>, _now: Timestamp) -> Plan {
        Plan::nothing()
    }

    /// Returns how long the key is left alone after a reconciliation that had actions. If one change rewrites
    /// many objects' worth of data, a pause in proportion lets the changes that follow share one write.
    fn cooldown(&self, _view: &Self::View) -> Duration {
        Duration::ZERO
    }

    /// Returns the samples to record for one reconciliation, under the names in [`metrics`](crate::metrics). They are
    /// recorded once the actions of `report` are done.
    fn count(&self, _view: &Self::View, _summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        Vec::new()
    }

    /// Returns the current gauge values, under the names in [`metrics`](crate::metrics). Called on every scrape.
    fn measure(&self) -> Vec<MetricSample> {
        Vec::new()
    }
}

/// Connects informers to a controller's work queue.
pub struct Wiring {
    informers: Arc<Informers>,
    queue: Arc<Queue>,
    key_sources: Mutex<Vec<ListKeysFn>>,
    /// For each watch, the loop that handles the changes that it has deferred.
    deferred_changes: Mutex<Vec<BoxFuture<'static, ()>>>,
}

/// Maps a watch event to a delay and the keys to enqueue after that delay.
type ChangeToKeysFn<K> = Arc<dyn Fn(&Change<K>) -> (Duration, Vec<Key>) + Send + Sync>;

impl fmt::Debug for Wiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wiring").field("queue", &self.queue).finish_non_exhaustive()
    }
}

impl Wiring {
    /// Creates the connection between the informers and one controller's work queue.
    pub(crate) fn new(informers: Arc<Informers>, queue: Arc<Queue>) -> Self {
        Self { informers, queue, key_sources: Mutex::default(), deferred_changes: Mutex::default() }
    }

    /// Requeues the keys of everything that the controller watches whenever the work queue has overflowed, and
    /// handles the changes that were deferred because each enqueues thousands of keys. Never returns.
    pub(crate) fn refill(self) -> impl Future<Output = ()> + Send + 'static {
        let mut loops = FuturesUnordered::from_iter(self.deferred_changes.into_inner());
        loops.push(Box::pin(refill(self.queue, self.key_sources.into_inner())));
        async move { while loops.next().await.is_some() {} }
    }

    /// Returns the controller's work queue, for adding keys from other sources. Register those sources with
    /// [`Wiring::add_key_source`].
    pub fn queue(&self) -> Arc<Queue> {
        self.queue.clone()
    }

    /// Watches a kind: every change enqueues the keys that `keys` returns.
    pub fn watch<K: TypedResource>(
        &self,
        keys: impl Fn(&Change<K>) -> Vec<Key> + Send + Sync + 'static,
    ) -> Informer<K> {
        self.watch_with_delay(move |change| (Duration::ZERO, keys(change)))
    }

    /// Like [`Wiring::watch`], but `keys` also returns a delay after which the keys are enqueued.
    pub(crate) fn watch_with_delay<K: TypedResource>(
        &self,
        keys: impl Fn(&Change<K>) -> (Duration, Vec<Key>) + Send + Sync + 'static,
    ) -> Informer<K> {
        self.add_watch(Arc::new(keys))
    }

    /// Registers a watch handler. The handler is a trait object, so that this method is monomorphized once
    /// per kind instead of once per caller.
    fn add_watch<K: TypedResource>(&self, keys: ChangeToKeysFn<K>) -> Informer<K> {
        let informer = self.informers.get::<K>();
        let queue = self.queue.clone();
        let objects = informer.clone();
        let mapper = keys.clone();
        self.add_key_source(move || {
            let mapper = mapper.clone();
            // Treat every cached object as newly added, as after a restart.
            let batches = objects.list().into_iter().map(move |object| {
                let (_delay, keys) = mapper(&Change { old: None, new: Some(object) });
                keys
            });
            // Erasing the type first lets all kinds share one instance of `flatten`.
            let batches: Box<dyn Iterator<Item = Vec<Key>> + Send> = Box::new(batches);
            Box::new(batches.flatten())
        });

        let limiter = Arc::new(FanOutLimiter::new(Box::new(move |change| {
            let (delay, keys) = keys(change);
            enqueue(&queue, delay, keys)
        })));
        let deferred = limiter.clone();
        self.deferred_changes.lock().push(Box::pin(async move { deferred.run().await }));
        informer.on_change(move |change| limiter.handle(change));
        informer
    }

    /// Registers a function that lists all work queue keys that do not come from watches. It is called after
    /// the work queue has overflowed.
    pub fn add_key_source(&self, keys: impl Fn() -> Keys + Send + Sync + 'static) {
        self.key_sources.lock().push(Box::new(keys));
    }

    /// Watches the primary kind: every change to an object enqueues its own key. An object whose reconcile keeps
    /// failing gets a `ReconcileFailed` event.
    pub fn primary<K: TypedResource>(&self) -> Informer<K> {
        self.primary_with_delay(|_| Duration::ZERO)
    }

    /// Like [`Wiring::primary`], but the key is enqueued after the delay for the change.
    pub(crate) fn primary_with_delay<K: TypedResource>(
        &self,
        delay: fn(&Change<K>) -> Duration,
    ) -> Informer<K> {
        self.queue.primary.get_or_init(|| ApiResource::erase::<K>(&()));
        self.watch_with_delay(move |change: &Change<K>| {
            let key = change.latest().map(|object| Key::of(object.as_ref()));
            (delay(change), key.into_iter().collect())
        })
    }

    /// Watches a kind that the primary kind `Owner` controls: every change to an object enqueues the `Owner` in its
    /// controller ownerReference, such as the one that [`owned_metadata`](super::owned_metadata) sets.
    pub fn owns<Owner: TypedResource, K: TypedResource>(&self) -> Informer<K> {
        let owners = self.informers.get::<Owner>();
        self.watch(move |change: &Change<K>| {
            change.versions().filter_map(|object| owner_key(&owners, object.as_ref())).collect()
        })
    }

    /// Enqueues a key once, at startup.
    pub fn once(&self, key: Key) {
        self.queue.add(key.clone());
        self.add_key_source(move || Box::new(std::iter::once(key.clone())));
    }
}

/// Returns the key of an object's controller, if that is among `owners`. An owner that is cached later is enqueued by
/// its own watch.
fn owner_key<Owner: TypedResource>(owners: &Informer<Owner>, object: &impl Resource) -> Option<Key> {
    let reference = controller_of(object).filter(|reference| reference.kind == Owner::kind(&()))?;
    let namespace = object.meta().namespace.as_deref().unwrap_or_default();

    // A namespaced object's owner is in the same namespace, or cluster-scoped.
    let candidates = [Key::new(namespace, &reference.name), Key::cluster(&reference.name)];
    candidates.into_iter().find(|key| owners.get(key).is_some())
}

/// Adds keys to a queue, and returns their number.
fn enqueue(queue: &Queue, delay: Duration, keys: Vec<Key>) -> usize {
    let count = keys.len();
    for key in keys {
        if delay.is_zero() {
            queue.add(key);
        } else {
            queue.add_after(key, delay);
        }
    }
    count
}
