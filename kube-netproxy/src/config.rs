//! The service proxy's configuration.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::limits::memory_share;
use crate::{Error, Result};

/// The longest name of a network interface, in bytes.
const MAX_INTERFACE_NAME_LEN: usize = 15;
/// By default, a namespace gets one dataplane entry for each this many bytes of memory, up to the maximum.
const MEMORY_PER_ENTRY: u64 = 8 << 10;
const MAX_DEFAULT_ENTRIES: usize = 1 << 21;

/// The configuration for compiling Service rules and syncing them to the dataplane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Name of the node this proxy serves; endpoints whose `nodeName` equals it are local. Default: empty, no endpoint is
    /// local.
    pub node_name: String,
    /// Whether the proxy watches its own Node, for its zone and its eligibility for load balancers. The client then needs
    /// permission to list and watch that Node. Default: true.
    pub watch_node: bool,
    /// The node's zone; endpoints with a topology hint for it are preferred. Default: empty, the
    /// `topology.kubernetes.io/zone` label of the watched Node.
    pub zone: String,
    /// The node's IP addresses. If a Service's `loadBalancerSourceRanges` contain one, the node may also use the load
    /// balancer IP as its source address. Default: empty.
    pub node_ips: Vec<IpAddr>,
    /// The pod CIDRs, any number per IP family. Traffic to a cluster IP from outside them is masqueraded, so that
    /// replies return through this node. Default: empty, traffic is masqueraded only where required.
    pub cluster_cidrs: Vec<IpNet>,
    /// Names of the local interfaces that lead to pods; a trailing `*` is a wildcard, as in `veth*`. Traffic arriving
    /// on them counts as cluster-internal, whatever its source address. Default: empty, only the address decides.
    pub cluster_interfaces: Vec<String>,
    /// The Service CIDRs. Traffic to them that matches no Service never leaves this node: it is rejected if a Service
    /// has the address but not the port, and dropped otherwise. Default: empty.
    pub service_cidrs: Vec<IpNet>,
    /// Whether the cluster's ServiceCIDR objects apply in addition to [`service_cidrs`](Self::service_cidrs). A client
    /// that may not list and watch them runs without them. Default: true.
    pub watch_service_cidrs: bool,
    /// Masquerade all service traffic, whatever its source. Default: false.
    pub masquerade_all: bool,
    /// The fwmark bit that marks a packet for masquerading between the dataplane's hooks, 0 to 31. Default: 14.
    pub masquerade_bit: u8,
    /// CIDRs of the local addresses that serve node ports; empty means all. Loopback addresses are always excluded.
    /// Default: empty.
    pub node_port_addresses: Vec<IpNet>,
    /// Whether the `externalIPs` of Services are left unserved. Default: false.
    pub ignores_external_ips: bool,
    /// Minimum interval between two rule syncs; changes in between are batched. A change after a quiet period is
    /// applied immediately. Default: 10 ms.
    pub min_sync_period: Duration,
    /// Delay before a failed sync is retried. Default: 1 s.
    pub retry_period: Duration,
    /// The most dataplane entries for the Services of one namespace. Beyond it, the largest Services get no rules, and an
    /// Event. Each port takes, at each of its addresses, 4 entries and one for each endpoint; at a load balancer's
    /// address also 8 for each source range. Default: one for each 8 KiB of memory, at most 2,097,152.
    pub namespace_entries: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            watch_node: true,
            zone: String::new(),
            node_ips: Vec::new(),
            cluster_cidrs: Vec::new(),
            cluster_interfaces: Vec::new(),
            service_cidrs: Vec::new(),
            watch_service_cidrs: true,
            masquerade_all: false,
            masquerade_bit: 14,
            node_port_addresses: Vec::new(),
            ignores_external_ips: false,
            min_sync_period: Duration::from_millis(10),
            retry_period: Duration::from_secs(1),
            namespace_entries: memory_share(MEMORY_PER_ENTRY).min(MAX_DEFAULT_ENTRIES),
        }
    }
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the name of the invalid field.
    pub fn validate(&self) -> Result<()> {
        if self.masquerade_bit > 31 {
            return Err(Error::Invalid {
                field: "masquerade_bit",
                reason: format!("{} is not in the range 0 to 31", self.masquerade_bit),
            });
        }
        for name in &self.cluster_interfaces {
            let given = name.trim_suffix('*');
            if given.is_empty() || given.len() > MAX_INTERFACE_NAME_LEN {
                let reason = format!("invalid interface name {name:?}");
                return Err(Error::Invalid { field: "cluster_interfaces", reason });
            }
        }
        if self.retry_period.is_zero() {
            return Err(Error::Invalid { field: "retry_period", reason: "must be greater than zero".into() });
        }
        Ok(())
    }
}
