//! Type-erased cached objects. A controller manager watches about sixty kinds, and a generic cache would be
//! compiled once for each.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::any::Any;
use std::sync::Arc;

use super::Cached;
use super::state::revision;
use crate::Key;

/// A cached object of any kind.
pub(super) trait CachedObject: Any + Send + Sync {
    fn metadata(&self) -> &ObjectMeta;
}

impl<K: Cached> CachedObject for K {
    fn metadata(&self) -> &ObjectMeta {
        self.meta()
    }
}

impl dyn CachedObject {
    pub(super) fn revision(&self) -> u64 {
        revision(self.metadata().resource_version.as_deref())
    }

    pub(super) fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }

    pub(super) fn key(&self) -> Key {
        let ObjectMeta { namespace, name, .. } = self.metadata();
        Key::new(namespace.as_deref().unwrap_or_default(), name.as_deref().unwrap_or_default())
    }
}

/// The old and new version of a changed object, with their type erased.
pub(super) struct ErasedChange {
    pub(super) old: Option<Arc<dyn CachedObject>>,
    pub(super) new: Option<Arc<dyn CachedObject>>,
}

/// Downcasts a cached object. An informer caches only its own type, so this never returns `None`.
pub(super) fn downcast<K: Cached>(object: Arc<dyn CachedObject>) -> Option<Arc<K>> {
    (object as Arc<dyn Any + Send + Sync>).downcast().ok()
}

pub(super) fn downcast_ref<K: Cached>(object: &dyn CachedObject) -> Option<&K> {
    (object as &dyn Any).downcast_ref()
}
