//! The `VolumeRestrictions` plugin, for volumes that pods cannot share.

use k8s_openapi::api::core::v1::Volume as PodVolume;

use super::{claims, pvc_references, storage_hint, volumes_of};
use crate::framework::{
    ClusterEvent, Cycle, EventKind, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reason, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

const REASON_READ_WRITE_ONCE_POD: &str = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod";
const REASON_DISK_CONFLICT: &str = "node(s) had no available disk";

/// Prevents a second pod from using a `ReadWriteOncePod` PVC, or a disk that is mounted read-write on the same node.
///
/// If two pods already use one such PVC, it is free only once both would be preempted. Upstream considers it free
/// after the first.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VolumeRestrictions;

impl Plugin for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    crate::takes_part!(Filter, QueueingHints);
}

struct VolumeRestrictionsFilter<'a> {
    pod: &'a PodInfo,
    /// Whether another pod uses one of the pod's `ReadWriteOncePod` PVCs.
    in_use: bool,
    has_disks: bool,
}

impl Filter for VolumeRestrictions {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let in_use = is_exclusive_claim_in_use(cycle);
        let has_disks = volumes_of(cycle.pod).iter().any(is_disk);
        if !in_use && !has_disks {
            return None;
        }
        Some(Box::new(VolumeRestrictionsFilter { pod: cycle.pod, in_use, has_disks }))
    }
}

/// Whether any other pod in the cluster uses one of the pod's `ReadWriteOncePod` PVCs.
fn is_exclusive_claim_in_use(cycle: &Cycle<'_>) -> bool {
    let exclusive: Vec<_> = claims(cycle.snapshot, cycle.pod)
        .filter(|claim| claim.access_modes().iter().any(|mode| mode == "ReadWriteOncePod"))
        .map(|claim| &*claim.key)
        .collect();
    if exclusive.is_empty() {
        return false;
    }

    let mut others =
        cycle.snapshot.nodes().flat_map(|node| node.pods()).filter(|pod| pod.key != cycle.pod.key);
    others.any(|pod| pvc_references(pod).any(|reference| exclusive.contains(&reference.key.as_str())))
}

impl NodeFilter for VolumeRestrictionsFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        if self.has_disks && node.pods().iter().any(|other| have_disk_conflict(self.pod, other)) {
            return Err(Status::unschedulable(Reason::volume(REASON_DISK_CONFLICT)));
        }
        if self.in_use {
            return Err(Status::unschedulable(Reason::volume(REASON_READ_WRITE_ONCE_POD)));
        }
        Ok(())
    }
}

fn have_disk_conflict(pod: &PodInfo, other: &PodInfo) -> bool {
    volumes_of(pod).iter().any(|ours| volumes_of(other).iter().any(|theirs| is_disk_conflict(ours, theirs)))
}

fn is_disk(volume: &PodVolume) -> bool {
    volume.gce_persistent_disk.is_some()
        || volume.aws_elastic_block_store.is_some()
        || volume.iscsi.is_some()
        || volume.rbd.is_some()
}

/// Whether two volumes are the same disk and cannot both be mounted on one node.
fn is_disk_conflict(a: &PodVolume, b: &PodVolume) -> bool {
    let writes = |a: Option<bool>, b: Option<bool>| a != Some(true) || b != Some(true);
    if let (Some(a), Some(b)) = (&a.gce_persistent_disk, &b.gce_persistent_disk) {
        return a.pd_name == b.pd_name && writes(a.read_only, b.read_only);
    }
    if let (Some(a), Some(b)) = (&a.aws_elastic_block_store, &b.aws_elastic_block_store) {
        return a.volume_id == b.volume_id;
    }
    if let (Some(a), Some(b)) = (&a.iscsi, &b.iscsi) {
        return a.iqn == b.iqn && writes(a.read_only, b.read_only);
    }
    if let (Some(a), Some(b)) = (&a.rbd, &b.rbd) {
        return a.monitors.iter().any(|monitor| b.monitors.contains(monitor))
            && a.pool == b.pool
            && a.image == b.image
            && writes(a.read_only, b.read_only);
    }
    false
}

impl QueueingHints for VolumeRestrictions {
    fn events(&self) -> &'static [EventKind] {
        &[EventKind::NodeAdded, EventKind::PodRemoved, EventKind::StorageChanged, EventKind::Unknown]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::PodRemoved(removed) => {
                let shares =
                    pvc_references(pod).any(|ours| pvc_references(removed).any(|theirs| ours == theirs));
                shares || have_disk_conflict(pod, removed)
            }
            event => storage_hint(pod, event).is_none_or(|hint| hint == Hint::Queue),
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}
