//! Topology domains: nodes grouped by the value of a label.

use std::sync::Arc;

use super::column::ChunkedCowVec;
use super::interner::Interner;
use super::{NodeId, Snapshot};
use crate::node::NodeInfo;
use crate::terms::PER_NODE;

/// The domain ID of each node, for one topology key.
///
/// The IDs are stored plus one, so that zero, the default value of a column, stands for a node without the key.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeDomains(ChunkedCowVec<u32>);

impl NodeDomains {
    /// Returns a node's domain ID, if it has the topology key.
    #[inline]
    pub(crate) fn get(&self, node: NodeId) -> Option<usize> {
        (self.0.at(node.index()) as usize).checked_sub(1)
    }

    fn set(&mut self, node: NodeId, domain: Option<u32>) {
        *self.0.make_mut(node.index()) = domain.map_or(0, |id| id + 1);
    }
}

/// The domains of one topology key, which is a node label or [`PER_NODE`].
#[derive(Debug, Clone, Default)]
pub(crate) struct TopologyDomains {
    pub(super) key: Arc<str>,
    /// The number of per-domain pod counters (`PodDomainCounter`) that use this topology key.
    pub(super) ref_count: usize,
    /// The label values in use, interned as domain IDs.
    pub(super) values: Interner<Arc<str>>,
    pub(super) by_node: NodeDomains,
    /// The number of nodes that have the label.
    pub(super) node_count: usize,
}

impl TopologyDomains {
    /// Returns a node's domain ID, if it has the label.
    #[inline]
    pub(super) fn domain_of(&self, node: NodeId) -> Option<usize> {
        self.by_node.get(node)
    }

    /// Whether a counter uses these domains. An unused entry stays in the list, since counters refer to the others by
    /// index.
    fn is_in_use(&self) -> bool {
        self.ref_count > 0
    }

    /// Sets or clears a node's label value.
    fn set(&mut self, node: NodeId, value: Option<Arc<str>>) {
        if let Some(old) = self.domain_of(node) {
            self.values.release(u32::try_from(old).unwrap_or(u32::MAX));
            self.node_count -= 1;
        }

        let mut domain = None;
        if let Some(value) = value {
            domain = Some(self.values.acquire(&value));
            self.node_count += 1;
        }
        self.by_node.set(node, domain);
    }
}

/// Returns a node's value for a topology key.
fn topology_value(info: &NodeInfo, key: &str) -> Option<Arc<str>> {
    if key == PER_NODE {
        return Some(Arc::clone(&info.name));
    }
    info.labels.get(key).map(|value| value.as_str().into())
}

impl Snapshot {
    /// Returns the domains of a topology key, if a counter uses it.
    pub(super) fn topology(&self, key: &str) -> Option<&TopologyDomains> {
        self.topologies.iter().find(|topology| topology.is_in_use() && *topology.key == *key)
    }

    /// Increments the reference count of a topology key's domains and returns their index, grouping the nodes
    /// by that key on first use.
    pub(super) fn acquire_topology(&mut self, key: &Arc<str>) -> usize {
        let existing =
            self.topologies.iter().position(|topology| topology.is_in_use() && topology.key == *key);
        let index = existing.unwrap_or_else(|| self.build_topology(key));
        Arc::make_mut(&mut self.topologies)[index].ref_count += 1;
        index
    }

    pub(super) fn release_topology(&mut self, index: usize) {
        let topology = &mut Arc::make_mut(&mut self.topologies)[index];
        topology.ref_count -= 1;
        if topology.ref_count == 0 {
            *topology = TopologyDomains::default();
        }
    }

    fn build_topology(&mut self, key: &Arc<str>) -> usize {
        let mut topology = TopologyDomains { key: Arc::clone(key), ..TopologyDomains::default() };
        for node in self.nodes() {
            if let Some(value) = node.info().and_then(|info| topology_value(info, key)) {
                topology.set(node.id(), Some(value));
            }
        }

        let topologies = Arc::make_mut(&mut self.topologies);
        match topologies.iter().position(|topology| !topology.is_in_use()) {
            Some(free) => {
                topologies[free] = topology;
                free
            }
            None => {
                topologies.push(topology);
                topologies.len() - 1
            }
        }
    }

    /// Moves a node and its pods' counts to the domains of its new labels; `new` is `None` for a deleted node.
    pub(super) fn update_node_domains(&mut self, id: NodeId, new: Option<&NodeInfo>) {
        let old = self.infos.get(id.index()).cloned().flatten();
        let mut moved = Vec::new();
        for (index, topology) in self.topologies.iter().enumerate() {
            if !topology.is_in_use() {
                continue;
            }
            let before = old.as_deref().and_then(|info| topology_value(info, &topology.key));
            let after = new.and_then(|info| topology_value(info, &topology.key));
            if before != after {
                moved.push(index);
            }
        }
        if moved.is_empty() {
            return;
        }

        self.with_recount(&[id], |snapshot| {
            for topology in moved {
                let topology = &mut Arc::make_mut(&mut snapshot.topologies)[topology];
                let value = new.and_then(|info| topology_value(info, &topology.key));
                topology.set(id, value);
            }
        });
    }
}
