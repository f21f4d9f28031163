//! Optimistic reads from the watch cache. The cache has all of this server's writes and may only lack recent
//! writes of other servers. A write that starts from the cache therefore commits with a revision check, and
//! rechecks the store before it is rejected. Reads that must be consistent go to the store (`ApiStateReader::lookup`,
//! `ApiStateReader::list_from_store`).

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::Result;
use kube_api_storage::stored::StoredObject;
use kube_store::Revision;

use super::{Registry, ResourceRequestContext};

impl Registry {
    /// Returns the cached object for a write to start from, or `None` if the store must be read.
    pub(super) fn cached_for_write(
        &self,
        subject: &ResourceRequestContext,
        dry_run: bool,
    ) -> Option<StoredObject> {
        // A dry run never commits, so no revision check would confirm the cached object.
        if dry_run {
            return None;
        }
        let cache = self.verbatim_cache(&subject.kind)?;
        cache.get_with_own_writes(&subject.key()).map(StoredObject::from)
    }

    /// Whether an object read from the cache differs from the store, so that decisions based on it must be redone.
    pub(super) async fn is_outdated(
        &self,
        subject: &ResourceRequestContext,
        stored: &StoredObject,
    ) -> Result<bool> {
        if !stored.is_cached {
            return Ok(false);
        }
        let live = self.find(&subject.kind, &subject.namespace, &subject.name).await?;
        Ok(live.is_none_or(|live| live.revision != stored.revision))
    }

    /// Reports a write to the watch cache ahead of the store's watch event.
    pub(super) fn notify_cache_of_write(
        &self,
        kind: &Kind,
        key: Bytes,
        revision: Revision,
        stored: Option<Bytes>,
    ) {
        if let Some(cache) = self.verbatim_cache(kind) {
            cache.record_write(key, revision, stored);
        }
    }
}
