//! Cached objects without their type. A controller manager watches some sixty kinds: a cache that is generic over them is compiled sixty times.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::any::Any;
use std::sync::Arc;

use super::Cached;
use super::state::revision;
use crate::Key;

/// An object of any kind.
pub(super) trait Object: Any + Send + Sync {
    fn metadata(&self) -> &ObjectMeta;
}

impl<K: Cached> Object for K {
    fn metadata(&self) -> &ObjectMeta {
        self.meta()
    }
}

impl dyn Object {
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

/// [`Change`](super::Change) without the type.
pub(super) struct Change {
    pub(super) old: Option<Arc<dyn Object>>,
    pub(super) new: Option<Arc<dyn Object>>,
}

/// The object with its type. An informer puts only its own into its cache, so this is never `None`.
pub(super) fn typed<K: Cached>(object: Arc<dyn Object>) -> Option<Arc<K>> {
    (object as Arc<dyn Any + Send + Sync>).downcast().ok()
}

pub(super) fn typed_ref<K: Cached>(object: &dyn Object) -> Option<&K> {
    (object as &dyn Any).downcast_ref()
}
