//! The description that is kept with a deleted volume.

use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::plan::build_volume;

/// Describes a deleted volume well enough to create its PV and PVC again, even if its StorageClass is gone.
///
/// The volume's node stores this, and not the PV itself: a node must not choose what an administrator creates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct VolumeRecord {
    /// The namespace of its PVC.
    pub namespace: String,
    /// The name of its PVC.
    pub claim: String,
    /// Its capacity.
    pub capacity: Quantity,
    storage_class: Option<String>,
    access_modes: Option<Vec<String>>,
    volume_mode: Option<String>,
    mount_options: Option<Vec<String>>,
    is_sized: bool,
    fs_type: Option<String>,
}

/// The place of a volume's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeLocation {
    /// The name of the volume, and of its PV.
    pub volume: String,
    /// The name of its node.
    pub node: String,
    /// That node's `kubernetes.io/hostname` label.
    pub host: String,
    /// The path on that node.
    pub path: String,
}

impl VolumeRecord {
    /// Describes a PV of this provisioner.
    pub fn of(volume: &PersistentVolume) -> Self {
        let spec = volume.spec.clone().unwrap_or_default();
        let claim = spec.claim_ref.unwrap_or_default();

        Self {
            namespace: claim.namespace.unwrap_or_default(),
            claim: claim.name.unwrap_or_default(),
            capacity: spec.capacity.unwrap_or_default().remove("storage").unwrap_or_default(),
            storage_class: spec.storage_class_name,
            access_modes: spec.access_modes,
            volume_mode: spec.volume_mode,
            mount_options: spec.mount_options,
            is_sized: spec.csi.is_some(),
            fs_type: spec.csi.and_then(|csi| csi.fs_type),
        }
    }

    /// Returns a PVC like the deleted one, which can only be bound to the PV named `volume`.
    pub fn to_claim(&self, volume: &str) -> PersistentVolumeClaim {
        let requests = BTreeMap::from([("storage".to_owned(), self.capacity.clone())]);
        PersistentVolumeClaim {
            metadata: ObjectMeta {
                namespace: Some(self.namespace.clone()),
                name: Some(self.claim.clone()),
                ..ObjectMeta::default()
            },
            spec: Some(PersistentVolumeClaimSpec {
                volume_name: Some(volume.to_owned()),
                storage_class_name: self.storage_class.clone(),
                access_modes: self.access_modes.clone(),
                volume_mode: self.volume_mode.clone(),
                resources: Some(VolumeResourceRequirements { requests: Some(requests), limits: None }),
                ..PersistentVolumeClaimSpec::default()
            }),
            status: None,
        }
    }

    /// Returns the PV that the provisioner would create for `claim`, which must exist in the cluster.
    pub fn to_volume(&self, claim: &PersistentVolumeClaim, location: &VolumeLocation) -> PersistentVolume {
        let mut parameters = BTreeMap::from([("sized".to_owned(), self.is_sized.to_string())]);
        if let Some(fs_type) = &self.fs_type {
            parameters.insert("fsType".to_owned(), fs_type.clone());
        }

        let class = StorageClass {
            parameters: Some(parameters),
            mount_options: self.mount_options.clone(),
            ..StorageClass::default()
        };
        build_volume(claim, &class, location)
    }
}
