//! One informer per kind, shared by all controllers.

use super::{Anything, Informer, Kind, Object, Target, lean};
use crate::Result;
use crate::directory::Directory;
use crate::discovery::Discovery;
use crate::level::Level;
use crate::pods::Pod;
use futures::future::{BoxFuture, FutureExt};
use kube::api::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::{Client, Resource};
use kube_ctrl_informer::{ReadError, Source};
use parking_lot::Mutex;
use serde_json::Value;
use std::any::{Any, TypeId};
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The shared informers of one process. The first request for a kind creates its informer; [`Informers::start`] starts
/// those that are not running yet.
#[doc(alias = "SharedInformerFactory")]
pub struct Informers {
    client: Client,
    shared: Arc<Mutex<State>>,
    /// The kinds that were asked for here: all that this one's owner waits for.
    used: Mutex<HashMap<TypeId, Arc<dyn Erased>>>,
    /// Those of them without which the owner begins.
    late: Mutex<HashSet<TypeId>>,
    /// Whoever asks here gets whole objects.
    whole: bool,
}

#[derive(Default)]
struct State {
    typed: HashMap<TypeId, Box<dyn Any + Send + Sync>>,
    /// By `(apiVersion, kind)`, for answers to actions that name a kind only by its words. Pods have two types.
    erased: HashMap<(String, String), Vec<Arc<dyn Erased>>>,
    /// Informers waiting for [`Informers::start`].
    idle: Vec<Arc<dyn Erased>>,
    seed: u64,
    decoders: Option<Handle>,
    directory: Arc<Directory>,
    level: Arc<Level>,
    /// The kinds whose objects are held whole; all if there is no list.
    whole: Option<HashSet<TypeId>>,
}

/// How objects are read.
fn reader<K: Kind>(whole: bool) -> fn(&str) -> Result<K, ReadError> {
    if whole { lean::whole } else { lean::read }
}

/// An informer without its type.
trait Erased: Send + Sync {
    fn kind(&self) -> ApiResource;
    fn kind_id(&self) -> TypeId;
    fn path(&self) -> String;
    fn follow(self: Arc<Self>, source: Source, whole: bool) -> BoxFuture<'static, ()>;
    fn absorb(&self, object: &str, whole: bool);
    fn absorb_deleted(&self, target: &Target);
    fn is_synced(&self) -> bool;
    fn is_absent(&self) -> bool;
    fn settled(&self) -> BoxFuture<'_, ()>;
    fn synced(&self) -> BoxFuture<'_, ()>;
    fn resync(&self);
    fn known(&self, target: &Target) -> Option<Value>;
    fn anything(&self) -> Arc<dyn Anything>;
}

impl<K: Kind> Erased for Informer<K> {
    fn kind(&self) -> ApiResource {
        ApiResource::erase::<K>(&())
    }

    fn kind_id(&self) -> TypeId {
        TypeId::of::<K>()
    }

    fn path(&self) -> String {
        K::url_path(&(), None)
    }

    fn follow(self: Arc<Self>, source: Source, whole: bool) -> BoxFuture<'static, ()> {
        async move { self.follow_text(source, reader(whole)).await }.boxed()
    }

    fn absorb(&self, object: &str, whole: bool) {
        self.absorb_text(object, reader(whole));
    }

    fn absorb_deleted(&self, target: &Target) {
        Informer::absorb_deleted(self, &target.key, &target.uid);
    }

    fn is_synced(&self) -> bool {
        Informer::is_synced(self)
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

    fn resync(&self) {
        Informer::resync(self);
    }

    fn known(&self, target: &Target) -> Option<Value> {
        let object = self.get(&target.key)?;
        let is_meant = target.uid.is_empty() || object.meta().uid.as_deref() == Some(&target.uid);
        // By way of its text, since a writer of values for each kind is much to compile.
        is_meant.then(|| serde_json::from_slice(&Object::from(K::clone(&object)).json().ok()?).ok()).flatten()
    }

    fn anything(&self) -> Arc<dyn Anything> {
        Arc::new(self.clone())
    }
}

impl State {
    fn holds_whole(&self, kind: TypeId) -> bool {
        self.whole.as_ref().is_none_or(|whole| whole.contains(&kind))
    }

    fn known<K: Kind>(&self) -> Option<Informer<K>> {
        self.typed.get(&TypeId::of::<K>())?.downcast_ref::<Informer<K>>().cloned()
    }

    fn add<K: Kind>(&mut self) -> Informer<K> {
        let informer = Informer::<K>::default();
        let erased: Arc<dyn Erased> = Arc::new(informer.clone());
        let name = (K::api_version(&()).into_owned(), K::kind(&()).into_owned());
        self.typed.insert(TypeId::of::<K>(), Box::new(informer.clone()));
        self.erased.entry(name).or_default().push(erased.clone());
        self.idle.push(erased);
        informer
    }
}

impl fmt::Debug for Informers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Informers").field("kinds", &self.shared.lock().typed.len()).finish_non_exhaustive()
    }
}

impl Informers {
    /// Informers over a client; `seed` decides the jitter of their retries.
    pub fn new(client: Client, seed: u64) -> Self {
        let shared = Arc::new(Mutex::new(State { seed, ..State::default() }));
        Self { client, shared, used: Mutex::default(), late: Mutex::default(), whole: true }
    }

    /// Informers that hold only what the controllers of this crate read, but for the kinds that others ask for.
    pub(crate) fn lean(client: Client, seed: u64, decoders: Option<Handle>) -> Self {
        let state = State { seed, decoders, whole: Some(HashSet::new()), ..State::default() };
        Self { shared: Arc::new(Mutex::new(state)), whole: false, ..Self::new(client, seed) }
    }

    /// The same informers for one more user, who waits only for those that it asks for itself, and does all else with this client.
    pub(crate) fn share(&self, client: Client, whole: bool) -> Self {
        Self { client, shared: self.shared.clone(), used: Mutex::default(), late: Mutex::default(), whole }
    }

    /// The client of the controller that this handle was made for. The caches are filled through the original handle's
    /// client.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Every resource that the server has; the very same value as long as nothing has changed.
    pub(crate) async fn resources(&self) -> Result<Arc<Discovery>> {
        let directory = self.shared.lock().directory.clone();
        directory.read(&self.client).await
    }

    /// Whether the server acts as Kubernetes 1.`minor` or later.
    pub(crate) async fn is_at_least(&self, minor: u32) -> Result<bool> {
        let level = self.shared.lock().level.clone();
        Ok(level.minor(&self.client).await? >= minor)
    }

    /// The informer of a kind.
    pub fn get<K: Kind>(&self) -> Informer<K> {
        let mut state = self.shared.lock();
        let informer = state.known().unwrap_or_else(|| state.add());
        if let Some(kinds) = state.whole.as_mut().filter(|_| self.whole) {
            kinds.insert(TypeId::of::<K>());
        }
        let erased: Arc<dyn Erased> = Arc::new(informer.clone());
        self.used.lock().insert(TypeId::of::<K>(), erased);
        informer
    }

    /// Lets a manager start this user's workers before a kind has been listed. They have to ask its informer whether it has.
    pub(crate) fn begin_without<K: Kind>(&self) {
        self.late.lock().insert(TypeId::of::<K>());
    }

    /// The informer of a kind, if somebody has asked for it.
    pub(crate) fn find<K: Kind>(&self) -> Option<Informer<K>> {
        self.shared.lock().known()
    }

    /// Watches the metadata of every object of a resource, without sharing: for controllers of all kinds at once.
    pub fn watch_metadata(
        &self,
        resource: &ApiResource,
        informer: &Informer<PartialObjectMeta>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) {
        self.follow_metadata(resource, informer, lean::metadata, (tasks, shutdown));
    }

    /// The same of metadata that says no more than who an object is, who owns it and what holds it.
    pub(crate) fn watch_owners(
        &self,
        resource: &ApiResource,
        informer: &Informer<PartialObjectMeta>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) {
        self.follow_metadata(resource, informer, lean::ownership, (tasks, shutdown));
    }

    fn follow_metadata(
        &self,
        resource: &ApiResource,
        informer: &Informer<PartialObjectMeta>,
        read: fn(&str) -> Result<PartialObjectMeta, ReadError>,
        (tasks, shutdown): (&TaskTracker, &CancellationToken),
    ) {
        let source = self.source(DynamicObject::url_path(resource, None)).metadata_only();
        let (informer, shutdown) = (informer.clone(), shutdown.clone());
        tasks.spawn(async move {
            shutdown.run_until_cancelled(informer.follow_text(source, read)).await;
        });
    }

    /// The cache of a resource that some controller has asked for, by the metadata in it.
    pub(crate) fn anything(&self, resource: &ApiResource) -> Option<Arc<dyn Anything>> {
        let name = (resource.api_version.clone(), resource.kind.clone());
        self.shared.lock().erased.get(&name)?.first().map(|informer| informer.anything())
    }

    /// Starts every informer that does not run yet; its tasks end with `shutdown`.
    pub fn start(&self, tracker: &TaskTracker, shutdown: &CancellationToken) {
        let idle = std::mem::take(&mut self.shared.lock().idle);
        for informer in idle {
            let (source, whole) =
                (self.source(informer.path()), self.shared.lock().holds_whole(informer.kind_id()));
            let (following, shutdown) = (informer.follow(source, whole), shutdown.clone());
            tracker.spawn(async move {
                shutdown.run_until_cancelled(following).await;
            });
        }
    }

    /// Whether every informer requested through this handle has synced its initial list.
    #[doc(alias = "has_synced")]
    pub fn are_synced(&self) -> bool {
        self.used.lock().values().all(|informer| informer.is_synced())
    }

    /// Waits until every kind that is needed here has been listed.
    pub(crate) async fn synced(&self) {
        for informer in self.needed() {
            informer.synced().await;
        }
    }

    /// Waits until every kind that is needed here has been listed or is known to be missing; names those that are missing.
    pub(crate) async fn missing(&self) -> Vec<ApiResource> {
        let needed = self.needed();
        for informer in &needed {
            informer.settled().await;
        }
        let mut missing: Vec<_> = needed.iter().filter(|i| i.is_absent()).map(|i| i.kind()).collect();
        missing.sort_unstable_by(|a, b| a.kind.cmp(&b.kind));
        missing
    }

    fn needed(&self) -> Vec<Arc<dyn Erased>> {
        let late = self.late.lock();
        self.used.lock().values().filter(|informer| !late.contains(&informer.kind_id())).cloned().collect()
    }

    /// Resyncs every informer: redelivers every cached object to every handler.
    pub fn resync(&self) {
        let informers: Vec<_> = self.shared.lock().erased.values().flatten().cloned().collect();
        informers.iter().for_each(|informer| informer.resync());
    }

    /// Shows the server's answer to a write of ours to the informer of its kind, if there is one.
    pub(crate) fn absorb(&self, target: &Target, object: &str) {
        for informer in self.erased(target) {
            let whole = self.shared.lock().holds_whole(informer.kind_id());
            informer.absorb(object, whole);
        }
    }

    /// Shows a deletion of ours to the informer of its kind; `left` is the object if it lingers.
    pub(crate) fn absorb_delete(&self, target: &Target, left: Option<&str>) {
        match left {
            Some(object) => self.absorb(target, object),
            None => self.erased(target).iter().for_each(|informer| informer.absorb_deleted(target)),
        }
    }

    /// An object as the cache of its kind has it, unless it lacks there what this user would miss.
    pub(crate) fn known(&self, target: &Target) -> Option<Value> {
        let is_enough = |cache: &&Arc<dyn Erased>| {
            let kind = cache.kind_id();
            kind != TypeId::of::<Pod>() && (!self.whole || self.shared.lock().holds_whole(kind))
        };
        self.erased(target).iter().find(is_enough)?.known(target)
    }

    fn erased(&self, target: &Target) -> Vec<Arc<dyn Erased>> {
        let name = (target.resource.api_version.clone(), target.resource.kind.clone());
        self.shared.lock().erased.get(&name).cloned().unwrap_or_default()
    }

    /// Each has a seed of its own.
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
    /// Those of a server that never answers.
    pub(crate) fn silent() -> Arc<Self> {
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
    async fn a_kind_that_is_asked_for_again_is_held_once() {
        let informers = Informers::silent();
        for _ in 0..3 {
            informers.get::<Pod>();
        }
        assert_eq!(informers.needed().len(), 1);
    }
}
