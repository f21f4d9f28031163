//! Holds the catalog of APIs that a running API server serves, and replaces it when they change.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use kube_api_http::config::Config;
use kube_api_kinds::crd::definition::version_priority;
use kube_api_kinds::custom_resource::crd_kinds::CrdKinds;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_kinds::shared_map::SharedMap;
use kube_api_storage::cache::{DecodedSizes, WatchCache, WatchMemoryBudget, kind_for_cache};
use kube_api_storage::keys;
use kube_store::Store;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::ServedApiCatalog;
use super::converted::ConvertedWatchCaches;
use super::discovery_cache::DiscoveryCache;
use super::resource::{StorageResourceKey, StoredResource, group_by_storage_resource, storage_resource_key};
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
    watch_memory: WatchMemoryBudget,
    stop: CancellationToken,
}

/// The built-in kinds, CRD kinds and aggregated APIs from which the catalog of served APIs is built.
#[derive(Debug, Default)]
struct CatalogSources {
    /// The kinds that the server was started with or was given later, excluding those of CRDs.
    builtin: Kinds,
    /// The kinds of each CRD, by its key in the store.
    crds: BTreeMap<Bytes, Arc<CrdKinds>>,
    /// The aggregated APIs served by in-process services.
    in_process: Vec<Arc<AggregatedApi>>,
    /// The aggregated APIs behind Services, which take precedence over in-process APIs.
    remote: Vec<Arc<AggregatedApi>>,
}

/// A CRD's key in the store and its new kinds, or `None` if it was deleted.
pub(crate) type CrdKindsChange = (Bytes, Option<Arc<CrdKinds>>);

type StoredResources = SharedMap<StorageResourceKey, StoredResource>;

fn discovery_order(kind: &Kind) -> impl Ord + use<> {
    (kind.group.clone(), version_priority(&kind.version), kind.plural.clone())
}

/// The kinds that some CRDs add to the catalog.
struct CustomKinds {
    /// The served versions, in discovery order.
    served: Vec<Arc<Kind>>,
    /// The storage versions, which need not be served.
    stored: Vec<Arc<Kind>>,
}

impl CustomKinds {
    fn iter(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.served.iter().chain(&self.stored)
    }

    fn is_empty(&self) -> bool {
        self.served.is_empty() && self.stored.is_empty()
    }
}

impl CatalogSources {
    /// Returns the kinds of these CRDs that do not conflict with a built-in kind.
    fn crd_kinds<'a>(&self, crds: impl Iterator<Item = &'a Arc<CrdKinds>>) -> CustomKinds {
        let mut served = Vec::new();
        let mut stored = Vec::new();
        for crd in crds {
            served.extend(crd.served.iter().filter(|kind| self.is_conflict_free(kind)).cloned());
            if let Some(kind) = &crd.storage
                && self.is_conflict_free(kind)
            {
                stored.push(Arc::clone(kind));
            }
        }
        served.sort_by_cached_key(|kind| discovery_order(kind));
        CustomKinds { served, stored }
    }

    fn aggregated_apis(&self) -> AggregatedApis {
        let in_process = self.in_process.iter().filter(|api| !self.is_replaced_fallback(api));
        AggregatedApis::new(self.remote.iter().chain(in_process))
    }

    /// Whether an in-process API is a fallback that a Service replaces. A Service for any version of the group
    /// counts, because clients would otherwise prefer the fallback's newer version.
    fn is_replaced_fallback(&self, api: &AggregatedApi) -> bool {
        !api.is_auto_registered && self.remote.iter().any(|remote| remote.group == api.group)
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
            resources: SharedMap::default(),
        };
        let current = RwLock::new(Arc::new(empty));
        let sources = Mutex::default();
        let changes = watch::Sender::default();
        let watch_memory = WatchMemoryBudget::new(&config);
        let shared = Self { current, sources, changes, store, config, watch_memory, stop };
        shared.update_kinds(|_| Some(Kinds::clone(&kinds)));
        shared
    }

    /// Returns the current catalog of served APIs.
    pub(crate) fn current(&self) -> Arc<ServedApiCatalog> {
        Arc::clone(&self.current.read())
    }

    pub(crate) fn decoded_sizes(&self) -> &DecodedSizes {
        self.watch_memory.decoded_sizes()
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

    /// Replaces the kinds of some CRDs. The new catalog shares everything else with the current one, so that
    /// installing a CRD costs about the same however many there are.
    pub(crate) fn update_crd_kinds(&self, changes: &[CrdKindsChange]) {
        let mut sources = self.sources.lock();
        let mut replaced = Vec::new();
        for (key, new) in changes {
            let old = match new {
                Some(new) => sources.crds.insert(key.clone(), Arc::clone(new)),
                None => sources.crds.remove(key),
            };
            if let Some(old) = old {
                replaced.push(old);
            }
        }

        let removed = sources.crd_kinds(replaced.iter());
        let added = sources.crd_kinds(changes.iter().filter_map(|(_, new)| new.as_ref()));
        if removed.is_empty() && added.is_empty() {
            return;
        }

        let before = self.current();
        let mut kinds = Kinds::clone(&before.kinds);
        for kind in removed.iter() {
            kinds.remove(kind);
        }
        // The built-in kinds come first and keep their own order.
        let first_crd = sources.builtin.iter().count();
        for kind in &added.served {
            kinds.insert_sorted(Arc::clone(kind), first_crd, discovery_order);
        }

        // The resource of an updated CRD is removed and added again, with its watch cache if that still fits.
        let mut resources = before.resources.clone();
        let obsolete: HashSet<_> = removed.iter().map(|kind| storage_resource_key(kind)).collect();
        for key in &obsolete {
            resources.set(key.clone(), None);
        }
        self.add_resources(added.iter(), &before, &mut resources);

        self.publish(&sources, kinds, resources, obsolete.iter());
    }

    /// Builds and publishes a new catalog. The caller holds the lock on the sources, which serializes updates.
    fn rebuild(&self, sources: &CatalogSources) {
        let before = self.current();
        let mut resources = SharedMap::default();
        let CustomKinds { served, stored } = sources.crd_kinds(sources.crds.values());
        let kinds = Kinds::new(sources.builtin.iter().cloned().chain(served));
        self.add_resources(kinds.iter().chain(&stored), &before, &mut resources);
        self.publish(sources, kinds, resources, before.resources.entries().map(|(key, _)| key));
    }

    /// Replaces the current catalog, and stops the watch caches that the `changed` resources no longer use.
    fn publish<'a>(
        &self,
        sources: &CatalogSources,
        kinds: Kinds,
        resources: StoredResources,
        changed: impl Iterator<Item = &'a StorageResourceKey>,
    ) {
        let before = self.current();
        let kinds = Arc::new(kinds);
        let apis = sources.aggregated_apis();
        let openapi = before.openapi.updated(Arc::clone(&kinds), apis.iter());
        let after = Arc::new(ServedApiCatalog {
            kinds,
            openapi,
            discovery: DiscoveryCache::default(),
            apis,
            resources,
        });
        *self.current.write() = Arc::clone(&after);
        self.changes.send_replace(());

        // The caches stop after the swap, so that a client whose watch ends reconnects to the new catalog.
        for key in changed {
            let Some(resource) = before.resources.get(key) else { continue };
            let next = after.resources.get(key);
            if !next.is_some_and(|next| next.cache.ptr_eq(&resource.cache)) {
                resource.cache.stop();
            }
            if !next.is_some_and(|next| Arc::ptr_eq(&next.converted, &resource.converted)) {
                resource.converted.shut_down();
            }
        }
    }

    fn add_resources<'a>(
        &self,
        kinds: impl Iterator<Item = &'a Arc<Kind>>,
        before: &ServedApiCatalog,
        resources: &mut StoredResources,
    ) {
        for (key, versions) in group_by_storage_resource(kinds) {
            let resource = self.build_resource(versions, before.resources.get(&key));
            resources.set(key, resource);
        }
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
        let prefix = keys::prefix(&reader, "");
        let store = Arc::clone(&self.store);
        WatchCache::start(reader, prefix, store, &self.config, &self.watch_memory, self.stop.child_token())
    }
}
