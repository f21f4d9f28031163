//! The `NodeVolumeLimits` plugin, which enforces each CSI driver's volume attach limit on a node.

use k8s_openapi::api::storage::v1::CSIDriver;

use super::{pvc_references, storage_hint};
use crate::framework::{
    ClusterEvent, Cycle, EventKind, Filter, Hint, NodeFilter, Plugin, QueueingHints, Reason, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::{NodeView, Snapshot, Storage};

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

/// A CSI driver name and a unique volume ID.
type CsiAttachment = (String, String);

/// Returns the CSI volumes that a node must attach for the pod: bound PVs, and those to be provisioned for
/// its PVCs.
fn attachments(storage: &Storage, pod: &PodInfo) -> Vec<CsiAttachment> {
    let to_attachment = |claim: &crate::snapshot::Claim| -> Option<CsiAttachment> {
        // If the PVC's PV is not in the snapshot, it counts as a volume that is still to be provisioned.
        if let Some(volume) = claim.volume.as_ref().and_then(|name| storage.volume(name)) {
            let csi = volume.object.spec.as_ref()?.csi.as_ref()?;
            return Some((csi.driver.clone(), csi.volume_handle.clone()));
        }
        let class = storage.class(&claim.class)?;
        Some((class.provisioner.clone(), claim.key.to_string()))
    };
    let mut attachments: Vec<_> =
        pvc_references(pod).filter_map(|reference| to_attachment(storage.claim(&reference.key)?)).collect();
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
        (!pod_volumes.is_empty()).then(|| {
            Box::new(VolumeLimitsFilter { snapshot: cycle.snapshot, pod_volumes }) as Box<dyn NodeFilter>
        })
    }
}

impl NodeFilter for VolumeLimitsFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        let storage = self.snapshot.storage();
        let drivers =
            storage.csi_node(node.name()).map(|csi| csi.spec.drivers.as_slice()).unwrap_or_default();
        let is_missing = |name: &str| {
            storage.csi_driver(name).is_some_and(is_required)
                && drivers.iter().all(|driver| driver.name != name)
        };
        if let Some((driver, _)) = self.pod_volumes.iter().find(|(driver, _)| is_missing(driver)) {
            return Err(Status::unschedulable(Reason::volume(format!(
                "{driver} CSI driver is not installed on the node"
            ))));
        }
        let limits: Vec<_> = drivers
            .iter()
            .filter_map(|driver| Some((driver.name.as_str(), driver.allocatable.as_ref()?.count?)))
            .filter(|(name, _)| self.pod_volumes.iter().any(|(driver, _)| driver == name))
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
        let full = limits.iter().any(|(driver, limit)| {
            let of_driver = |(name, _): &&CsiAttachment| name == driver;
            let new =
                self.pod_volumes.iter().filter(of_driver).filter(|volume| !attached.contains(volume)).count();
            let after = attached.iter().filter(of_driver).count() + new;
            new > 0 && after > usize::try_from(*limit).unwrap_or_default()
        });
        if full { Err(Status::unschedulable(Reason::volume(REASON_MAX_VOLUME_COUNT))) } else { Ok(()) }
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
