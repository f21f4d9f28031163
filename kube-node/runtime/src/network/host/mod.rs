//! The networks that a machine has of its own, which a cluster must keep out of.
//!
//! [`HostNetwork::read`] asks the kernel and needs no privileges; everything else about it is pure. [`Fallbacks`] supplies what a machine without a
//! network lacks for a cluster: an address, and a route to Services.

mod fallbacks;
mod read;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

pub use fallbacks::Fallbacks;

/// Beginnings of the names of interfaces that belong to a pod network, ours or a CNI plugin's.
const POD_INTERFACES: [&str; 8] = ["kube", "cni", "veth", "flannel", "cali", "cilium", "lxc", "tunl"];
/// Beginnings of the names of bridges that lead to containers and virtual machines of this machine alone.
const LOCAL_BRIDGES: [&str; 5] = ["docker", "br-", "virbr", "lxdbr", "podman"];
/// Shorter prefixes are default routes: VPNs cover everything with two routes of length 1.
const SHORTEST_PREFIX: u8 = 8;

/// A network that the machine uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Network {
    /// An address with its subnet, on an interface.
    Address(IpNet, String),
    /// A route other than a default one, with its gateway if it has one.
    Route(IpNet, Option<IpAddr>),
    /// A DNS server.
    Resolver(IpAddr),
}

impl Network {
    /// The addresses that it takes up.
    #[must_use]
    pub fn range(&self) -> IpNet {
        match self {
            Self::Address(range, _) | Self::Route(range, _) => range.trunc(),
            Self::Resolver(address) => (*address).into(),
        }
    }

    /// Whether it has an address in common with `range`.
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

/// A machine's networks at one moment, without loopback, link-local and pod networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostNetwork {
    /// Addresses first, then routes, then DNS servers.
    pub networks: Vec<Network>,
    /// Whether a default route for IPv4 exists.
    pub has_default_route: bool,
}

impl HostNetwork {
    /// A machine with these networks and a default route.
    pub fn new(networks: impl IntoIterator<Item = Network>) -> Self {
        Self { networks: networks.into_iter().collect(), has_default_route: true }
    }

    /// The first network that overlaps `range`.
    #[must_use]
    pub fn overlap(&self, range: IpNet) -> Option<&Network> {
        self.networks.iter().find(|network| network.overlaps(range))
    }

    /// Whether an interface has this address.
    #[must_use]
    pub fn has(&self, address: IpAddr) -> bool {
        self.addresses().any(|(own, _)| own == address)
    }

    /// The IPv4 address that other machines most likely reach, for a machine whose routes do not tell.
    #[must_use]
    pub fn first_address(&self) -> Option<Ipv4Addr> {
        self.addresses().find_map(|(address, interface)| match address {
            IpAddr::V4(address) if !starts_with_any(interface, &LOCAL_BRIDGES) => Some(address),
            _ => None,
        })
    }

    /// The IPv6 address that other machines most likely reach, for a machine whose routes do not tell.
    #[must_use]
    pub fn first_ipv6_address(&self) -> Option<Ipv6Addr> {
        self.addresses().find_map(|(address, interface)| match address {
            IpAddr::V6(address) if !starts_with_any(interface, &LOCAL_BRIDGES) => Some(address),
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

fn starts_with_any(interface: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| interface.starts_with(beginning))
}
