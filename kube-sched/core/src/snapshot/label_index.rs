//! An index from pod labels to nodes, so that the pods matching a new selector can be counted without
//! scanning all pods.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::NodeId;
use super::map::CowMap;
use crate::pod::PodInfo;
use crate::terms::{NamespacedLabel, PodQuery};

/// The number of assigned pods on each node, by the hash of a namespace and label. Labels with colliding
/// hashes share an entry.
#[derive(Debug, Clone, Default)]
pub(super) struct PodLabelIndex(CowMap<u64, Arc<BTreeMap<NodeId, u32>>>);

pub(super) fn label_hash(label: NamespacedLabel<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    label.hash(&mut hasher);
    hasher.finish()
}

impl PodLabelIndex {
    pub(super) fn add(&mut self, node: NodeId, pod: &PodInfo) {
        self.change(node, pod, |entry| *entry.or_default() += 1);
    }

    pub(super) fn remove(&mut self, node: NodeId, pod: &PodInfo) {
        self.change(node, pod, |entry| match entry {
            Entry::Occupied(mut entry) if *entry.get() > 1 => *entry.get_mut() -= 1,
            Entry::Occupied(entry) => {
                entry.remove();
            }
            Entry::Vacant(_) => {}
        });
    }

    fn change(&mut self, node: NodeId, pod: &PodInfo, change: impl Fn(Entry<'_, NodeId, u32>)) {
        let Some(labels) = pod.labels() else { return };
        for (key, value) in labels {
            let label = label_hash(NamespacedLabel { namespace: Some(pod.namespace()), key, value });
            let mut nodes = self.0.remove(&label).unwrap_or_default();
            change(Arc::make_mut(&mut nodes).entry(node));
            if !nodes.is_empty() {
                self.0.insert(label, nodes);
            }
        }
    }

    /// Returns the nodes that may have a matching pod, by the query's rarest label; `None` if the query
    /// requires no label in a single namespace.
    pub(super) fn candidate_nodes(&self, query: &PodQuery) -> Option<Vec<NodeId>> {
        let found = query
            .required_labels()
            .filter(|label| label.namespace.is_some())
            .map(|label| self.0.get(&label_hash(label)));
        let rarest = found.min_by_key(|nodes| nodes.map_or(0, |nodes| nodes.len()))?;
        Some(rarest.into_iter().flat_map(|nodes| nodes.keys().copied()).collect())
    }
}
