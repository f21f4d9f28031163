//! What the server serves at one moment: kinds, their watch caches, discovery and OpenAPI, as one value that never changes.
//!
//! When kinds come or go, another catalog takes its place as a whole ([`Served`]). A call takes one at its start and goes on with it, so
//! that what it sees fits together. What is the same in both is carried over: watch caches go on, and so do documents.

pub(crate) mod aggregated;
mod converted;
pub mod discovery;
mod documents;
mod known;
mod lookup;
pub mod openapi;
mod reader;
mod resource;
mod served;
pub(crate) mod view;

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::Cache;

use crate::catalog::aggregated::Apis;
use crate::catalog::openapi::OpenApi;

pub(crate) use reader::{Reader, check_fields};
pub(crate) use served::Served;

use documents::Discovery;
use resource::{Place, Resource, place};

/// See the module.
#[derive(Debug)]
pub(crate) struct Catalog {
    /// The kinds, in the order of discovery.
    pub(crate) kinds: Arc<Kinds>,
    pub(crate) openapi: OpenApi,
    pub(crate) discovery: Discovery,
    /// What others answer for.
    pub(crate) apis: Apis,
    resources: HashMap<Place, Resource>,
}

impl Catalog {
    /// The watch cache that shows a kind's objects in its version.
    ///
    /// # Errors
    /// When it has no objects, or is gone.
    pub(crate) fn shown(&self, kind: &Kind) -> Result<Cache> {
        let resource = self.resources.get(&place(kind)).ok_or(Error::MethodNotAllowed)?;
        match kind.strategy.converter() {
            Some(converter) => resource.converted.cache(&resource.cache, kind, converter),
            None => Ok(resource.cache.clone()),
        }
    }

    /// The watch cache that a kind's objects are in as they are stored; `None`: it has no objects, or is gone.
    pub(crate) fn cache(&self, kind: &Kind) -> Option<&Cache> {
        self.resources.get(&place(kind)).map(|resource| &resource.cache)
    }

    /// All watch caches, each with its group and plural.
    pub(crate) fn caches(&self) -> impl Iterator<Item = (&str, &str, &Cache)> {
        let caches =
            self.resources.values().map(|resource| (&resource.cache.kind().storage, &resource.cache));
        caches.map(|(storage, cache)| (&*storage.group, &*storage.plural, cache))
    }

    /// Ends all watches, in every version.
    pub(crate) fn cut(&self) {
        for resource in self.resources.values() {
            resource.cache.cut();
            resource.converted.cut();
        }
    }

    /// The kind of this name, in the version that comes first.
    pub(crate) fn resource(&self, group: &str, plural: &str) -> Option<Arc<Kind>> {
        self.kinds.first(group, plural).cloned()
    }
}
