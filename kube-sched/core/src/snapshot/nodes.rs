//! Adds, updates and removes nodes in the snapshot.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Taint;

use super::{NodeId, Snapshot, next_stamp};
use crate::node::NodeInfo;

/// An interned list of taints, shared by all nodes with the same taints.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TaintSet(pub(crate) Arc<Vec<Taint>>);

impl TaintSet {
    /// The taints, in the order of the node object.
    #[must_use]
    pub(crate) fn taints(&self) -> &[Taint] {
        &self.0
    }
}

impl Eq for TaintSet {}

impl Hash for TaintSet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for taint in self.0.iter() {
            (&taint.key, &taint.value, &taint.effect).hash(state);
        }
    }
}

/// An image that at least one node has.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImageSummary {
    /// The size in bytes.
    pub(super) size: i64,
    /// The number of nodes that have the image.
    pub(super) nodes: u32,
}

impl Snapshot {
    /// Whether the ID has a Node. It may instead only hold pods whose Node is not yet known or was deleted.
    pub(super) fn has_node_object(&self, id: NodeId) -> bool {
        self.view(id).info().is_some()
    }

    /// Adds or updates a node, keeping its pods.
    pub fn upsert_node(&mut self, node: Arc<NodeInfo>) -> NodeId {
        let id = self.get_or_create_slot(&node.name);
        let index = id.index();
        self.update_node_domains(id, Some(&node));
        self.mark_changed(id);
        self.node_properties_stamp = next_stamp();

        if self.has_node_object(id) {
            self.release_interned(id);
        } else {
            *self.position.make_mut(index) = u32::try_from(self.order.len()).unwrap_or(u32::MAX);
            self.order.push(id);
        }

        // The labels are sorted by their keys' IDs, for binary search.
        let mut labels = Vec::with_capacity(node.labels.len());
        for (key, value) in &node.labels {
            let key = self.label_keys.acquire(&key.as_str().into());
            let value = self.label_values.acquire(&value.as_str().into());
            labels.push((key, value));
        }
        labels.sort_unstable();
        *self.labels.make_mut(index) = Arc::from(labels);
        *self.taint_sets.make_mut(index) = self.taints.acquire(&TaintSet(Arc::new(node.taints.clone())));

        for (image, size) in &node.images {
            // As in upstream, the image size reported by the first node is used if nodes disagree.
            let summary = match self.images.get(image) {
                Some(known) => ImageSummary { size: known.size, nodes: known.nodes + 1 },
                None => ImageSummary { size: *size, nodes: 1 },
            };
            self.images.insert(Arc::clone(image), summary);
        }

        *self.allocatable.make_mut(index) = node.allocatable.base;
        *self.unschedulable.make_mut(index) = node.unschedulable;
        *self.infos.make_mut(index) = Some(node);
        id
    }

    /// Removes a node. Pods still assigned to it are kept until they are removed themselves.
    pub fn remove_node(&mut self, name: &str) {
        let Some(id) = self.by_name.get(name).copied() else { return };
        let index = id.index();
        if !self.has_node_object(id) {
            return;
        }

        self.update_node_domains(id, None);
        self.mark_changed(id);
        self.node_properties_stamp = next_stamp();
        self.release_interned(id);
        *self.infos.make_mut(index) = None;
        *self.allocatable.make_mut(index) = Default::default();

        // The last node in the order takes the removed one's position.
        let position = self.position.at(index) as usize;
        if let Some(last) = self.order.pop()
            && last != id
        {
            *self.order.make_mut(position) = last;
            *self.position.make_mut(last.index()) = u32::try_from(position).unwrap_or(u32::MAX);
        }
        self.free_if_empty(id, name);
    }

    /// Returns the ID of the named node, allocating one if necessary.
    pub(super) fn get_or_create_slot(&mut self, name: &Arc<str>) -> NodeId {
        if let Some(id) = self.by_name.get(name) {
            return *id;
        }
        let fresh = NodeId(u32::try_from(self.infos.len()).unwrap_or(u32::MAX));
        let id = self.free.pop().unwrap_or(fresh);
        *self.infos.make_mut(id.index()) = None;
        self.by_name.insert(Arc::clone(name), id);
        id
    }

    /// Frees a node ID once it has neither a Node nor pods.
    pub(super) fn free_if_empty(&mut self, id: NodeId, name: &str) {
        if self.view(id).pods().is_empty() && !self.has_node_object(id) {
            self.by_name.remove(name);
            self.free.push(id);
        }
    }

    /// Releases a node's references to its labels, taints and images.
    fn release_interned(&mut self, id: NodeId) {
        let index = id.index();
        for &(key, value) in std::mem::take(self.labels.make_mut(index)).iter() {
            self.label_keys.release(key);
            self.label_values.release(value);
        }
        self.taints.release(self.taint_sets.at(index));

        let Some(info) = self.view(id).info().cloned() else { return };
        for image in info.images.keys() {
            if let Some(&ImageSummary { size, nodes }) = self.images.get(image)
                && nodes > 1
            {
                self.images.insert(Arc::clone(image), ImageSummary { size, nodes: nodes - 1 });
            } else {
                self.images.remove(image);
            }
        }
    }
}
