//! The scheduler's parsed representation of a Node.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Taint};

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
        let spec = node.spec.as_ref();
        let status = node.status.as_ref();
        let allocatable = status.and_then(|s| s.allocatable.as_ref()).filter(|list| !list.is_empty());
        let allocatable =
            allocatable.or_else(|| status?.capacity.as_ref()).map(Resources::parse).transpose()?;
        let images = status.and_then(|s| s.images.as_deref()).unwrap_or_default();
        let declared = status.and_then(|s| s.declared_features.as_deref()).unwrap_or_default();
        Ok(Self {
            declared_features: declared.iter().map(|feature| names.intern(feature)).collect(),
            name: require_name("Node", &node.metadata)?.into(),
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints: spec.and_then(|s| s.taints.clone()).unwrap_or_default(),
            allocatable: allocatable.unwrap_or_default(),
            unschedulable: spec.and_then(|s| s.unschedulable).unwrap_or_default(),
            images: images
                .iter()
                .flat_map(|image| {
                    let size = image.size_bytes.unwrap_or_default();
                    image.names.iter().flatten().map(move |name| (name, size))
                })
                .map(|(name, size)| (names.intern(&normalized_image(name)), size))
                .collect(),
        })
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
