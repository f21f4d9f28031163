//! The volume plugins. Storage objects are stored in the [`Snapshot`]; see [`Storage`](crate::snapshot::Storage).

mod binding;
mod limits;
pub(crate) mod matching;
#[cfg(feature = "client")]
mod pre_bind;
mod restrictions;
mod score;
mod zone;

#[cfg(test)]
mod tests;

pub use binding::VolumeBinding;
pub(crate) use limits::NodeVolumeLimits;
pub(crate) use restrictions::VolumeRestrictions;
pub(crate) use zone::VolumeZone;

use k8s_openapi::api::core::v1::Volume as PodVolume;

use crate::framework::{ClusterEvent, Hint, Reason, Status, Text};
use crate::pod::PodInfo;
use crate::snapshot::{Claim, Snapshot};

/// A reference from a pod's volume to a PVC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PvcReference {
    /// The PVC's `namespace/name` key.
    pub(crate) key: String,
    /// Whether the PVC is for a generic ephemeral volume, and so must be owned by the pod.
    pub(crate) ephemeral: bool,
}

impl PvcReference {
    fn name(&self) -> &str {
        self.key.split_once('/').map_or("", |(_, name)| name)
    }

    fn from_volume(pod: &PodInfo, volume: &PodVolume) -> Option<Self> {
        let (name, ephemeral) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(claim), _) => (claim.claim_name.clone(), false),
            (None, Some(_)) => (format!("{}-{}", pod.name(), volume.name), true),
            (None, None) => return None,
        };
        Some(Self { key: format!("{}/{name}", pod.namespace()), ephemeral })
    }
}

pub(crate) fn volumes_of(pod: &PodInfo) -> &[PodVolume] {
    pod.spec().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default()
}

/// Returns the pod's references to PVCs.
pub(crate) fn pvc_references(pod: &PodInfo) -> impl Iterator<Item = PvcReference> {
    volumes_of(pod).iter().filter_map(|volume| PvcReference::from_volume(pod, volume))
}

/// Returns the pod's PVCs that exist in the snapshot.
pub(crate) fn claims<'a>(snapshot: &'a Snapshot, pod: &PodInfo) -> impl Iterator<Item = &'a Claim> {
    pvc_references(pod).filter_map(|reference| snapshot.storage().claim(&reference.key))
}

/// Rejects a pod for a reason that preemption cannot remove.
fn unresolvable(reason: impl Into<Text>) -> Status {
    Status::unresolvable(Reason::volume(reason))
}

/// Returns the queueing hint for a storage event: any change may make the pod schedulable, except a change of
/// a PVC that it does not use. `None` for other events.
fn storage_hint(pod: &PodInfo, event: &ClusterEvent) -> Option<Hint> {
    let ClusterEvent::StorageChanged { claim } = event else { return None };
    let should_queue =
        claim.as_ref().is_none_or(|claim| pvc_references(pod).any(|reference| *reference.key == **claim));
    Some(if should_queue { Hint::Queue } else { Hint::Skip })
}
