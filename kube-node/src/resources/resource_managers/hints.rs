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
    pub(super) fn hints(&self, nodes: NodeSet, count: usize) -> Hints {
        let within =
            |units: &[NodeSet], set: NodeSet| units.iter().filter(|unit| unit.intersects(set)).count();
        let reusable = within(&self.reusable, nodes);
        Hints::new(
            nodes,
            |set| within(&self.all, set) >= count,
            |set| within(&self.reusable, set) == reusable && reusable + within(&self.free, set) >= count,
        )
    }

    /// Removes `count` units as an allocation would: reusable ones, then those on `affinity`, then others.
    pub(super) fn take(&mut self, count: usize, affinity: Option<NodeSet>) -> Vec<NodeSet> {
        self.free.sort_by_key(|unit| affinity.is_some_and(|nodes| !unit.intersects(nodes)));
        let mut taken: Vec<NodeSet> = self.reusable.drain(..count.min(self.reusable.len())).collect();
        let missing = (count - taken.len()).min(self.free.len());
        taken.extend(self.free.drain(..missing));
        taken
    }
}

/// Chooses the NUMA nodes for a request with these hints, one for each resource. Returns `None` if the policy
/// rejects the request.
pub(super) fn choose(layout: &Layout, hints: &[Hints]) -> Option<NodeSet> {
    let policies = &layout.policies;
    let rank =
        |set: NodeSet| (policies.prefer_closest_numa_nodes.then(|| layout.topology.distance(set)), set);
    let agreed = hints.iter().map(Hints::preferred).reduce(|left, right| &left & &right).unwrap_or_default();
    let preferred = agreed.into_iter().min_by_key(|set| rank(*set));
    match policies.topology_manager {
        TopologyManagerPolicy::SingleNumaNode => preferred.filter(|set| set.len() == 1),
        TopologyManagerPolicy::Restricted => preferred,
        TopologyManagerPolicy::BestEffort | TopologyManagerPolicy::None => preferred.or_else(|| {
            // Aim at the size that the most demanding resource needs, and rather stay below it than above.
            let target =
                hints.iter().filter_map(|hints| Some(hints.possible.first()?.len())).max().unwrap_or(0);
            let all = layout.topology.all_nodes();
            let miss = |len: u32| (len > target, len.abs_diff(target));
            let closest = overlaps(all, hints).into_iter().min_by_key(|set| (miss(set.len()), rank(*set)));
            closest.or(Some(all))
        }),
    }
}

/// Returns the non-empty intersections of one hint of each resource that has any.
fn overlaps(all: NodeSet, hints: &[Hints]) -> BTreeSet<NodeSet> {
    let usable = hints.iter().filter(|hints| !hints.possible.is_empty());
    usable.fold(BTreeSet::from([all]), |sets, hints| {
        let narrowest = hints.possible.iter().take(MAX_COMBINED_HINTS);
        let combined = narrowest.flat_map(|hint| sets.iter().map(move |set| set.intersection(*hint)));
        combined.filter(|set| !set.is_empty()).collect()
    })
}
