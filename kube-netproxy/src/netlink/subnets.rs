//! Lists the subnets that the machine reaches without a router.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{LinkAddr, SockaddrStorage};

const ETHERNET: u16 = 1;

/// An Ethernet interface and one of its subnets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EthernetSubnet {
    pub(crate) network: IpNet,
    pub(crate) mac: [u8; 6],
    pub(crate) address: LinkAddr,
}

/// Lists the subnets of all Ethernet interfaces. Addresses with a full-length prefix, such as virtual IPs,
/// are skipped.
pub(crate) fn ethernet_subnets() -> io::Result<Vec<EthernetSubnet>> {
    let all: Vec<_> = getifaddrs()?.collect();
    let link = |one: &InterfaceAddress| {
        let network = IpNet::with_netmask(ip(one.address?)?, ip(one.netmask?)?).ok()?;
        let mut same = all.iter().filter(|other| other.interface_name == one.interface_name);
        let address = same.find_map(|other| other.address?.as_link_addr().copied())?;
        let is_usable = address.hatype() == ETHERNET && network.prefix_len() < network.max_prefix_len();
        is_usable.then_some(EthernetSubnet { network, mac: address.addr()?, address })
    };
    Ok(all.iter().filter_map(link).collect())
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| address.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}
