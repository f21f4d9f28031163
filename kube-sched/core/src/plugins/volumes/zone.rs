//! The `VolumeZone` plugin: a PV with a zone or region label is accessible only from there.

use super::{claims, matching::is_delayed_binding, storage_hint};
use crate::framework::{
    ClusterEvent, Cycle, EventKind, FeasibleNodes, Filter, Hint, NodeFilter, Plugin, PreFilter,
    QueueingHints, Reason, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::NodeView;

const REASON_ZONE_CONFLICT: &str = "node(s) had no available volume zone";
/// The zone and region labels, each paired with its deprecated beta name.
const TOPOLOGY_LABELS: [(&str, &str); 2] = [
    ("topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"),
    ("topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"),
];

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
            match claim.volume.as_deref() {
                Some(volume) if storage.volume(volume).is_none() => {
                    return Err(Status::unresolvable(Reason::volume(format!(
                        "persistentvolume {volume:?} not found"
                    ))));
                }
                None if claim.class.is_empty() && !is_delayed_binding(storage, claim) => {
                    return Err(Status::unresolvable(Reason::volume(
                        "PersistentVolumeClaim had no pv name and storageClass name",
                    )));
                }
                _ => {}
            }
        }
        Ok(FeasibleNodes::All)
    }
}

/// Filters nodes by PV topology. Each entry is a label, its beta name, and the allowed values.
struct VolumeZoneFilter<'a>(Vec<(&'static str, &'static str, Vec<&'a str>)>);

impl Filter for VolumeZone {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let storage = cycle.snapshot.storage();
        let volumes =
            claims(cycle.snapshot, cycle.pod).filter_map(|claim| storage.volume(claim.volume.as_deref()?));
        let mut zones = Vec::new();
        for labels in volumes.filter_map(|volume| volume.object.metadata.labels.as_ref()) {
            for (label, beta_label) in TOPOLOGY_LABELS {
                // A multi-zone PV lists its zones separated by `__`.
                let value = labels.get(label).or_else(|| labels.get(beta_label));
                zones.extend(value.map(|value| (label, beta_label, value.split("__").collect())));
            }
        }
        (!zones.is_empty()).then(|| Box::new(VolumeZoneFilter(zones)) as Box<dyn NodeFilter>)
    }
}

impl NodeFilter for VolumeZoneFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        let Some(info) = node.info() else { return Ok(()) };
        let node_label =
            |label: &str, beta_label: &str| info.labels.get(label).or_else(|| info.labels.get(beta_label));
        if TOPOLOGY_LABELS.iter().all(|(label, beta_label)| node_label(label, beta_label).is_none()) {
            // A node without zone or region labels passes, as in a cluster without zones.
            return Ok(());
        }
        let is_allowed = |(label, beta_label, values): &(&str, &str, Vec<&str>)| {
            node_label(label, beta_label).is_some_and(|value| values.contains(&value.as_str()))
        };
        if self.0.iter().all(is_allowed) {
            Ok(())
        } else {
            Err(Status::unresolvable(Reason::volume(REASON_ZONE_CONFLICT)))
        }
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
