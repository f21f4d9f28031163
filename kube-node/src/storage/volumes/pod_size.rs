//! Keeps a pod that is too large for the kubelet from starting.
//!
//! No container starts before a mount has succeeded, so such a pod waits. Rejecting it at admission would make its
//! controller create one after the other.

use k8s_openapi::api::core::v1::Pod;

use super::{MountError, VolumeManager, claim::declared_volumes, references};
use crate::{Error, pod::spec::regular_containers, state::pod_data::PodData};

/// The most init and app containers in a pod. The time to start a pod grows with the cube of their number: each
/// takes a sync, which compares all pairs. Ephemeral containers are added later, so they are no part of that start.
const MAX_CONTAINERS: usize = 512;

impl VolumeManager {
    /// Charges a pod for its containers and volumes, until it is unmounted.
    pub(crate) fn charge_spec(&self, pod: &Pod) -> Result<(), MountError> {
        let size = PodSize::of(pod);
        let containers = size.regular_containers;
        if containers > MAX_CONTAINERS {
            let message = format!("the pod has {containers} containers, and may have {MAX_CONTAINERS}");
            return Err(MountError::TooLarge(Error::Invalid(message)));
        }
        self.limiter.charge(pod, PodData::Spec, size.estimated_bytes()).map_err(MountError::TooLarge)
    }
}

/// The amounts in a pod's spec and metadata that determine its cost to the kubelet.
struct PodSize {
    regular_containers: usize,
    ephemeral_containers: usize,
    volumes: usize,
    /// The volume mounts of the regular containers.
    mounts: usize,
    /// The API objects that the volumes refer to, each of which is watched.
    watches: usize,
    /// The length of all labels and annotations.
    metadata_bytes: usize,
}

impl PodSize {
    fn of(pod: &Pod) -> Self {
        let ephemeral = pod.spec.as_ref().and_then(|spec| spec.ephemeral_containers.as_ref());
        let mounts = regular_containers(pod).flat_map(|container| container.volume_mounts.iter().flatten());
        let metadata = pod.metadata.labels.iter().chain(&pod.metadata.annotations).flatten();

        Self {
            regular_containers: regular_containers(pod).count(),
            ephemeral_containers: ephemeral.map_or(0, Vec::len),
            volumes: declared_volumes(pod).count(),
            mounts: mounts.count(),
            watches: references(pod).len(),
            metadata_bytes: metadata.map(|(key, value)| key.len() + value.len()).sum(),
        }
    }

    /// Estimates the memory of the records, tasks, mounts and watches that running the pod takes.
    fn estimated_bytes(&self) -> usize {
        const CONTAINER_BYTES: usize = 16 << 10;
        const VOLUME_BYTES: usize = 8 << 10;
        const MOUNT_BYTES: usize = 2 << 10;
        const WATCH_BYTES: usize = 32 << 10;
        /// The sandbox's record, its status, and the container that is starting each have a copy of the metadata.
        const METADATA_COPIES: usize = 3;

        (self.regular_containers + self.ephemeral_containers) * CONTAINER_BYTES
            + self.volumes * VOLUME_BYTES
            + self.mounts * MOUNT_BYTES
            + self.watches * WATCH_BYTES
            + self.metadata_bytes * METADATA_COPIES
    }
}
