//! The `NodeVolumeLimits` plugin, which enforces each CSI driver's volume attach limit on a node.

use k8s_openapi::api::storage::v1::CSIDriver;

use super::{pvc_references, storage_hint};
use crate::framework::{
    ClusterEvent, Cycle, EventKind, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reason, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::{Claim, NodeView, Snapshot, Storage};

const REASON_MAX_VOLUME_COUNT: &str = "node(s) exceed max volume count";

/// Rejects nodes on which a CSI driver has reached the attach limit in the node's `CSINode`, or is not
/// installed although its `CSIDriver` sets `preventPodSchedulingIfMissing`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeVolumeLimits;

impl Plugin for NodeVolumeLimits {
    fn name(&self) -> &'static str {
        "NodeVolumeLimits"
    }

    crate::takes_part!(Filter, QueueingHints);
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CsiAttachment {
    driver: String,
    /// The volume's handle, or the key of a PVC that has no volume yet.
    volume: String,
}

impl CsiAttachment {
    fn of(storage: &Storage, claim: &Claim) -> Option<Self> {
        if let Some(volume) = claim.volume.as_ref().and_then(|name| storage.volume(name)) {
            let csi = volume.object.spec.as_ref()?.csi.as_ref()?;
            return Some(Self { driver: csi.driver.clone(), volume: csi.volume_handle.clone() });
        }

        // If the PVC's PV is not in the snapshot, it counts as a volume that is still to be provisioned.
        let class = storage.class(&claim.class)?;
        Some(Self { driver: class.provisioner.clone(), volume: claim.key.to_string() })
    }
}

/// Returns the CSI volumes that a node must attach for the pod: bound PVs, and those to be provisioned for
/// its PVCs.
fn attachments(storage: &Storage, pod: &PodInfo) -> Vec<CsiAttachment> {
    let claims = pvc_references(pod).filter_map(|reference| storage.claim(&reference.key));
    let mut attachments: Vec<_> = claims.filter_map(|claim| CsiAttachment::of(storage, claim)).collect();
    attachments.sort_unstable();
    attachments.dedup();
    attachments
}

k8s_openapi::k8s_if_1_35! {
    fn is_required(_: &CSIDriver) -> bool {
        false
    }
}

k8s_openapi::k8s_if_ge_1_36! {
    fn is_required(driver: &CSIDriver) -> bool {
        driver.spec.prevent_pod_scheduling_if_missing == Some(true)
    }
}

struct VolumeLimitsFilter<'a> {
    snapshot: &'a Snapshot,
    pod_volumes: Vec<CsiAttachment>,
}

impl Filter for NodeVolumeLimits {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let pod_volumes = attachments(cycle.snapshot.storage(), cycle.pod);
        if pod_volumes.is_empty() {
            return None;
        }
        Some(Box::new(VolumeLimitsFilter { snapshot: cycle.snapshot, pod_volumes }))
    }
}

impl NodeFilter for VolumeLimitsFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        let storage = self.snapshot.storage();
        let drivers =
            storage.csi_node(node.name()).map(|csi| csi.spec.drivers.as_slice()).unwrap_or_default();
        for CsiAttachment { driver, .. } in &self.pod_volumes {
            if storage.csi_driver(driver).is_some_and(is_required)
                && drivers.iter().all(|installed| installed.name != *driver)
            {
                let reason = format!("{driver} CSI driver is not installed on the node");
                return Err(Status::unschedulable(Reason::volume(reason)));
            }
        }

        let limits: Vec<_> = drivers
            .iter()
            .filter_map(|driver| Some((driver.name.as_str(), driver.allocatable.as_ref()?.count?)))
            .filter(|(name, _)| self.pod_volumes.iter().any(|volume| volume.driver == *name))
            .collect();
        if limits.is_empty() {
            return Ok(());
        }

        // A volume shared by several pods is attached only once.
        let mut attached: Vec<CsiAttachment> = Vec::new();
        for volume in node.pods().iter().flat_map(|pod| attachments(storage, pod)) {
            if !attached.contains(&volume) {
                attached.push(volume);
            }
        }

        for (driver, limit) in limits {
            let existing = attached.iter().filter(|volume| volume.driver == driver).count();
            let new = self
                .pod_volumes
                .iter()
                .filter(|volume| volume.driver == driver && !attached.contains(volume))
                .count();
            // A pod that attaches nothing new fits even a node that is over its limit.
            if new > 0 && existing + new > usize::try_from(limit).unwrap_or_default() {
                return Err(Status::unschedulable(Reason::volume(REASON_MAX_VOLUME_COUNT)));
            }
        }
        Ok(())
    }
}

impl QueueingHints for NodeVolumeLimits {
    fn events(&self) -> &'static [EventKind] {
        &[EventKind::NodeAdded, EventKind::PodRemoved, EventKind::StorageChanged, EventKind::Unknown]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        match event {
            ClusterEvent::PodRemoved(removed) if pvc_references(removed).next().is_none() => Hint::Skip,
            event => storage_hint(pod, event).unwrap_or(Hint::Queue),
        }
    }
}
