//! Keeps a pod that is too large for the kubelet from starting.
//!
//! No container starts before a mount has succeeded, so such a pod waits. Rejecting it at admission would make its
//! controller create one after the other.

use k8s_openapi::api::core::v1::Pod;

use super::{MountError, VolumeManager, references};
use crate::{
    Error,
    pod::spec::{regular_containers, security_contexts},
    state::pod_data::PodData,
};

/// The time to start a pod grows with the cube of its containers: each takes a sync, which compares all pairs.
const MAX_CONTAINERS: usize = 512;

impl VolumeManager {
    /// Charges a pod for its containers and volumes, until it is unmounted.
    pub(crate) fn charge_spec(&self, pod: &Pod) -> Result<(), MountError> {
        let containers = regular_containers(pod).count();
        if containers > MAX_CONTAINERS {
            let message = format!("the pod has {containers} containers, and may have {MAX_CONTAINERS}");
            return Err(MountError::TooLarge(Error::Invalid(message)));
        }
        self.limiter.charge(pod, PodData::Spec, spec_bytes(pod)).map_err(MountError::TooLarge)
    }
}

/// Estimates the memory of the records, tasks, mounts and watches that running a pod takes.
fn spec_bytes(pod: &Pod) -> usize {
    const CONTAINER_BYTES: usize = 16 << 10;
    const VOLUME_BYTES: usize = 8 << 10;
    const MOUNT_BYTES: usize = 2 << 10;
    const WATCH_BYTES: usize = 32 << 10;

    let containers = security_contexts(pod).count();
    let volumes = super::claim::declared_volumes(pod).count();
    let mounts =
        regular_containers(pod).flat_map(|container| container.volume_mounts.iter().flatten()).count();
    // The sandbox's record and status have copies, and so has the container that is starting.
    let metadata = pod.metadata.labels.iter().chain(&pod.metadata.annotations).flatten();
    let metadata_bytes: usize = metadata.map(|(key, value)| key.len() + value.len()).sum();

    containers * CONTAINER_BYTES
        + 3 * metadata_bytes
        + volumes * VOLUME_BYTES
        + mounts * MOUNT_BYTES
        + references(pod).len() * WATCH_BYTES
}
