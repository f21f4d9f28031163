//! Reads that bypass the informer caches.

use super::{Informers, Kind};
use crate::error::Result;

/// Checks with a live read that the owner exists and is not being deleted. The informer cache may not yet
/// show its deletion.
pub(crate) async fn is_live<K: Kind>(informers: &Informers, owner: &K) -> Result<bool> {
    let meta = owner.meta();
    let api = K::api(informers.client(), meta.namespace.as_deref().unwrap_or_default());
    let fresh = api.get_metadata_opt(meta.name.as_deref().unwrap_or_default()).await?;
    let is_same = |fresh: &kube::api::PartialObjectMeta<K>| {
        fresh.metadata.uid == meta.uid && fresh.metadata.deletion_timestamp.is_none()
    };
    Ok(fresh.as_ref().is_some_and(is_same))
}
