//! Settings of the proxy.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::{Error, Result};

/// Settings of rule compilation and of the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Name of the node this proxy serves; endpoints whose `nodeName` equals it are local. Default: empty, no endpoint is
    /// local.
    pub node_name: String,
    /// The node's zone, its label `topology.kubernetes.io/zone`; endpoints with a hint for it are preferred. Default: empty, hints
    /// for zones do not count.
    pub zone: String,
    /// The node's own addresses: where a load balancer's source ranges hold one, the node may also use the balancer's address as its own.
    /// Default: empty.
    pub node_ips: Vec<IpAddr>,
    /// Address ranges of pods, any number per family. Traffic to a cluster IP from elsewhere is masqueraded, so that its
    /// answers find their way back through this node. Default: empty, only traffic that must be is masqueraded.
    pub cluster_cidrs: Vec<IpNet>,
    /// Interfaces of this machine behind which pods are, by name; a star at the end stands for any rest, as in `veth*`. What comes through them
    /// is from inside the cluster, whatever its address. Default: empty, addresses alone tell.
    pub cluster_interfaces: Vec<String>,
    /// Address ranges of cluster IPs. Traffic to them that no service takes stays on this machine: it is refused if a service has the
    /// address but not the port, else dropped. Default: empty, such traffic goes wherever the machine's routes lead.
    pub service_cidrs: Vec<IpNet>,
    /// Masquerade all service traffic, whatever its source. Default: false.
    pub masquerade_all: bool,
    /// Bit of the packet mark that says "masquerade me" between the dataplane's hooks, 0 to 31. Default: 14.
    pub masquerade_bit: u8,
    /// Local addresses on which node ports are served; empty means all. Those of the loopback range never count.
    /// Default: empty.
    pub node_port_addresses: Vec<IpNet>,
    /// Least time between two applications of changed rules; changes in between are gathered. A change after a quiet
    /// period is applied at once. Default: 10 ms.
    pub min_sync_period: Duration,
    /// Time after which a failed application is tried again. Default: 1 s.
    pub retry_period: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            zone: String::new(),
            node_ips: Vec::new(),
            cluster_cidrs: Vec::new(),
            cluster_interfaces: Vec::new(),
            service_cidrs: Vec::new(),
            masquerade_all: false,
            masquerade_bit: 14,
            node_port_addresses: Vec::new(),
            min_sync_period: Duration::from_millis(10),
            retry_period: Duration::from_secs(1),
        }
    }
}

impl Config {
    /// Says whether the values make sense.
    ///
    /// # Errors
    /// [`Error::Invalid`] names the field.
    pub fn validate(&self) -> Result<()> {
        if self.masquerade_bit > 31 {
            return Err(Error::Invalid {
                field: "masquerade_bit",
                reason: format!("{} is not within 0 to 31", self.masquerade_bit),
            });
        }
        for name in &self.cluster_interfaces {
            let given = name.strip_suffix('*').unwrap_or(name);
            if given.is_empty() || given.len() > 15 {
                let reason = format!("{name:?} is no name of an interface");
                return Err(Error::Invalid { field: "cluster_interfaces", reason });
            }
        }
        if self.retry_period.is_zero() {
            return Err(Error::Invalid { field: "retry_period", reason: "must be more than zero".into() });
        }
        Ok(())
    }
}
