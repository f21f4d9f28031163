//! Holds the catalog of APIs that a running API server serves, and replaces it when they change.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_http::config::Config;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_storage::cache::{WatchCache, kind_for_cache};
use kube_api_storage::keys;
use kube_store::Store;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::ServedApiCatalog;
use super::converted::ConvertedWatchCaches;
use super::discovery_cache::DiscoveryCache;
use super::resource::{StorageResourceKey, StoredResource, group_by_storage_resource};
use crate::catalog::aggregated::{AggregatedApi, AggregatedApis};
use crate::catalog::openapi::OpenApi;

/// Holds the current catalog of served APIs. A read costs only a read lock and a reference count, and updates
/// are serialized.
#[derive(Debug)]
pub(crate) struct SharedCatalog {
    current: RwLock<Arc<ServedApiCatalog>>,
    sources: Mutex<CatalogSources>,
    changes: watch::Sender<()>,
    store: Arc<dyn Store>,
    config: Config,
    stop: CancellationToken,
}

/// The built-in kinds, CRD kinds and aggregated APIs from which the catalog of served APIs is built.
#[derive(Debug, Default)]
struct CatalogSources {
    /// The kinds that the server was started with or was given later, excluding those of CRDs.
    builtin: Kinds,
    /// The kinds defined by CRDs, in discovery order.
    crd_kinds: Vec<Arc<Kind>>,
    /// The storage versions of the kinds defined by CRDs.
    crd_storage_kinds: Vec<Arc<Kind>>,
    /// The aggregated APIs served by in-process services.
    in_process: Vec<Arc<AggregatedApi>>,
    /// The aggregated APIs behind Services, which take precedence over in-process APIs.
    remote: Vec<Arc<AggregatedApi>>,
}

impl CatalogSources {
    /// Returns all served kinds.
    fn kinds(&self) -> Kinds {
        Kinds::new(
            self.builtin
                .iter()
                .chain(self.crd_kinds.iter().filter(|kind| self.is_conflict_free(kind)))
                .cloned(),
        )
    }

    /// Returns the storage versions of the CRDs that are served.
    fn crd_storage_kinds(&self) -> Vec<Arc<Kind>> {
        self.crd_storage_kinds.iter().filter(|kind| self.is_conflict_free(kind)).cloned().collect()
    }

    /// Whether no built-in kind has the same name or storage resource. A CRD must not replace a built-in
    /// kind, affect its decoding or share its objects.
    fn is_conflict_free(&self, kind: &Kind) -> bool {
        !self.builtin.iter().any(|builtin| {
            (&builtin.group, &builtin.plural) == (&kind.group, &kind.plural)
                || (&builtin.storage.group, &builtin.storage.plural)
                    == (&kind.storage.group, &kind.storage.plural)
        })
    }
}

impl SharedCatalog {
    /// Creates the initial catalog for `kinds`. Their watch caches run until `stop` is cancelled.
    pub(crate) fn new(
        kinds: Arc<Kinds>,
        store: Arc<dyn Store>,
        config: Config,
        stop: CancellationToken,
    ) -> Self {
        let empty = ServedApiCatalog {
            kinds: Arc::default(),
            openapi: OpenApi::new(Arc::default()),
            discovery: DiscoveryCache::default(),
            apis: AggregatedApis::default(),
            resources: HashMap::new(),
        };
        let (current, sources) = (RwLock::new(Arc::new(empty)), Mutex::default());
        let shared = Self { current, sources, changes: watch::Sender::default(), store, config, stop };
        shared.update_kinds(|_| Some(Kinds::clone(&kinds)));
        shared
    }

    /// Returns the current catalog of served APIs.
    pub(crate) fn current(&self) -> Arc<ServedApiCatalog> {
        Arc::clone(&self.current.read())
    }

    /// Returns a receiver that is notified whenever the catalog of served APIs is replaced.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Registers an in-process aggregated API, replacing any earlier one for the same group version.
    pub(crate) fn register_in_process_api(&self, api: AggregatedApi) {
        let mut sources = self.sources.lock();
        sources
            .in_process
            .retain(|existing| (&existing.group, &existing.version) != (&api.group, &api.version));
        sources.in_process.push(Arc::new(api));
        self.rebuild(&sources);
    }

    /// Replaces the set of aggregated APIs that are proxied to Services.
    pub(crate) fn set_remote_apis(&self, remote: Vec<Arc<AggregatedApi>>) {
        let mut sources = self.sources.lock();
        let mut pairs = sources.remote.iter().zip(&remote);
        if sources.remote.len() != remote.len() || !pairs.all(|(a, b)| Arc::ptr_eq(a, b)) {
            sources.remote = remote;
            self.rebuild(&sources);
        }
    }

    /// Replaces the non-CRD kinds with the result of `edit`, unless that is `None`. Returns whether they were
    /// replaced.
    pub(crate) fn update_kinds(&self, edit: impl FnOnce(&Kinds) -> Option<Kinds>) -> bool {
        let mut sources = self.sources.lock();
        let Some(builtin) = edit(&sources.builtin) else { return false };
        sources.builtin = builtin;
        self.rebuild(&sources);
        true
    }

    /// Replaces the set of kinds defined by CRDs. `stored` holds their storage versions.
    pub(crate) fn set_crd_kinds(&self, defined: Vec<Arc<Kind>>, stored: Vec<Arc<Kind>>) {
        let is_same = |a: &[Arc<Kind>], b: &[Arc<Kind>]| {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| Arc::ptr_eq(a, b))
        };
        let mut sources = self.sources.lock();
        if !is_same(&sources.crd_kinds, &defined) || !is_same(&sources.crd_storage_kinds, &stored) {
            (sources.crd_kinds, sources.crd_storage_kinds) = (defined, stored);
            self.rebuild(&sources);
        }
    }

    /// Builds and publishes a new catalog. The caller holds the lock on the sources, which serializes updates.
    fn rebuild(&self, sources: &CatalogSources) {
        let before = self.current();
        let after = Arc::new(self.build_catalog(sources, &before));
        *self.current.write() = Arc::clone(&after);
        self.changes.send_replace(());
        for (key, resource) in &before.resources {
            let next = after.resources.get(key);
            if !next.is_some_and(|next| next.cache.ptr_eq(&resource.cache)) {
                resource.cache.stop();
            }
            if !next.is_some_and(|next| Arc::ptr_eq(&next.converted, &resource.converted)) {
                resource.converted.shut_down();
            }
        }
    }

    fn build_catalog(&self, sources: &CatalogSources, before: &ServedApiCatalog) -> ServedApiCatalog {
        let kinds = Arc::new(sources.kinds());
        let resources = group_by_storage_resource(&kinds, &sources.crd_storage_kinds())
            .into_iter()
            .filter_map(|(key, versions)| {
                let resource = self.build_resource(versions, before.resources.get(&key))?;
                Some((key, resource))
            });
        let resources: HashMap<StorageResourceKey, StoredResource> = resources.collect();
        // A fallback gives way to a Service for any version of its group, or clients would prefer its newer version.
        let is_replaced = |api: &AggregatedApi| {
            !api.is_auto_registered && sources.remote.iter().any(|remote| remote.group == api.group)
        };
        let in_process = sources.in_process.iter().filter(|api| !is_replaced(api));
        let apis = AggregatedApis::new(sources.remote.iter().chain(in_process));
        let openapi = before.openapi.updated(Arc::clone(&kinds), apis.iter());
        ServedApiCatalog { kinds, openapi, discovery: DiscoveryCache::default(), apis, resources }
    }

    fn build_resource(
        &self,
        versions: Vec<Arc<Kind>>,
        before: Option<&StoredResource>,
    ) -> Option<StoredResource> {
        if let Some(same) = before.filter(|resource| resource.has_same_versions(&versions)) {
            return Some(same.clone());
        }
        let stored = versions.iter().find(|kind| kind.is_storage_version()).or(versions.first())?;
        let reader = kind_for_cache(stored, &versions);
        let cache = match before {
            Some(before) if before.decodes_like(&reader) && before.has_same_schemas(&versions) => {
                before.cache.clone()
            }
            _ => self.start_cache(reader),
        };
        let converted =
            Arc::new(ConvertedWatchCaches::new(&self.store, &self.config, self.stop.child_token()));
        Some(StoredResource { versions, cache, converted })
    }

    fn start_cache(&self, reader: Arc<Kind>) -> WatchCache {
        let (prefix, store) = (keys::prefix(&reader, ""), Arc::clone(&self.store));
        WatchCache::start(reader, prefix, store, &self.config, self.stop.child_token())
    }
}
