//! An immutable snapshot of the served APIs: kinds, their watch caches, discovery and OpenAPI.
//!
//! When kinds are added or removed, the whole catalog is replaced (see [`SharedCatalog`]). A request takes
//! one snapshot at its start and keeps it, so that it has a consistent view. Unchanged watch caches and
//! documents carry over to the new catalog.

pub(crate) mod aggregated;
mod background_tasks;
mod converted;
mod decode_cache;
pub(crate) mod discovery;
mod discovery_cache;
mod lookup;
pub(crate) mod openapi;
mod reader;
mod resource;
mod shared;
#[cfg(test)]
mod tests;
pub(crate) mod view;

use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_kinds::shared_map::SharedMap;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::WatchCache;

use crate::catalog::aggregated::AggregatedApis;
use crate::catalog::openapi::OpenApi;

pub(crate) use reader::{ApiStateReader, validate_field_selector};
pub(crate) use shared::{CrdKindsChange, SharedCatalog};

use discovery_cache::DiscoveryCache;
use resource::{StorageResourceKey, StoredResource, storage_resource_key};

/// An immutable snapshot of the served kinds, aggregated APIs and watch caches.
#[derive(Debug)]
pub(crate) struct ServedApiCatalog {
    /// The served kinds, in discovery order.
    pub(crate) kinds: Arc<Kinds>,
    pub(crate) openapi: OpenApi,
    pub(crate) discovery: DiscoveryCache,
    /// The aggregated APIs.
    pub(crate) apis: AggregatedApis,
    resources: SharedMap<StorageResourceKey, StoredResource>,
}

impl ServedApiCatalog {
    /// Returns the watch cache that serves a kind's objects in the kind's own version.
    ///
    /// # Errors
    /// Fails if the kind is virtual or is no longer served.
    pub(crate) fn versioned_cache(&self, kind: &Kind) -> Result<WatchCache> {
        let resource = self.resources.get(&storage_resource_key(kind)).ok_or(Error::MethodNotAllowed)?;
        match kind.converter() {
            Some(converter) => resource.converted.cache(&resource.cache, kind, converter),
            None => Ok(resource.cache.clone()),
        }
    }

    /// Returns the watch cache that holds a kind's objects in their storage version, or `None` if the kind is
    /// virtual or is no longer served.
    pub(crate) fn cache(&self, kind: &Kind) -> Option<&WatchCache> {
        self.resources.get(&storage_resource_key(kind)).map(|resource| &resource.cache)
    }

    /// Iterates over all watch caches, each with its group and plural resource name.
    pub(crate) fn caches(&self) -> impl Iterator<Item = (&str, &str, &WatchCache)> {
        let caches =
            self.resources.entries().map(|(_, resource)| (&resource.cache.kind().storage, &resource.cache));
        caches.map(|(storage, cache)| (&*storage.group, &*storage.plural, cache))
    }

    /// Waits until each watch cache has its initial list, has failed or has timed out. A starting server does this
    /// before it accepts clients, because thousands of reconnecting nodes would delay the lists tenfold.
    pub(crate) async fn wait_for_initial_lists(&self) {
        // `/readyz` reports a cache that is still without its list.
        futures::future::join_all(self.caches().map(|(.., cache)| cache.wait_ready())).await;
    }

    /// Terminates all open watches, in every API version.
    pub(crate) fn terminate_watches(&self) {
        for (_, resource) in self.resources.entries() {
            resource.cache.terminate_watchers();
            resource.converted.terminate_watches();
        }
    }

    /// Returns the kind for a group and plural resource name, in the first version in discovery order.
    pub(crate) fn resource(&self, group: &str, plural: &str) -> Option<Arc<Kind>> {
        self.kinds.find_any_version(group, plural).cloned()
    }
}
