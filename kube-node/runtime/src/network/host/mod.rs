//! The host's own networks, which cluster CIDRs must not overlap.
//!
//! [`HostNetwork::read`] queries the kernel and needs no privileges; the other methods do no I/O.
//! [`LoopbackFallbacks`] gives a host without a network what a cluster needs: a node IP and a route to Services.

mod fallbacks;
mod read;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

pub use fallbacks::LoopbackFallbacks;
pub(super) use read::all_addresses;

/// The name prefixes of pod network interfaces, whether built-in or from a CNI plugin.
const POD_INTERFACE_PREFIXES: [&str; 8] = ["kube", "cni", "veth", "flannel", "cali", "cilium", "lxc", "tunl"];
/// The name prefixes of host-local bridges for containers and VMs.
const LOCAL_BRIDGE_PREFIXES: [&str; 5] = ["docker", "br-", "virbr", "lxdbr", "podman"];
/// Routes with a shorter prefix count as default routes, because VPNs cover everything with two `/1` routes.
const MIN_PREFIX_LEN: u8 = 8;

/// A network that the host uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Network {
    /// An address with its subnet, and the name of its interface.
    Address(IpNet, String),
    /// A non-default route, with its gateway if it has one.
    Route(IpNet, Option<IpAddr>),
    /// A DNS server.
    Resolver(IpAddr),
}

impl Network {
    /// Returns the CIDR that this network occupies.
    #[must_use]
    pub fn range(&self) -> IpNet {
        match self {
            Self::Address(range, _) | Self::Route(range, _) => range.trunc(),
            Self::Resolver(address) => (*address).into(),
        }
    }

    /// Returns whether this network overlaps `range`.
    #[must_use]
    pub fn overlaps(&self, range: IpNet) -> bool {
        self.range().contains(&range) || range.contains(&self.range())
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address, interface) => write!(f, "address {address} on {interface}"),
            Self::Route(to, Some(via)) => write!(f, "route to {to} via {via}"),
            Self::Route(to, None) => write!(f, "route to {to}"),
            Self::Resolver(address) => write!(f, "DNS server {address}"),
        }
    }
}

/// A snapshot of the host's networks, excluding loopback, link-local and pod networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostNetwork {
    /// The host's addresses, followed by its routes and its DNS servers.
    pub networks: Vec<Network>,
    /// Whether the host has an IPv4 default route.
    pub has_default_route: bool,
}

impl HostNetwork {
    /// Creates a snapshot with the given networks and a default route.
    pub fn new(networks: impl IntoIterator<Item = Network>) -> Self {
        Self { networks: networks.into_iter().collect(), has_default_route: true }
    }

    /// Returns the first network that overlaps `range`.
    #[must_use]
    pub fn overlap(&self, range: IpNet) -> Option<&Network> {
        self.networks.iter().find(|network| network.overlaps(range))
    }

    /// Returns whether any interface has this address.
    #[must_use]
    pub fn has(&self, address: IpAddr) -> bool {
        self.addresses().any(|(own, _)| own == address)
    }

    /// Guesses the IPv4 address that other hosts can reach, for when the routes do not determine it.
    #[must_use]
    pub fn first_address(&self) -> Option<Ipv4Addr> {
        self.addresses().find_map(|(address, interface)| match address {
            IpAddr::V4(address) if !starts_with_any(interface, &LOCAL_BRIDGE_PREFIXES) => Some(address),
            _ => None,
        })
    }

    /// Guesses the IPv6 address that other hosts can reach, for when the routes do not determine it.
    #[must_use]
    pub fn first_ipv6_address(&self) -> Option<Ipv6Addr> {
        self.addresses().find_map(|(address, interface)| match address {
            IpAddr::V6(address) if !starts_with_any(interface, &LOCAL_BRIDGE_PREFIXES) => Some(address),
            _ => None,
        })
    }

    fn addresses(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        self.networks.iter().filter_map(|network| match network {
            Network::Address(address, interface) => Some((address.addr(), interface.as_str())),
            _ => None,
        })
    }
}

fn starts_with_any(interface: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| interface.starts_with(prefix))
}
