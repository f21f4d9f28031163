//! Stored resources: the storage and watch cache that the API versions of a kind share.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use kube_api_kinds::kinds::Kind;
use kube_api_storage::cache::WatchCache;

use super::converted::ConvertedWatchCaches;

/// The group and plural resource name that objects are stored under. The core group is `None`.
pub(super) type StorageResourceKey = (Option<Cow<'static, str>>, Cow<'static, str>);

pub(super) fn storage_resource_key(kind: &Kind) -> StorageResourceKey {
    let storage = &kind.storage;
    let group = if storage.group.is_empty() { None } else { Some(storage.group.clone()) };
    (group, storage.plural.clone())
}

/// The API versions of a resource and the watch cache that they share.
#[derive(Debug, Clone)]
pub(super) struct StoredResource {
    pub(super) versions: Vec<Arc<Kind>>,
    pub(super) cache: WatchCache,
    /// The watch caches for versions that require a conversion webhook.
    pub(super) converted: Arc<ConvertedWatchCaches>,
}

impl StoredResource {
    /// Whether the resource was built from exactly these kinds, compared by pointer.
    pub(super) fn has_same_versions(&self, versions: &[Arc<Kind>]) -> bool {
        let mut pairs = self.versions.iter().zip(versions);
        self.versions.len() == versions.len() && pairs.all(|(a, b)| Arc::ptr_eq(a, b))
    }

    /// Whether `reader`, the kind used to read from the store, decodes stored objects exactly as the current
    /// watch cache does.
    pub(super) fn decodes_like(&self, reader: &Kind) -> bool {
        let kind = self.cache.kind();
        kind.rules.reading() == reader.rules.reading()
            && kind.storage == reader.storage
            && kind.version == reader.version
            && kind.fields == reader.fields
    }

    /// Whether every previously served version keeps its schema. This matters because converted objects are
    /// cached alongside the stored ones.
    pub(super) fn has_same_schemas(&self, versions: &[Arc<Kind>]) -> bool {
        versions.iter().all(|kind| {
            let before = self.versions.iter().find(|existing| existing.api_version() == kind.api_version());
            before.is_none_or(|before| before.open_api.as_deref() == kind.open_api.as_deref())
        })
    }
}

/// Groups the non-virtual kinds by storage resource. A kind that occurs twice counts once.
pub(super) fn group_by_storage_resource<'a>(
    kinds: impl Iterator<Item = &'a Arc<Kind>>,
) -> HashMap<StorageResourceKey, Vec<Arc<Kind>>> {
    let mut by_resource: HashMap<StorageResourceKey, Vec<Arc<Kind>>> = HashMap::new();
    for kind in kinds.filter(|kind| !kind.is_virtual) {
        let versions = by_resource.entry(storage_resource_key(kind)).or_default();
        if !versions.iter().any(|existing| Arc::ptr_eq(existing, kind)) {
            versions.push(Arc::clone(kind));
        }
    }
    by_resource
}
