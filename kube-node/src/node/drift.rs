//! Detects that another client has changed the parts of a Node that the kubelet owns.
//!
//! The Node is compared with the API server's response to the last update, not with what was sent: the server
//! normalizes quantities and drops fields of disabled features, and that must not count as a change.

use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::Node;

use super::object::{KUBELET_CONDITIONS, without_heartbeats};

/// The labels that the kubelet restores while it runs, if it has them. The others are set only at its start.
/// Without the tunnel's label, as after a restore of an older backup, API servers cannot reach a kubelet behind NAT.
pub(super) const REQUIRED_LABELS: [&str; 3] =
    ["kubernetes.io/os", "kubernetes.io/arch", "cluster.local/node-tunnel"];

/// A hash of the parts of a Node that the kubelet owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeDigest(u64);

impl NodeDigest {
    pub(super) fn of(node: &Node) -> Self {
        // The attached volumes and any further conditions belong to other components.
        let mut status = node.status.as_ref().map(without_heartbeats).unwrap_or_default();
        status.volumes_attached = None;
        if let Some(conditions) = &mut status.conditions {
            conditions.retain(|condition| KUBELET_CONDITIONS.contains(&condition.type_.as_str()));
        }
        let labels = REQUIRED_LABELS.map(|key| node.metadata.labels.as_ref()?.get(key));

        // `NodeStatus` does not implement `Hash`, so its JSON is hashed.
        let mut hasher = DefaultHasher::new();
        serde_json::to_vec(&status).unwrap_or_default().hash(&mut hasher);
        labels.hash(&mut hasher);
        Self(hasher.finish())
    }
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;

    use super::*;

    #[test]
    fn removal_of_the_tunnel_label_is_drift() {
        for (label, is_drift) in [("cluster.local/node-tunnel", true), ("example.test/other", false)] {
            let mut node = Node::default();
            node.labels_mut().insert(label.into(), "true".into());
            assert_eq!(NodeDigest::of(&node) != NodeDigest::of(&Node::default()), is_drift, "{label}");
        }
    }
}
