//! Storage capacity scoring: the fraction of a node's matching PVs, or of its free storage, that a pod's
//! unbound PVCs would use. Upstream enables it (`StorageCapacityScoring`) from 1.37 on.

use std::collections::BTreeMap;

use super::VolumeBinding;
use super::binding::PodVolumeClaims;
use crate::framework::{Cycle, NodeScore, Score};
use crate::plugins::args::UtilizationShapePoint;
use crate::plugins::node_fit::interpolate;
use crate::resources::value;
use crate::selector::labels_match;
use crate::snapshot::{NodeId, NodeView, Snapshot};

/// The Kubernetes minor version from which `StorageCapacityScoring` is enabled.
const CAPACITY_SCORING_SINCE: u32 = 37;

struct StorageCapacityScorer<'a> {
    snapshot: &'a Snapshot,
    claims: PodVolumeClaims<'a>,
    shape: &'a [UtilizationShapePoint],
}

/// The bytes that a pod requests of one StorageClass, and those that the node offers.
#[derive(Default)]
struct ClassUsage {
    requested: i128,
    capacity: i128,
}

impl ClassUsage {
    /// Returns the utilization. A class without capacity counts as full.
    fn percent(&self) -> i64 {
        let percent = (self.requested * 100).checked_div(self.capacity).unwrap_or(100);
        percent.clamp(0, 100) as i64
    }
}

impl Score for VolumeBinding {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        if !cycle.snapshot.is_at_least(CAPACITY_SCORING_SINCE) {
            return None;
        }
        let claims =
            PodVolumeClaims::for_pod(cycle.snapshot, cycle.pod).filter(PodVolumeClaims::has_unbound)?;
        Some(Box::new(StorageCapacityScorer { snapshot: cycle.snapshot, claims, shape: &self.shape }))
    }
}

impl NodeScore for StorageCapacityScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            *score = self.score_node(self.snapshot.view(*node)).unwrap_or(0);
        }
    }
}

impl StorageCapacityScorer<'_> {
    /// Returns the mean score over StorageClasses. Static PV bindings are scored if there are any, and
    /// dynamic provisioning otherwise. Returns `None` if the PVCs do not fit the node, which the filter reports.
    fn score_node(&self, node: NodeView<'_>) -> Option<i64> {
        let plan = self.claims.plan(node).ok()?;
        let mut classes = BTreeMap::<&str, ClassUsage>::new();
        for (claim, volume) in &plan.bindings {
            let usage = classes.entry(&claim.class).or_default();
            usage.requested += i128::from(claim.size);
            usage.capacity += i128::from(volume.capacity);
        }
        if plan.bindings.is_empty() {
            for claim in &plan.provisions {
                let usage = classes.entry(&claim.class).or_insert_with(|| ClassUsage {
                    requested: 0,
                    capacity: self.available_capacity(&claim.class, node).into(),
                });
                usage.requested += i128::from(claim.size);
            }
        }

        // The mean is rounded to the nearest integer.
        let scores = classes.values().map(|usage| interpolate(self.shape, usage.percent()));
        let count = i64::try_from(classes.len()).ok()?;
        (scores.sum::<i64>() + count / 2).checked_div(count)
    }

    /// Returns the largest `CSIStorageCapacity` of a StorageClass for the node, in bytes.
    fn available_capacity(&self, class: &str, node: NodeView<'_>) -> i64 {
        let labels = node.info().map(|info| &info.labels);
        let matching = self.snapshot.storage().capacities().filter(|capacity| {
            capacity.storage_class_name == class && labels_match(capacity.node_topology.as_ref(), labels)
        });
        matching.filter_map(|capacity| value(&capacity.capacity.as_ref()?.0).ok()).max().unwrap_or(0)
    }
}
