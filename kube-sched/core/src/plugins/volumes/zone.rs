//! The `VolumeZone` plugin: a PV with a zone or region label is accessible only from there.

use std::collections::BTreeMap;

use super::matching::is_delayed_binding;
use super::{claims, storage_hint, unresolvable};
use crate::framework::{
    ClusterEvent, Cycle, EventKind, FeasibleNodes, Filter, Hint, NodeFilter, Plugin, PreFilter,
    QueueingHints, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

const REASON_ZONE_CONFLICT: &str = "node(s) had no available volume zone";
const TOPOLOGY_LABELS: [TopologyLabel; 2] = [
    TopologyLabel {
        name: "topology.kubernetes.io/zone",
        beta_name: "failure-domain.beta.kubernetes.io/zone",
    },
    TopologyLabel {
        name: "topology.kubernetes.io/region",
        beta_name: "failure-domain.beta.kubernetes.io/region",
    },
];

/// A label that also has a deprecated name.
#[derive(Clone, Copy)]
struct TopologyLabel {
    name: &'static str,
    beta_name: &'static str,
}

impl TopologyLabel {
    fn value_in(self, labels: &BTreeMap<String, String>) -> Option<&str> {
        labels.get(self.name).or_else(|| labels.get(self.beta_name)).map(String::as_str)
    }
}

/// Rejects nodes outside the zone or region that a bound PV is labelled with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VolumeZone;

impl Plugin for VolumeZone {
    fn name(&self) -> &'static str {
        "VolumeZone"
    }

    crate::takes_part!(PreFilter, Filter, QueueingHints);
}

impl PreFilter for VolumeZone {
    fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
        let storage = cycle.snapshot.storage();
        for claim in claims(cycle.snapshot, cycle.pod) {
            if let Some(volume) = claim.volume.as_deref() {
                if storage.volume(volume).is_none() {
                    return Err(unresolvable(format!("persistentvolume {volume:?} not found")));
                }
            } else if claim.class.is_empty() && !is_delayed_binding(storage, claim) {
                return Err(unresolvable("PersistentVolumeClaim had no pv name and storageClass name"));
            }
        }
        Ok(FeasibleNodes::All)
    }
}

/// Filters nodes by the topology labels of the pod's PVs.
struct VolumeZoneFilter<'a>(Vec<VolumeTopology<'a>>);

/// A topology label of one PV, and the values that it allows.
struct VolumeTopology<'a> {
    label: TopologyLabel,
    allowed: Vec<&'a str>,
}

impl Filter for VolumeZone {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let storage = cycle.snapshot.storage();
        let volumes =
            claims(cycle.snapshot, cycle.pod).filter_map(|claim| storage.volume(claim.volume.as_deref()?));
        let mut zones = Vec::new();
        for labels in volumes.filter_map(|volume| volume.object.metadata.labels.as_ref()) {
            for label in TOPOLOGY_LABELS {
                // A multi-zone PV lists its zones separated by `__`.
                if let Some(value) = label.value_in(labels) {
                    zones.push(VolumeTopology { label, allowed: value.split("__").collect() });
                }
            }
        }

        if zones.is_empty() {
            return None;
        }
        Some(Box::new(VolumeZoneFilter(zones)))
    }
}

impl NodeFilter for VolumeZoneFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        let Some(info) = node.info() else { return Ok(()) };
        // A node without zone or region labels passes, as in a cluster without zones.
        if TOPOLOGY_LABELS.iter().all(|label| label.value_in(&info.labels).is_none()) {
            return Ok(());
        }

        for VolumeTopology { label, allowed } in &self.0 {
            if !label.value_in(&info.labels).is_some_and(|value| allowed.contains(&value)) {
                return Err(unresolvable(REASON_ZONE_CONFLICT));
            }
        }
        Ok(())
    }
}

impl QueueingHints for VolumeZone {
    fn events(&self) -> &'static [EventKind] {
        &[EventKind::NodeAdded, EventKind::NodeUpdated, EventKind::StorageChanged, EventKind::Unknown]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        match event {
            ClusterEvent::NodeUpdated { old, new } if old.labels == new.labels => Hint::Skip,
            event => storage_hint(pod, event).unwrap_or(Hint::Queue),
        }
    }
}
