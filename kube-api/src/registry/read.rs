//! Reads single objects.

use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::versioned_object::VersionedObject;
use kube_api_storage::keys;
use kube_api_storage::stored::StoredObject;
use kube_store::{RangeRequest, StoreExt};

use super::{Registry, ResourceRequestContext};

impl Registry {
    /// Reads an object from the store, or returns `None` if it does not exist.
    pub(crate) async fn find(
        &self,
        kind: &Kind,
        namespace: &str,
        name: &str,
    ) -> Result<Option<StoredObject>> {
        let kv = self.store.get(keys::key(kind, namespace, name)).await?;
        Ok(kv.map(StoredObject::from))
    }

    /// Reads an object from the store, or fails with `NotFound`.
    pub(crate) async fn get(&self, subject: &ResourceRequestContext) -> Result<StoredObject> {
        let found = self.find(&subject.kind, &subject.namespace, &subject.name).await?;
        let stored = found.ok_or_else(|| Error::NotFound(subject.target()))?;
        self.convert_stored(&subject.kind, stored).await
    }

    /// Returns the object from the watch cache after confirming its revision with the store. If the store has
    /// a newer version, that one store request also returns it. `None` means that the caller must use
    /// [`Registry::get`].
    pub(crate) async fn get_cached_consistent(
        &self,
        subject: &ResourceRequestContext,
    ) -> Result<Option<VersionedObject>> {
        let kind = &subject.kind;
        if !kind.is_storage_version() || kind.converter().is_some() {
            return Ok(None);
        }
        let key = subject.key();
        let Some(cached) = self.cache(kind)?.get_latest(&key) else { return Ok(None) };

        let if_newer = RangeRequest { min_mod_revision: cached.revision + 1, ..RangeRequest::key(key) };
        let mut response = self.store.range(if_newer).await?;
        if let Some(newer) = response.kvs.pop() {
            // Unlike the cached object, the stored bytes may still need converting.
            if kind.converts() {
                return Ok(None);
            }
            return Ok(Some(VersionedObject::new(newer.value, newer.mod_revision)));
        }

        // The count ignores `min_mod_revision`, so it tells an unchanged object from a deleted one.
        if response.count == 0 {
            return Err(Error::NotFound(subject.target()));
        }

        // A store that was restored from a backup may be behind the cache.
        if response.revision < cached.revision {
            return Ok(None);
        }
        Ok(Some(cached))
    }
}
