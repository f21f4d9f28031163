//! Topology hints: the NUMA nodes that can serve a request, and the choice among them. Does no I/O.

use std::collections::BTreeSet;

use super::layout::Layout;
use crate::{TopologyManagerPolicy, host::node_set::NodeSet};

/// The most hints of one resource that are combined when no preferred choice exists. Eight NUMA nodes have no
/// more than these.
const MAX_COMBINED_HINTS: usize = 255;

/// The sets of NUMA nodes that can serve the request for one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Hints {
    /// The sets that can serve it now, narrowest first.
    pub(super) possible: Vec<NodeSet>,
    /// The number of nodes that it would need on an empty machine. A set of this size is preferred.
    pub(super) preferred_len: u32,
}

impl Hints {
    /// Tries every subset of `nodes`.
    pub(super) fn new(
        nodes: NodeSet,
        fits_when_empty: impl Fn(NodeSet) -> bool,
        fits_now: impl Fn(NodeSet) -> bool,
    ) -> Self {
        let mut possible = nodes.subsets();
        let preferred_len = possible.iter().find(|set| fits_when_empty(**set)).map_or(0, |set| set.len());
        possible.retain(|set| fits_now(*set));
        Self { possible, preferred_len }
    }

    fn preferred(&self) -> BTreeSet<NodeSet> {
        self.possible.iter().copied().filter(|set| set.len() == self.preferred_len).collect()
    }
}

/// The CPUs, or the devices of one resource, each as the NUMA nodes that it is attached to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Units {
    pub(crate) all: Vec<NodeSet>,
    pub(crate) free: Vec<NodeSet>,
    /// The units that the pod's init containers have finished with. They are used first.
    pub(crate) reusable: Vec<NodeSet>,
}

impl Units {
    /// Returns the subsets of `nodes` that have `count` units. A set must include all the reusable ones.
    pub(super) fn hints(&self, nodes: NodeSet, count: usize) -> Hints {
        let reusable = count_on(&self.reusable, nodes);
        Hints::new(
            nodes,
            |set| count_on(&self.all, set) >= count,
            |set| count_on(&self.reusable, set) == reusable && reusable + count_on(&self.free, set) >= count,
        )
    }

    /// Removes `count` units as an allocation would: reusable ones, then those on `affinity`, then others.
    pub(super) fn take(&mut self, count: usize, affinity: Option<NodeSet>) -> Vec<NodeSet> {
        if let Some(nodes) = affinity {
            self.free.sort_by_key(|unit| !unit.intersects(nodes));
        }

        let reused = count.min(self.reusable.len());
        let mut taken: Vec<NodeSet> = self.reusable.drain(..reused).collect();
        let missing = (count - reused).min(self.free.len());
        taken.extend(self.free.drain(..missing));
        taken
    }
}

/// Counts the units that are attached to any of `nodes`.
fn count_on(units: &[NodeSet], nodes: NodeSet) -> usize {
    units.iter().filter(|unit| unit.intersects(nodes)).count()
}

/// Chooses the NUMA nodes for a request with these hints, one for each resource. Returns `None` if the policy
/// rejects the request.
pub(super) fn choose(layout: &Layout, hints: &[Hints]) -> Option<NodeSet> {
    let preferred_by_all =
        hints.iter().map(Hints::preferred).reduce(|left, right| &left & &right).unwrap_or_default();
    let preferred = preferred_by_all.into_iter().min_by_key(|set| rank(layout, *set));

    match layout.policies.topology_manager {
        TopologyManagerPolicy::SingleNumaNode => preferred.filter(|set| set.len() == 1),
        TopologyManagerPolicy::Restricted => preferred,
        TopologyManagerPolicy::BestEffort | TopologyManagerPolicy::None => {
            Some(preferred.unwrap_or_else(|| best_non_preferred(layout, hints)))
        }
    }
}

/// Returns the sort key for equally good sets: their distance if the policy considers it, then their node IDs.
fn rank(layout: &Layout, set: NodeSet) -> (u32, NodeSet) {
    let distance = if layout.policies.prefer_closest_numa_nodes { layout.topology.distance(set) } else { 0 };
    (distance, set)
}

/// Chooses the NUMA nodes for a request whose resources have no preferred set in common.
fn best_non_preferred(layout: &Layout, hints: &[Hints]) -> NodeSet {
    // Aim at the size that the most demanding resource needs, and rather stay below it than above.
    let narrowest = hints.iter().filter_map(|hints| hints.possible.first());
    let target_len = narrowest.map(|set| set.len()).max().unwrap_or(0);

    let all = layout.topology.all_nodes();
    let best = overlaps(all, hints).into_iter().min_by_key(|set| {
        let is_too_wide = set.len() > target_len;
        (is_too_wide, set.len().abs_diff(target_len), rank(layout, *set))
    });
    best.unwrap_or(all)
}

/// Returns the non-empty intersections of one hint of each resource that has any.
fn overlaps(all: NodeSet, hints: &[Hints]) -> BTreeSet<NodeSet> {
    let mut sets = BTreeSet::from([all]);
    for resource in hints {
        if resource.possible.is_empty() {
            continue;
        }
        let narrowest = resource.possible.iter().take(MAX_COMBINED_HINTS);
        sets = narrowest
            .flat_map(|hint| sets.iter().map(move |set| set.intersection(*hint)))
            .filter(|set| !set.is_empty())
            .collect();
    }
    sets
}
