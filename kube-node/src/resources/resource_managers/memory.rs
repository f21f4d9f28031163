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
    let total = |blocks: &[MemoryBlock], set: NodeSet, name: &str| {
        let within = blocks.iter().filter(|block| block.nodes.intersects(set));
        within.filter_map(|block| block.amounts.get(name)).sum::<i64>()
    };
    let fits = |set: NodeSet, used: &[MemoryBlock]| {
        used.iter().all(|block| block.nodes == set || !block.nodes.intersects(set))
            && request
                .iter()
                .all(|(name, bytes)| total(allocatable, set, name) - total(used, set, name) >= *bytes)
    };
    // The kernel refuses a cpuset with a node that has no memory.
    let with_memory = allocatable.iter().filter(|block| block.amounts.values().any(|bytes| *bytes > 0));
    let nodes = with_memory.flat_map(|block| block.nodes.ids()).collect();
    Hints::new(nodes, |set| fits(set, &[]), |set| fits(set, used))
}

/// Chooses the narrowest possible set, from those that cover `affinity` if there are any.
pub(super) fn choose(hints: &Hints, affinity: Option<NodeSet>) -> Option<NodeSet> {
    let covers = |set: &&NodeSet| affinity.is_some_and(|nodes| set.intersection(nodes) == nodes);
    hints.possible.iter().find(covers).or(hints.possible.first()).copied()
}
