//! Builds a node without a manifest.

use std::fmt::Display;

use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::terms::HOSTNAME;
use crate::{Error, NodeInfo};

/// The default of a kubelet's `maxPods`.
const DEFAULT_MAX_PODS: u32 = 110;

/// Builds a [`NodeInfo`]. An amount is a number or a Kubernetes quantity, such as `4`, `"500m"` or `"16Gi"`.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// use kube_sched::NodeInfo;
///
/// let node = NodeInfo::builder("a").cpu(64).memory("512Gi").resource("nvidia.com/gpu", 8).taint("gpu", "").build()?;
/// assert_eq!(node.allocatable.get("nvidia.com/gpu"), 8);
/// # Ok::<(), kube_sched::Error>(())
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct NodeBuilder(Node);

impl NodeInfo {
    /// Starts a node that has its hostname label, room for 110 pods, and no other resource.
    pub fn builder(name: impl Into<String>) -> NodeBuilder {
        let name = name.into();
        let mut node = Node::default();
        node.metadata.name = Some(name.clone());
        NodeBuilder(node).label(HOSTNAME, name).resource("pods", DEFAULT_MAX_PODS)
    }
}

impl NodeBuilder {
    /// Sets a label.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.metadata.labels.get_or_insert_default().insert(key.into(), value.into());
        self
    }

    /// Sets the allocatable CPU, in cores.
    pub fn cpu(self, amount: impl Display) -> Self {
        self.resource("cpu", amount)
    }

    /// Sets the allocatable memory, in bytes.
    pub fn memory(self, amount: impl Display) -> Self {
        self.resource("memory", amount)
    }

    /// Sets the allocatable amount of any resource, such as `pods` or `nvidia.com/gpu`.
    pub fn resource(mut self, name: impl Into<String>, amount: impl Display) -> Self {
        let allocatable = self.0.status.get_or_insert_default().allocatable.get_or_insert_default();
        allocatable.insert(name.into(), Quantity(amount.to_string()));
        self
    }

    /// Adds a `NoSchedule` taint. Its value may be empty.
    pub fn taint(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        let taint = Taint {
            key: key.into(),
            value: Some(value.into()),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        self.0.spec.get_or_insert_default().taints.get_or_insert_default().push(taint);
        self
    }

    /// Changes any other field of the Node.
    pub fn with(mut self, change: impl FnOnce(&mut Node)) -> Self {
        change(&mut self.0);
        self
    }

    /// Parses the node.
    ///
    /// # Errors
    /// As from [`NodeInfo::parse`], such as [`Error::Quantity`] for a malformed amount.
    pub fn build(self) -> Result<NodeInfo, Error> {
        NodeInfo::parse(&self.0)
    }
}
