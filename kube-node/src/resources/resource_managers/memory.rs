//! Accounts for the memory and huge pages of NUMA nodes. Does no I/O.
//!
//! The kernel takes a container's pages from any of its nodes. An amount can therefore be guaranteed only if
//! the node sets of all containers are equal or disjoint, and such a set is accounted for as a whole.

use serde::{Deserialize, Serialize};

use super::hints::Hints;
use crate::host::{node_set::NodeSet, topology::MemoryAmounts};

/// Memory and huge pages on a set of NUMA nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemoryBlock {
    pub(crate) nodes: NodeSet,
    pub(crate) amounts: MemoryAmounts,
}

/// Returns the sets of NUMA nodes that have `request` beside what is `used`.
pub(super) fn hints(allocatable: &[MemoryBlock], used: &[MemoryBlock], request: &MemoryAmounts) -> Hints {
    // The kernel refuses a cpuset with a node that has no memory.
    let with_memory = allocatable.iter().filter(|block| block.amounts.values().any(|bytes| *bytes > 0));
    let nodes = with_memory.flat_map(|block| block.nodes.ids()).collect();
    Hints::new(nodes, |set| fits(request, set, allocatable, &[]), |set| fits(request, set, allocatable, used))
}

/// Chooses the narrowest possible set, from those that cover `affinity` if there are any.
pub(super) fn choose(hints: &Hints, affinity: Option<NodeSet>) -> Option<NodeSet> {
    if let Some(nodes) = affinity
        && let Some(covering) = hints.possible.iter().find(|set| set.intersection(nodes) == nodes)
    {
        return Some(*covering);
    }
    hints.possible.first().copied()
}

/// Returns whether `request` can be guaranteed on the nodes in `set`.
fn fits(request: &MemoryAmounts, set: NodeSet, allocatable: &[MemoryBlock], used: &[MemoryBlock]) -> bool {
    let overlaps_other_set = used.iter().any(|block| block.nodes != set && block.nodes.intersects(set));
    if overlaps_other_set {
        return false;
    }
    request.iter().all(|(name, bytes)| total(allocatable, set, name) - total(used, set, name) >= *bytes)
}

/// Sums the bytes of one resource in the blocks that are on the nodes in `set`.
fn total(blocks: &[MemoryBlock], set: NodeSet, resource: &str) -> i64 {
    let on_nodes = blocks.iter().filter(|block| block.nodes.intersects(set));
    on_nodes.filter_map(|block| block.amounts.get(resource)).sum()
}
