//! The scheduler's parsed representation of a Node.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeStatus, Taint};

use crate::Error;
use crate::defaults::require_name;
use crate::resources::Resources;
use crate::shared::{NameInterner, normalized_image};

/// A parsed Node. It holds only the fields that affect scheduling, so it compares equal before and after a
/// kubelet heartbeat.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NodeInfo {
    /// The node's name.
    pub name: Arc<str>,
    /// The node's labels.
    pub labels: BTreeMap<String, String>,
    /// The node's taints, in the order of `spec.taints`.
    pub taints: Vec<Taint>,
    /// The node's allocatable resources.
    pub allocatable: Resources,
    /// Whether the node is cordoned.
    pub unschedulable: bool,
    /// The size in bytes of each image on the node, under each of the image's names.
    pub images: BTreeMap<Arc<str>, i64>,
    /// The features that the node's kubelet declares.
    pub declared_features: Vec<Arc<str>>,
}

impl NodeInfo {
    /// Parses a node. Its `allocatable` defaults to its `capacity`.
    ///
    /// # Errors
    /// [`Error::Quantity`] when an allocatable quantity is malformed, and [`Error::Rejected`] when the node has neither
    /// `name` nor `generateName`.
    pub fn parse(node: &Node) -> Result<Self, Error> {
        Self::parse_interned(node, &mut NameInterner::default())
    }

    /// Parses a node, interning its image and feature names in `names`.
    pub(crate) fn parse_interned(node: &Node, names: &mut NameInterner) -> Result<Self, Error> {
        let mut info = Self::default();
        if let Some(status) = &node.status {
            info.read_status(status, names)?;
        }
        if let Some(spec) = &node.spec {
            info.taints = spec.taints.clone().unwrap_or_default();
            info.unschedulable = spec.unschedulable.unwrap_or_default();
        }
        info.name = require_name("Node", &node.metadata)?.into();
        info.labels = node.metadata.labels.clone().unwrap_or_default();
        Ok(info)
    }

    fn read_status(&mut self, status: &NodeStatus, names: &mut NameInterner) -> Result<(), Error> {
        let allocatable = status.allocatable.as_ref().filter(|list| !list.is_empty());
        if let Some(list) = allocatable.or(status.capacity.as_ref()) {
            self.allocatable = Resources::parse(list)?;
        }

        let features = status.declared_features.iter().flatten();
        self.declared_features = features.map(|feature| names.intern(feature)).collect();

        // Collecting a map builds full tree nodes, which inserting one name at a time would not.
        let mut images = Vec::new();
        for image in status.images.iter().flatten() {
            for name in image.names.iter().flatten() {
                images.push((names.intern(&normalized_image(name)), image.size_bytes.unwrap_or_default()));
            }
        }
        self.images = images.into_iter().collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn image_names_are_normalized_and_interned() {
        let mut names = NameInterner::default();
        let mut image = |name: &str| {
            let node =
                json!({"metadata": {"name": "n"}, "status": {"images": [{"names": [name], "sizeBytes": 7}]}});
            let node = NodeInfo::parse_interned(&from_value(node).unwrap(), &mut names).unwrap();
            node.images.into_iter().next().unwrap()
        };
        let one = image("registry:5000/web");
        let other = image("registry:5000/web:latest");
        assert_eq!(one, ("registry:5000/web:latest".into(), 7));
        assert!(Arc::ptr_eq(&one.0, &other.0));
    }
}
