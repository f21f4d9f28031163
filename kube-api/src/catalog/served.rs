//! The catalog of a running server.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_storage::cache::{Cache, reader};
use kube_api_storage::config::Config;
use kube_api_storage::keys;
use kube_store::Store;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Catalog;
use super::converted::Converted;
use super::documents::Discovery;
use super::resource::{Place, Resource, by_place};
use crate::catalog::aggregated::{Api, Apis};
use crate::catalog::openapi::OpenApi;

/// The catalog that counts now. Reading it costs no more than a count of readers; those who change it take turns.
#[derive(Debug)]
pub(crate) struct Served {
    now: RwLock<Arc<Catalog>>,
    layers: Mutex<Layers>,
    changes: watch::Sender<()>,
    store: Arc<dyn Store>,
    config: Config,
    stop: CancellationToken,
}

/// Where the kinds come from.
#[derive(Debug, Default)]
struct Layers {
    /// Those that the server was started with, or was given.
    own: Kinds,
    /// Those that definitions make, in the order of discovery.
    defined: Vec<Arc<Kind>>,
    /// Of these, the versions that objects are stored in.
    stored: Vec<Arc<Kind>>,
    /// The APIs that services in this process answer for.
    in_process: Vec<Arc<Api>>,
    /// Those behind Services, which count more.
    remote: Vec<Arc<Api>>,
}

impl Layers {
    /// All that is served.
    fn kinds(&self) -> Kinds {
        Kinds::new(self.own.iter().chain(self.defined.iter().filter(|kind| self.has_room(kind))).cloned())
    }

    /// The versions that objects are stored in, of the definitions that are served.
    fn stored(&self) -> Vec<Arc<Kind>> {
        self.stored.iter().filter(|kind| self.has_room(kind)).cloned().collect()
    }

    /// Whether there is no such kind without a definition: none takes its place, has a say in how it is read, or shares its objects.
    fn has_room(&self, kind: &Kind) -> bool {
        !self.own.iter().any(|own| {
            (&own.group, &own.plural) == (&kind.group, &kind.plural)
                || (&own.storage.group, &own.storage.plural) == (&kind.storage.group, &kind.storage.plural)
        })
    }
}

impl Served {
    /// Begins with these kinds, whose watch caches run until `stop`.
    pub(crate) fn new(
        kinds: Arc<Kinds>,
        store: Arc<dyn Store>,
        config: Config,
        stop: CancellationToken,
    ) -> Self {
        let nothing = Catalog {
            kinds: Arc::default(),
            openapi: OpenApi::new(Arc::default()),
            discovery: Discovery::default(),
            apis: Apis::default(),
            resources: HashMap::new(),
        };
        let (now, layers) = (RwLock::new(Arc::new(nothing)), Mutex::default());
        let served = Self { now, layers, changes: watch::Sender::default(), store, config, stop };
        served.change(|_| Some(Kinds::clone(&kinds)));
        served
    }

    /// The catalog as it is now.
    pub(crate) fn now(&self) -> Arc<Catalog> {
        Arc::clone(&self.now.read())
    }

    /// Says whenever there is another one.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Leaves an API to a service in this process, instead of another one that had it.
    pub(crate) fn answer(&self, api: Api) {
        let mut layers = self.layers.lock();
        layers.in_process.retain(|known| (&known.group, &known.version) != (&api.group, &api.version));
        layers.in_process.push(Arc::new(api));
        self.replace(&layers);
    }

    /// Leaves these APIs, and no others, to servers behind Services.
    pub(crate) fn pass_on(&self, remote: Vec<Arc<Api>>) {
        let mut layers = self.layers.lock();
        let mut pairs = layers.remote.iter().zip(&remote);
        if layers.remote.len() != remote.len() || !pairs.all(|(a, b)| Arc::ptr_eq(a, b)) {
            layers.remote = remote;
            self.replace(&layers);
        }
    }

    /// Changes the kinds that are there without a definition, unless `edit` has no others. Whether it did.
    pub(crate) fn change(&self, edit: impl FnOnce(&Kinds) -> Option<Kinds>) -> bool {
        let mut layers = self.layers.lock();
        let Some(own) = edit(&layers.own) else { return false };
        layers.own = own;
        self.replace(&layers);
        true
    }

    /// Serves these kinds that definitions make, and no others. `stored`: the versions of them that objects are stored in.
    pub(crate) fn define(&self, defined: Vec<Arc<Kind>>, stored: Vec<Arc<Kind>>) {
        let is_same = |a: &[Arc<Kind>], b: &[Arc<Kind>]| {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| Arc::ptr_eq(a, b))
        };
        let mut layers = self.layers.lock();
        if !is_same(&layers.defined, &defined) || !is_same(&layers.stored, &stored) {
            (layers.defined, layers.stored) = (defined, stored);
            self.replace(&layers);
        }
    }

    /// Puts another catalog in the place of the one that counts. Whoever calls holds the layers, so that all take turns.
    fn replace(&self, layers: &Layers) {
        let before = self.now();
        let after = Arc::new(self.catalog(layers, &before));
        *self.now.write() = Arc::clone(&after);
        self.changes.send_replace(());
        for (place, resource) in &before.resources {
            let next = after.resources.get(place);
            if !next.is_some_and(|next| next.cache.is(&resource.cache)) {
                resource.cache.end();
            }
            if !next.is_some_and(|next| Arc::ptr_eq(&next.converted, &resource.converted)) {
                resource.converted.end();
            }
        }
    }

    fn catalog(&self, layers: &Layers, before: &Catalog) -> Catalog {
        let kinds = Arc::new(layers.kinds());
        let resources = by_place(&kinds, &layers.stored()).into_iter().filter_map(|(place, versions)| {
            let resource = self.resource(versions, before.resources.get(&place))?;
            Some((place, resource))
        });
        let resources: HashMap<Place, Resource> = resources.collect();
        let apis = Apis::new(layers.remote.iter().chain(&layers.in_process));
        let openapi = before.openapi.with(Arc::clone(&kinds), apis.iter());
        Catalog { kinds, openapi, discovery: Discovery::default(), apis, resources }
    }

    fn resource(&self, versions: Vec<Arc<Kind>>, before: Option<&Resource>) -> Option<Resource> {
        if let Some(same) = before.filter(|resource| resource.is_of(&versions)) {
            return Some(same.clone());
        }
        let stored = versions.iter().find(|kind| kind.is_stored()).or(versions.first())?;
        let reader = reader(stored, &versions);
        let cache = match before {
            Some(before) if before.reads_as(&reader) && before.shows_as(&versions) => before.cache.clone(),
            _ => self.start(reader),
        };
        let converted = Arc::new(Converted::new(&self.store, &self.config, self.stop.child_token()));
        Some(Resource { versions, cache, converted })
    }

    fn start(&self, reader: Arc<Kind>) -> Cache {
        let (prefix, store) = (keys::prefix(&reader, ""), Arc::clone(&self.store));
        Cache::start(reader, prefix, store, &self.config, self.stop.child_token())
    }
}
