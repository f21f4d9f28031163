//! The facts about a node that decide which packets belong to the cluster.

use std::net::IpAddr;

use ipnet::IpNet;

use super::PortRange;
use crate::network::family::IpFamily;

/// The configuration of a [`Firewall`](super::Firewall).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FirewallConfig {
    /// The start of the names of the pods' interfaces and of the tunnels to other nodes.
    pub interface_prefix: String,
    /// Whether a pod may arrive on another interface, such as a CNI plugin's bridge, so that only its address
    /// identifies it. Defaults to false.
    pub has_other_pod_interfaces: bool,
    /// Whether to cover the IPv6 firewalls too. Cleanup always does. Defaults to false.
    pub ipv6: bool,
    /// The pod CIDRs of the whole cluster. Defaults to none, which admits no pod of another node.
    pub pod_cidrs: Vec<IpNet>,
    /// The CIDRs of cluster IPs, which stay closed to hosts outside the cluster.
    /// [`Firewall::watch`](super::Firewall::watch) adds those of ServiceCIDR objects. Defaults to none.
    pub service_cidrs: Vec<IpNet>,
    /// The addresses by which other nodes know this one. They become the source of its direct connections to
    /// their pods. Defaults to none, which leaves the source to the kernel.
    pub node_ips: Vec<IpAddr>,
    /// The host's ports that pods and nodes reach without an object declaring them. Defaults to none.
    pub cluster_ports: Vec<PortRange>,
    /// The bit of the packet mark that tells the firewall to accept a packet, from 0 to 31. It is cleared on all
    /// other incoming and forwarded packets. Defaults to 12, which kube-proxy, the reference CNI plugins, Calico,
    /// Tailscale and wg-quick leave alone.
    pub mark_bit: u8,
}

impl FirewallConfig {
    /// Creates the default configuration for the interfaces whose names start with `interface_prefix`.
    pub fn new(interface_prefix: impl Into<String>) -> Self {
        Self {
            interface_prefix: interface_prefix.into(),
            has_other_pod_interfaces: false,
            ipv6: false,
            pod_cidrs: Vec::new(),
            service_cidrs: Vec::new(),
            node_ips: Vec::new(),
            cluster_ports: Vec::new(),
            mark_bit: 12,
        }
    }

    /// Returns the IP families whose firewalls are covered, always including IPv4.
    pub(super) fn families(&self) -> impl Iterator<Item = IpFamily> + use<> {
        let has_ipv6 = self.ipv6;
        IpFamily::BOTH.into_iter().filter(move |family| *family == IpFamily::V4 || has_ipv6)
    }

    /// Returns the mask of [`mark_bit`](Self::mark_bit). Unlike a shift, a rotation cannot overflow for a bit above 31.
    pub(super) fn mark(&self) -> u32 {
        1_u32.rotate_left(self.mark_bit.into())
    }
}
