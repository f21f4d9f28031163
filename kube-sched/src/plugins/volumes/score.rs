//! Storage capacity scoring: how much of a node's volumes, or of its free storage, a pod's unbound claims would take.

use std::collections::BTreeMap;

use super::VolumeBinding;
use super::binding::Claims;
use crate::framework::{Cycle, NodeScore, Score};
use crate::plugins::node_fit::interpolate;
use crate::resources::value;
use crate::selector::labels_match;
use crate::snapshot::{NodeId, NodeView, Snapshot};

struct Utilization<'a> {
    snapshot: &'a Snapshot,
    claims: Claims<'a>,
    shape: &'a [(i64, i64)],
}

impl Score for VolumeBinding {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let claims = Claims::of(cycle.snapshot, cycle.pod).filter(Claims::has_unbound)?;
        Some(Box::new(Utilization { snapshot: cycle.snapshot, claims, shape: &self.shape }))
    }
}

impl NodeScore for Utilization<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            *score = self.of(self.snapshot.view(*node)).unwrap_or(0);
        }
    }
}

impl Utilization<'_> {
    /// The mean over storage classes. Volumes that exist count if there are any, else those that would be provisioned.
    fn of(&self, node: NodeView<'_>) -> Option<i64> {
        let plan = self.claims.plan(node).ok()?;
        let mut classes = BTreeMap::<&str, (i128, i128)>::new();
        for (claim, volume) in &plan.bindings {
            let (requested, capacity) = classes.entry(&claim.class).or_default();
            (*requested, *capacity) =
                (*requested + i128::from(claim.size), *capacity + i128::from(volume.capacity));
        }
        for claim in plan.provisions.iter().filter(|_| plan.bindings.is_empty()) {
            let free = || (0, self.free(&claim.class, node).into());
            classes.entry(&claim.class).or_insert_with(free).0 += i128::from(claim.size);
        }
        let percent =
            |(requested, capacity): &(i128, i128)| (requested * 100).checked_div(*capacity).unwrap_or(100);
        let scores =
            classes.values().map(|class| interpolate(self.shape, percent(class).clamp(0, 100) as i64));
        let count = i64::try_from(classes.len()).ok()?;
        (scores.sum::<i64>() + count / 2).checked_div(count)
    }

    /// What the driver of a class reports as free there, in bytes.
    fn free(&self, class: &str, node: NodeView<'_>) -> i64 {
        let labels = node.info().map(|info| &info.labels);
        let there = self.snapshot.storage().capacities().filter(|capacity| {
            capacity.storage_class_name == class && labels_match(capacity.node_topology.as_ref(), labels)
        });
        there.filter_map(|capacity| value(&capacity.capacity.as_ref()?.0).ok()).max().unwrap_or(0)
    }
}
