//! Reads that bypass the informer caches.

use super::{Informers, TypedResource, metadata};
use crate::error::Result;
use kube::api::ApiResource;

/// Checks with a live read that the owner exists and is not being deleted. The informer cache may not yet
/// show its deletion.
pub(crate) async fn is_live<K: TypedResource>(informers: &Informers, owner: &K) -> Result<bool> {
    let meta = owner.meta();
    let name = meta.name.as_deref().unwrap_or_default();
    let resource = ApiResource::erase::<K>(&());
    let fresh = metadata::get(&informers.client(), &resource, meta.namespace.as_deref(), name).await?;
    Ok(fresh
        .is_some_and(|fresh| fresh.metadata.uid == meta.uid && fresh.metadata.deletion_timestamp.is_none()))
}
