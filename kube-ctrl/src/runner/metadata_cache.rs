//! Type-erased access to the metadata of cached objects of any kind.
//!
//! This lets controllers that watch every kind share the typed informers of other controllers.

use super::{Cached, Informer};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::DynamicObject;
use kube::core::PartialObjectMetaExt;
use kube_ctrl_informer::UndecodableObject;
use std::sync::Arc;

const BY_UID: &str = "any uid";
const BY_OWNER: &str = "any owner";

/// An object of any kind, seen only through its metadata.
pub(crate) trait DynObjectMetadata: Send + Sync {
    fn metadata(&self) -> &ObjectMeta;
}

impl<K: Cached> DynObjectMetadata for K {
    fn metadata(&self) -> &ObjectMeta {
        self.meta()
    }
}

/// A handler that receives an object's old and new metadata. The old is `None` for a creation, and the new
/// for a deletion.
pub(crate) type MetadataHandler = Arc<dyn Fn(Option<&ObjectMeta>, Option<&ObjectMeta>) + Send + Sync>;

/// An informer of any kind that exposes only object metadata.
pub(crate) trait MetadataCache: Send + Sync {
    /// Adds indexes by UID and by owner UID.
    fn index_owners(&self);
    /// Lists all cached objects.
    fn all(&self) -> Vec<Arc<dyn DynObjectMetadata>>;
    /// Returns the objects with this UID, at most one.
    fn by_uid(&self, uid: &str) -> Vec<Arc<dyn DynObjectMetadata>>;
    /// Returns the objects that have an ownerReference to this UID.
    fn owned_by(&self, uid: &str) -> Vec<Arc<dyn DynObjectMetadata>>;
    /// Registers a change handler and replays the cached objects to it.
    fn add_metadata_handler(&self, handler: MetadataHandler);
    /// Whether the cache has synced, or the API server does not serve the kind.
    fn is_settled(&self) -> bool;
}

fn owners(metadata: &ObjectMeta) -> impl Iterator<Item = &String> {
    metadata.owner_references.iter().flatten().map(|owner| &owner.uid)
}

/// Merges `decoded` with the undecodable objects that satisfy `predicate`. For an object that stopped
/// decoding, only its latest metadata is returned.
fn with_undecodable<K: Cached>(
    objects: &Informer<K>,
    decoded: Vec<Arc<K>>,
    predicate: &dyn Fn(&ObjectMeta) -> bool,
) -> Vec<Arc<dyn DynObjectMetadata>> {
    let decoded = decoded.into_iter().map(|object| object as Arc<dyn DynObjectMetadata>).collect();
    merge(decoded, &objects.unreadable(), predicate)
}

fn merge(
    mut objects: Vec<Arc<dyn DynObjectMetadata>>,
    undecodable: &[Arc<UndecodableObject>],
    predicate: &dyn Fn(&ObjectMeta) -> bool,
) -> Vec<Arc<dyn DynObjectMetadata>> {
    objects.retain(|object| undecodable.iter().all(|latest| latest.metadata.uid != object.metadata().uid));
    for object in undecodable.iter().filter(|object| predicate(&object.metadata)) {
        objects.push(Arc::new(object.metadata.clone().into_response_partial::<DynamicObject>()));
    }
    objects
}

impl<K: Cached> MetadataCache for Informer<K> {
    fn index_owners(&self) {
        self.index(BY_UID, |object| object.meta().uid.clone().into_iter().collect());
        self.index(BY_OWNER, |object| owners(object.meta()).cloned().collect());
    }

    fn all(&self) -> Vec<Arc<dyn DynObjectMetadata>> {
        with_undecodable(self, self.list(), &|_| true)
    }

    fn by_uid(&self, uid: &str) -> Vec<Arc<dyn DynObjectMetadata>> {
        with_undecodable(self, self.by_index(BY_UID, uid), &|metadata| metadata.uid.as_deref() == Some(uid))
    }

    fn owned_by(&self, uid: &str) -> Vec<Arc<dyn DynObjectMetadata>> {
        with_undecodable(self, self.by_index(BY_OWNER, uid), &|metadata| {
            owners(metadata).any(|owner| owner == uid)
        })
    }

    fn add_metadata_handler(&self, handler: MetadataHandler) {
        let change_handler = handler.clone();
        let undecodable_handler = handler.clone();
        self.on_change(move |change| {
            change_handler(
                change.old.as_ref().map(|old| old.meta()),
                change.new.as_ref().map(|new| new.meta()),
            );
        });
        self.on_unreadable(move |object, is_gone| {
            if is_gone {
                undecodable_handler(Some(&object.metadata), None);
            } else {
                undecodable_handler(None, Some(&object.metadata));
            }
        });

        // Handlers see only later changes, and a shared informer may already have objects.
        for object in self.list() {
            handler(None, Some(object.meta()));
        }
        for object in self.unreadable() {
            handler(None, Some(&object.metadata));
        }
    }

    fn is_settled(&self) -> bool {
        self.is_synced() || self.is_absent()
    }
}
