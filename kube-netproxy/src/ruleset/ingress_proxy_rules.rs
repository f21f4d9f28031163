//! Compiled NetworkPolicy rules for the traffic of the built-in ingress proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::AllowRule;

/// One node's rules for the built-in ingress proxy, which policies treat as a pod in `kube-system`.
///
/// The proxy shares its addresses with probes, `hostNetwork` pods and masqueraded node port traffic. So it tags its
/// sockets: its own node knows it by [`SOCKET_PRIORITY`](Self::SOCKET_PRIORITY), and the others by [`TTL`](Self::TTL).
///
/// The rules apply to each packet, not only to new connections, because the proxy sends new clients' requests over
/// pooled connections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IngressProxyRules {
    /// The ports that the proxy may reach, by the IP of each isolated pod on this node.
    pub allowed: BTreeMap<IpAddr, Arc<[AllowRule]>>,
    /// The pods on other nodes that may admit the proxy. No other traffic may leave for them with the proxy's TTL.
    pub remote_pods: BTreeSet<IpAddr>,
    /// The IPs of all nodes, from which the proxy connects over a direct route.
    pub node_ips: BTreeSet<IpAddr>,
    /// The first address of each node's pod CIDR, from which the proxy connects through a tunnel.
    pub tunnel_ips: BTreeSet<IpAddr>,
}

impl IngressProxyRules {
    /// The `SO_PRIORITY` of the proxy's sockets, which only a privileged process can set. Its low bits are zero, so
    /// that it selects the default queue. A firewall mark would collide with those of CNI plugins and VPNs.
    pub const SOCKET_PRIORITY: u32 = 0x6b69_0000;
    /// The TTL or hop limit of the proxy's packets. As in RFC 5082, no forwarded packet has it, even from a node that
    /// enforces no policies. A client could set any other tag, such as a DSCP, and send it through a node port.
    pub const TTL: u8 = 255;
}
