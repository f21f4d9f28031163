//! One informer per kind, shared by all controllers.

use super::request_body::to_json;
use super::{CriticalTasks, Informer, MetadataCache, Target, TypedResource, lean};
use crate::error::Result;
use crate::metrics::{InformerMetrics, InformerMetricsSource, Metrics, ObjectCountGauges};
use crate::objects::pods::Pod;
use crate::runner::discovery::DiscoveryResult;
use crate::runner::discovery_cache::DiscoveryCache;
use futures::future::{BoxFuture, FutureExt};
use kube::api::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::{Client, Resource};
use kube_ctrl_informer::{InformerStats, ReadError, ServerVersionCache, Source, informer_metrics};
use parking_lot::Mutex;
use serde_json::Value;
use std::any::{Any, TypeId};
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The shared informers of one process. The first request for a kind creates its informer. A
/// [`ControllerManager`](crate::ControllerManager) starts its own; without one, call [`Informers::start`].
#[doc(alias = "SharedInformerFactory")]
pub struct Informers {
    client: Client,
    shared: Arc<Mutex<InformerFactoryState>>,
    /// The informers requested through this handle. Its controller waits only for these to sync.
    requested: Mutex<HashMap<TypeId, Arc<dyn DynInformer>>>,
    /// The requested kinds that the controller does not wait for before starting.
    optional: Mutex<HashSet<TypeId>>,
    /// Whether kinds requested through this handle are cached as full objects, without stripping fields.
    full_objects: bool,
}

/// The fields that a controller needs in the cached objects of the kinds that it requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CachedFields {
    All,
    /// Only the fields that the built-in controllers read.
    Lean,
}

#[derive(Default)]
struct InformerFactoryState {
    typed: HashMap<TypeId, Box<dyn Any + Send + Sync>>,
    /// Informers by `(apiVersion, kind)`, for write responses whose Rust type is unknown. Pods are cached as
    /// two types.
    erased: HashMap<(String, String), Vec<Arc<dyn DynInformer>>>,
    /// Informers waiting for [`Informers::start`].
    unstarted: Vec<Arc<dyn DynInformer>>,
    critical_tasks: CriticalTasks,
    seed: u64,
    decoders: Option<Handle>,
    discovery: Arc<DiscoveryCache>,
    server_version: Arc<ServerVersionCache>,
    full_kinds: FullKinds,
}

/// The kinds that are cached as full objects.
#[derive(Default)]
enum FullKinds {
    #[default]
    All,
    /// Only the kinds that were requested through a handle with [`CachedFields::All`].
    Requested(HashSet<TypeId>),
}

/// Returns the decoder that keeps all fields, or the one that drops the fields that no controller reads.
fn decoder<K: TypedResource>(full_objects: bool) -> fn(&str) -> Result<K, ReadError> {
    if full_objects { lean::read_full } else { lean::read }
}

/// A type-erased informer.
trait DynInformer: Send + Sync {
    fn kind(&self) -> ApiResource;
    fn kind_id(&self) -> TypeId;
    fn path(&self) -> String;
    fn follow(self: Arc<Self>, source: Source, full_objects: bool) -> BoxFuture<'static, ()>;
    fn absorb(&self, object: &str, full_objects: bool);
    fn absorb_deleted(&self, target: &Target);
    fn is_absent(&self) -> bool;
    fn settled(&self) -> BoxFuture<'_, ()>;
    fn synced(&self) -> BoxFuture<'_, ()>;
    fn remove_handlers(&self);
    fn metrics(&self) -> InformerStats<'_>;
    fn cached_json(&self, target: &Target) -> Option<Value>;
    fn as_metadata_cache(&self) -> Arc<dyn MetadataCache>;
}

impl<K: TypedResource> DynInformer for Informer<K> {
    fn kind(&self) -> ApiResource {
        ApiResource::erase::<K>(&())
    }

    fn kind_id(&self) -> TypeId {
        TypeId::of::<K>()
    }

    fn path(&self) -> String {
        K::url_path(&(), None)
    }

    fn follow(self: Arc<Self>, source: Source, full_objects: bool) -> BoxFuture<'static, ()> {
        let source = if K::metadata_api() { source.metadata_only() } else { source };
        async move { self.follow_text(source, decoder(full_objects)).await }.boxed()
    }

    fn absorb(&self, object: &str, full_objects: bool) {
        self.absorb_text(object, decoder(full_objects));
    }

    fn absorb_deleted(&self, target: &Target) {
        Informer::absorb_deleted(self, &target.key, &target.uid);
    }

    fn is_absent(&self) -> bool {
        Informer::is_absent(self)
    }

    fn settled(&self) -> BoxFuture<'_, ()> {
        Informer::settled(self).boxed()
    }

    fn synced(&self) -> BoxFuture<'_, ()> {
        Informer::synced(self).boxed()
    }

    fn remove_handlers(&self) {
        Informer::remove_handlers(self);
    }

    fn metrics(&self) -> InformerStats<'_> {
        informer_metrics(self)
    }

    fn cached_json(&self, target: &Target) -> Option<Value> {
        if K::metadata_api() {
            return None;
        }

        let object = self.get(&target.key)?;
        if !target.uid.is_empty() && object.meta().uid.as_ref() != Some(&target.uid) {
            return None;
        }

        // Convert the object through JSON text, since instantiating a `Value` serializer for every kind is
        // expensive to compile. A failure counts as a cache miss.
        let json = to_json(object.as_ref()).ok()?;
        serde_json::from_slice(&json).ok()
    }

    fn as_metadata_cache(&self) -> Arc<dyn MetadataCache> {
        Arc::new(self.clone())
    }
}

impl InformerMetricsSource for Arc<dyn DynInformer> {
    fn read(&self) -> InformerStats<'_> {
        self.metrics()
    }
}

impl InformerFactoryState {
    fn caches_full_objects(&self, kind: TypeId) -> bool {
        match &self.full_kinds {
            FullKinds::All => true,
            FullKinds::Requested(kinds) => kinds.contains(&kind),
        }
    }

    fn typed_informer<K: TypedResource>(&self) -> Option<Informer<K>> {
        self.typed.get(&TypeId::of::<K>())?.downcast_ref::<Informer<K>>().cloned()
    }

    fn add<K: TypedResource>(&mut self) -> Informer<K> {
        let informer = Informer::<K>::default();
        let erased: Arc<dyn DynInformer> = Arc::new(informer.clone());
        let name = (K::api_version(&()).into_owned(), K::kind(&()).into_owned());
        self.typed.insert(TypeId::of::<K>(), Box::new(informer.clone()));
        self.erased.entry(name).or_default().push(erased.clone());
        self.unstarted.push(erased);
        informer
    }
}

impl fmt::Debug for Informers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Informers").field("kinds", &self.shared.lock().typed.len()).finish_non_exhaustive()
    }
}

impl Informers {
    /// Creates the shared informers for a client. `seed` seeds their retry jitter.
    pub fn new(client: Client, seed: u64) -> Self {
        let shared = Arc::new(Mutex::new(InformerFactoryState { seed, ..InformerFactoryState::default() }));
        Self { client, shared, requested: Mutex::default(), optional: Mutex::default(), full_objects: true }
    }

    /// Creates informers that cache only the fields that the built-in controllers read, except for kinds that
    /// other controllers request.
    pub(crate) fn lean(client: Client, seed: u64, decoders: Option<Handle>) -> Self {
        let state = InformerFactoryState {
            seed,
            decoders,
            full_kinds: FullKinds::Requested(HashSet::new()),
            ..InformerFactoryState::default()
        };
        Self { shared: Arc::new(Mutex::new(state)), full_objects: false, ..Self::new(client, seed) }
    }

    /// Returns a handle to the same caches for another controller. It waits only for the kinds that it
    /// requests, and sends all other requests with `client`.
    pub(crate) fn share(&self, client: Client, fields: CachedFields) -> Self {
        Self {
            client,
            shared: self.shared.clone(),
            requested: Mutex::default(),
            optional: Mutex::default(),
            full_objects: fields == CachedFields::All,
        }
    }

    /// The client of the controller that this handle was made for. The caches are filled through the original handle's
    /// client.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    pub(crate) fn critical_tasks(&self) -> CriticalTasks {
        self.shared.lock().critical_tasks.clone()
    }

    /// Returns the API discovery result. The `Arc` stays the same while the served resources do not change.
    pub(crate) async fn resources(&self) -> Result<Arc<DiscoveryResult>> {
        let discovery = self.shared.lock().discovery.clone();
        discovery.read(&self.client).await
    }

    /// Whether the API server behaves as Kubernetes 1.`minor` or later.
    pub(crate) async fn is_at_least(&self, minor: u32) -> Result<bool> {
        let version = self.shared.lock().server_version.clone();
        Ok(version.minor(&self.client).await? >= minor)
    }

    /// Returns the shared informer for a kind, creating it on first use.
    pub fn get<K: TypedResource>(&self) -> Informer<K> {
        let mut state = self.shared.lock();
        let informer = state.typed_informer().unwrap_or_else(|| state.add());
        // The trimmed pod is private, so only this crate's controllers read it, even if added as custom ones.
        if self.full_objects
            && TypeId::of::<K>() != TypeId::of::<Pod>()
            && let FullKinds::Requested(kinds) = &mut state.full_kinds
        {
            kinds.insert(TypeId::of::<K>());
        }
        let erased: Arc<dyn DynInformer> = Arc::new(informer.clone());
        self.requested.lock().insert(TypeId::of::<K>(), erased);
        informer
    }

    /// Lets the manager start this controller's workers before the informer for `K` has synced. The workers
    /// must check for the sync themselves.
    pub(crate) fn skip_sync_wait<K: TypedResource>(&self) {
        self.optional.lock().insert(TypeId::of::<K>());
    }

    /// Returns the metrics of the informers that exist now, one per kind.
    fn metrics(&self) -> InformerMetrics {
        let state = self.shared.lock();
        let mut all: Vec<_> =
            state.erased.values().filter_map(|informers| informers.first().cloned()).collect();
        all.sort_by_cached_key(|informer| informer.path());

        let mut metrics = InformerMetrics::default();
        for informer in all {
            metrics.0.push((informer.kind(), Box::new(informer)));
        }
        metrics
    }

    /// Exposes the metrics and object counts of the informers that have been requested, without starting others.
    pub(crate) fn register_metrics(&self, metrics: &Metrics) {
        let counts = ObjectCountGauges {
            nodes: self.find(),
            volumes: self.find(),
            claims: self.find(),
            hpas: self.find(),
        };
        metrics.register_informers(counts, self.metrics());
    }

    /// Returns the informer for a kind if it has already been requested.
    pub(crate) fn find<K: TypedResource>(&self) -> Option<Informer<K>> {
        self.shared.lock().typed_informer()
    }

    /// Starts an unshared watch of a resource that keeps only each object's identity, ownerReferences and deletion
    /// state, including finalizers.
    pub(crate) fn watch_owners(
        &self,
        resource: &ApiResource,
        informer: &Informer<PartialObjectMeta>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) {
        let source = self.source(DynamicObject::url_path(resource, None)).metadata_only();
        let informer = informer.clone();
        let shutdown = shutdown.clone();
        self.critical_tasks().spawn(tasks, async move {
            shutdown.run_until_cancelled(informer.follow_text(source, lean::ownership)).await;
        });
    }

    /// Returns metadata-only access to the shared informer for a resource, if a controller has requested that
    /// informer.
    pub(crate) fn metadata_cache(&self, resource: &ApiResource) -> Option<Arc<dyn MetadataCache>> {
        let name = (resource.api_version.clone(), resource.kind.clone());
        self.shared.lock().erased.get(&name)?.first().map(|informer| informer.as_metadata_cache())
    }

    /// Starts every informer that is not running yet. The tasks stop on `shutdown`.
    pub fn start(&self, tracker: &TaskTracker, shutdown: &CancellationToken) {
        let idle = std::mem::take(&mut self.shared.lock().unstarted);
        for informer in idle {
            let source = self.source(informer.path());
            let full_objects = self.shared.lock().caches_full_objects(informer.kind_id());
            let following = informer.follow(source, full_objects);
            self.critical_tasks().spawn(tracker, shutdown.clone().run_until_cancelled_owned(following));
        }
    }

    /// Waits until every required informer has synced.
    pub(crate) async fn synced(&self) {
        for informer in self.required() {
            informer.synced().await;
        }
    }

    /// Waits until every required kind has synced or is known not to be served, and returns the kinds that
    /// are not served.
    pub(crate) async fn unserved_kinds(&self) -> Vec<ApiResource> {
        for informer in self.required() {
            informer.settled().await;
        }
        self.absent_kinds()
    }

    /// Returns the required kinds that were not served when they were last listed.
    pub(super) fn absent_kinds(&self) -> Vec<ApiResource> {
        let needed = self.required();
        let mut missing: Vec<_> = needed.iter().filter(|i| i.is_absent()).map(|i| i.kind()).collect();
        missing.sort_unstable_by(|a, b| a.kind.cmp(&b.kind));
        missing
    }

    fn required(&self) -> Vec<Arc<dyn DynInformer>> {
        let optional = self.optional.lock();
        let requested = self.requested.lock();
        requested.values().filter(|informer| !optional.contains(&informer.kind_id())).cloned().collect()
    }

    /// Drops the handlers of every informer.
    pub(crate) fn remove_handlers(&self) {
        let informers: Vec<_> = self.shared.lock().erased.values().flatten().cloned().collect();
        for informer in &informers {
            informer.remove_handlers();
        }
    }

    /// Stores the response to a write in the informers of its kind, if any.
    pub(crate) fn absorb(&self, target: &Target, object: &str) {
        for informer in self.erased(target) {
            let full_objects = self.shared.lock().caches_full_objects(informer.kind_id());
            informer.absorb(object, full_objects);
        }
    }

    /// Applies a successful delete to the informers of its kind. `terminating` is the object if it still exists.
    pub(crate) fn absorb_delete(&self, target: &Target, terminating: Option<&str>) {
        if let Some(object) = terminating {
            self.absorb(target, object);
            return;
        }
        for informer in self.erased(target) {
            informer.absorb_deleted(target);
        }
    }

    /// Returns the cached object, unless the cache strips fields that this handle's controller needs.
    pub(crate) fn cached_json(&self, target: &Target) -> Option<Value> {
        self.erased(target)
            .iter()
            .filter(|cache| self.can_write_back(cache.kind_id()))
            .find_map(|cache| cache.cached_json(target))
    }

    /// Whether the objects that are cached as this type have all fields that an update must send.
    fn can_write_back(&self, kind: TypeId) -> bool {
        // The types of other controllers may have only some of the kind's fields, as the trimmed pod does.
        if !self.requested.lock().contains_key(&kind) || kind == TypeId::of::<Pod>() {
            return false;
        }
        let needs_full = self.full_objects || lean::drops_data(kind);
        !needs_full || self.shared.lock().caches_full_objects(kind)
    }

    fn erased(&self, target: &Target) -> Vec<Arc<dyn DynInformer>> {
        let name = (target.resource.api_version.clone(), target.resource.kind.clone());
        self.shared.lock().erased.get(&name).cloned().unwrap_or_default()
    }

    /// Creates the list-and-watch configuration for a URL path, with its own seed for retry jitter.
    fn source(&self, path: String) -> Source {
        let mut state = self.shared.lock();
        state.seed = state.seed.wrapping_add(1);
        let source = Source::new(self.client(), path, state.seed);
        match state.decoders.clone() {
            Some(runtime) => source.decoded_on(runtime),
            None => source,
        }
    }
}

#[cfg(test)]
impl Informers {
    /// Creates informers whose API server never responds.
    pub(crate) fn unresponsive() -> Arc<Self> {
        use kube::client::Body;
        let silent = tower::service_fn(|_: http::Request<Body>| {
            std::future::pending::<Result<http::Response<Body>, std::convert::Infallible>>()
        });
        Arc::new(Self::new(Client::new(silent, "default"), 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn repeated_informer_requests_share_one_informer() {
        let informers = Informers::unresponsive();
        for _ in 0..3 {
            informers.get::<Pod>();
        }
        assert_eq!(informers.required().len(), 1);
    }

    #[tokio::test]
    async fn custom_controller_does_not_make_trimmed_pods_full() {
        let informers = Informers::lean(Informers::unresponsive().client(), 1, None);
        informers.share(informers.client(), CachedFields::All).get::<Pod>();
        assert!(!informers.shared.lock().caches_full_objects(TypeId::of::<Pod>()));
    }
}
