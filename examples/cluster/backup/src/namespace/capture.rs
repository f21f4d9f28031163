//! Copies a namespace out of the store's history, as it was before its deletion began.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;
use kube_ctrl::localpath::{ERASE_ANNOTATION, PROVISIONER};
use kube_store::{KeyValue, RangeRequest, Revision, Store, StoreExt};

use super::stored_objects::{StoredObjects, is_claimed_from, scratch_store, volume_name};
use super::stored_resource::{DEFINITIONS, STORAGE_CLASSES, StoredResource, VOLUMES, object_name};

const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The memory that a copied object takes beside its key and value, in bytes.
const OVERHEAD_BYTES: u64 = 256;

#[derive(Debug, thiserror::Error)]
pub(super) enum CaptureError {
    #[error("the store no longer has the revision before the deletion began")]
    Compacted,
    #[error("they are larger than the limit of {} MiB", limit >> 20)]
    TooLarge { limit: u64 },
    /// A later attempt may succeed.
    #[error(transparent)]
    Store(kube_store::Error),
}

impl From<kube_store::Error> for CaptureError {
    fn from(error: kube_store::Error) -> Self {
        match error {
            kube_store::Error::Compacted { .. } => Self::Compacted,
            error => Self::Store(error),
        }
    }
}

/// The stored bytes of a Namespace, its objects, their volumes and their CRDs.
pub(super) struct NamespaceCopy {
    pub(super) store: Arc<dyn Store>,
    /// The memory that it takes.
    pub(super) bytes: u64,
}

/// Copies a `terminating` Namespace. Returns `None` if no volume's data outlives the namespace.
pub(super) async fn capture(
    objects: &mut StoredObjects,
    terminating: &KeyValue,
    limit: u64,
) -> Result<Option<NamespaceCopy>, CaptureError> {
    let (active, revision) = before_deletion(objects, terminating).await?;
    let namespace = object_name(&active.key);
    let mut capture = Capture { objects, namespace, revision, copy: scratch_store()?, bytes: 0, limit };

    let Some(volumes) = capture.lasting_volumes().await? else { return Ok(None) };
    capture.add(active).await?;
    for name in volumes {
        capture.add_key(format!("{VOLUMES}{name}")).await?;
    }
    capture.add_objects().await?;
    Ok(Some(NamespaceCopy { store: capture.copy, bytes: capture.bytes }))
}

/// Walks back through a Namespace's versions. Returns the last active one, and the last revision at which it was so.
async fn before_deletion(
    objects: &mut StoredObjects,
    terminating: &KeyValue,
) -> Result<(KeyValue, Revision), CaptureError> {
    let mut revision = terminating.mod_revision - 1;
    // A store reads its current state for revision 0.
    while revision > 0 {
        // A store that was restored from a snapshot may lack earlier versions without being compacted.
        let Some(earlier) = objects.get(terminating.key.clone(), revision).await? else { break };
        let decoded = objects.decode::<Namespace>(&earlier, revision).await?;
        if !decoded.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some()) {
            return Ok((earlier, revision));
        }
        revision = earlier.mod_revision.min(revision) - 1;
    }
    Err(CaptureError::Compacted)
}

struct Capture<'a> {
    objects: &'a mut StoredObjects,
    namespace: String,
    revision: Revision,
    copy: Arc<dyn Store>,
    bytes: u64,
    limit: u64,
}

impl Capture<'_> {
    /// Returns the names of all of the namespace's volumes, if the data of one outlives it. A claim or volume that
    /// cannot be read is assumed to be such a one.
    async fn lasting_volumes(&mut self) -> Result<Option<BTreeSet<String>>, CaptureError> {
        let mut names = BTreeSet::new();
        let mut has_lasting = false;

        let mut claims = self.objects.list(StoredResource::claims().prefix(&self.namespace), self.revision);
        while let Some(stored) = claims.next().await? {
            let Ok(claim) = self.objects.decode::<PersistentVolumeClaim>(&stored, self.revision).await?
            else {
                has_lasting = true;
                continue;
            };
            let Some(name) = volume_name(&claim) else { continue };
            let Some(stored) = self.objects.get(format!("{VOLUMES}{name}"), self.revision).await? else {
                continue;
            };

            match self.objects.decode::<PersistentVolume>(&stored, self.revision).await? {
                Ok(volume) if !is_claimed_from(&volume, &self.namespace) => continue,
                Ok(_) if has_lasting => {}
                Ok(volume) => {
                    has_lasting = is_lasting(&claim, &volume, self.class_of(&volume).await?.as_ref())
                }
                Err(_) => has_lasting = true,
            }
            names.insert(name.to_owned());
        }
        Ok(has_lasting.then_some(names))
    }

    async fn class_of(&mut self, volume: &PersistentVolume) -> Result<Option<StorageClass>, CaptureError> {
        let Some(name) = volume.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref()) else {
            return Ok(None);
        };
        let Some(stored) = self.objects.get(format!("{STORAGE_CLASSES}{name}"), self.revision).await? else {
            return Ok(None);
        };
        Ok(self.objects.decode(&stored, self.revision).await?.ok())
    }

    async fn add_objects(&mut self) -> Result<(), CaptureError> {
        let request = RangeRequest::prefix(DEFINITIONS).keys_only().at_revision(self.revision);
        let definitions = self.objects.store().range(request).await?.kvs;

        for resource in StoredResource::all(definitions.iter().map(|definition| &definition.key)) {
            let mut has_objects = false;
            let mut list = self.objects.list(resource.prefix(&self.namespace), self.revision);
            while let Some(object) = list.next().await? {
                has_objects = true;
                self.add(object).await?;
            }

            if has_objects {
                self.add_key(format!("{DEFINITIONS}{}", resource.qualified_name())).await?;
            }
        }
        Ok(())
    }

    async fn add_key(&mut self, key: String) -> Result<(), CaptureError> {
        match self.objects.get(key, self.revision).await? {
            Some(object) => self.add(object).await,
            None => Ok(()),
        }
    }

    async fn add(&mut self, object: KeyValue) -> Result<(), CaptureError> {
        self.bytes += object.bytes() as u64 + OVERHEAD_BYTES;
        if self.bytes > self.limit {
            return Err(CaptureError::TooLarge { limit: self.limit });
        }

        // An encrypted value is bound to its key, so the copy keeps the store's layout.
        self.copy.put(self.objects.stored_key(object.key), object.value).await?;
        Ok(())
    }
}

/// Whether the built-in provisioner retains a volume's data or moves it to the trash.
fn is_lasting(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    class: Option<&StorageClass>,
) -> bool {
    let is_built_in = volume.annotations().get(PROVISIONED_BY).is_some_and(|name| name == PROVISIONER);
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    let is_erased = asks_to_erase(claim) || asks_to_erase(volume) || class.is_some_and(asks_to_erase);
    is_built_in && (policy == Some("Retain") || !is_erased)
}

fn asks_to_erase(object: &impl ResourceExt) -> bool {
    object.annotations().get(ERASE_ANNOTATION).is_some_and(|value| value == "true")
}
