//! The specs of the host's setup.

use std::net::IpAddr;
use std::num::NonZeroU16;

use kube_node::internal::network::mesh::Mode;

use super::cluster::DisabledSpec;
use super::{FirewallSpec, NodeKind};
use crate::config::{BuiltinComponent, MachineConfig, ResolvedSettings, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::host::pod_network::PodNetworkSpec;
use crate::state::membership::ControlPlaneMembership;

/// The changes that a node needs on its host.
#[derive(Clone)]
pub(crate) struct HostSpec {
    pub(crate) address: AddressSpec,
    pub(crate) network: PodNetworkSpec,
    pub(crate) firewall: FirewallSpec,
    pub(crate) disabled: DisabledSpec,
    pub(crate) ports: HostPorts,
    /// The source of the kubelet's eviction thresholds.
    pub(crate) cluster: ResolvedSettings,
}

impl HostSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode, kind: NodeKind) -> Self {
        Self {
            address: AddressSpec::new(config, node),
            network: PodNetworkSpec::new(config, node),
            firewall: FirewallSpec::new(config, node, kind),
            disabled: DisabledSpec::new(config),
            ports: HostPorts::new(config),
            cluster: config.settings(),
        }
    }
}

/// The node's address, and the settings that decide whether it follows the host's.
#[derive(Clone)]
pub(crate) struct AddressSpec {
    pub(crate) node: LocalNode,
    pub(crate) configured_node_ip: Option<IpAddr>,
    pub(crate) configured_advertise_address: Option<IpAddr>,
    pub(crate) pod_network: Mode,
    pub(crate) has_memory_store: bool,
}

impl AddressSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            node: node.clone(),
            configured_node_ip: config.node.ips.first().copied(),
            configured_advertise_address: ControlPlaneMembership::explicit_advertise_address(config),
            pod_network: config.settings().pod_network,
            has_memory_store: config.control_plane.store == StoreChoice::Memory,
        }
    }
}

/// The ports that a rootless node publishes on the host. A port is `None` if its component is disabled, or its flag
/// is 0.
#[derive(Clone)]
pub(crate) struct HostPorts {
    pub(crate) api_server: u16,
    pub(crate) ingress_http: Option<NonZeroU16>,
    pub(crate) ingress_https: Option<NonZeroU16>,
    pub(crate) kubelet: Option<NonZeroU16>,
}

impl HostPorts {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        let settings = config.settings();
        let has_ingress = settings.has(BuiltinComponent::Ingress);

        Self {
            api_server: config.control_plane.secure_port(),
            ingress_http: if has_ingress { NonZeroU16::new(settings.ingress_http_port) } else { None },
            ingress_https: if has_ingress { NonZeroU16::new(settings.ingress_https_port) } else { None },
            kubelet: NonZeroU16::new(config.kubelet_port()),
        }
    }
}
