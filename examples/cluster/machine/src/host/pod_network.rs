//! The pod network's settings, for the firewall, the CNI plugin and the routes between nodes.

use std::sync::Arc;

use kube_cluster_programs::node_role::CniOptions;
use kube_node::internal::network::mesh::Mode;
use kube_node::seam::NetworkPlugin;
use kube_shared_transport::host_network;

use super::local_node::LocalNode;
use crate::config::backends::CustomizeFnChain;
use crate::config::{MachineConfig, RuntimeKind};

/// The file that records the paths of the installed CNI plugin, relative to the data directory.
pub(super) const INSTALL_RECORD_FILE: &str = "network/cni-plugin.json";

/// The network of this node's pods.
#[derive(Clone)]
pub(crate) struct PodNetworkSpec {
    pub(crate) node: LocalNode,
    pub(crate) mode: Mode,
    pub(crate) cni: CniOptions,
    pub(crate) allows_firewall_rules: bool,
    pub(crate) wrappers: CustomizeFnChain<Arc<dyn NetworkPlugin>>,
}

impl PodNetworkSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            node: node.clone(),
            mode: config.settings().pod_network,
            cni: config.node.cni.clone(),
            allows_firewall_rules: config.node.no_firewall_rules != Some(true),
            wrappers: config.backends.network.clone(),
        }
    }

    pub(crate) fn detect(config: &MachineConfig) -> Self {
        Self::new(config, &LocalNode::detect(config))
    }

    /// Whether pods use the built-in network. With a CRI runtime, this changes when host setup installs or removes
    /// the CNI plugin.
    pub(crate) fn is_built_in(&self) -> bool {
        match self.node.runtime {
            RuntimeKind::Embedded => !self.cni.is_on(),
            RuntimeKind::Cri(_) => self.is_cni_plugin_installed(),
            RuntimeKind::Fake | RuntimeKind::Custom => false,
        }
    }

    /// Whether pods would ignore a CNI configuration, without the user having said so.
    pub(crate) fn bypasses_cni(&self) -> bool {
        let is_on_host = self.node.runtime == RuntimeKind::Embedded && !host_network::is_separate();
        is_on_host && self.cni.cni.is_none() && !self.cni.is_chaining()
    }

    /// Whether the machine adds host firewall rules. Only the interfaces of the built-in network get rules.
    pub(crate) fn manages_firewall(&self) -> bool {
        self.allows_firewall_rules && self.is_built_in()
    }

    pub(super) fn is_cni_plugin_installed(&self) -> bool {
        self.node.data_dir.join(INSTALL_RECORD_FILE).exists()
    }
}
