//! Lists the subnets that the machine reaches without a router.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{LinkAddr, SockaddrStorage};

/// `ARPHRD_ETHER`.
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
    Ok(all.iter().filter_map(|entry| ethernet_subnet(entry, &all)).collect())
}

/// Returns the subnet of `entry`, if it is an IP address of an Ethernet interface.
fn ethernet_subnet(entry: &InterfaceAddress, all: &[InterfaceAddress]) -> Option<EthernetSubnet> {
    let network = IpNet::with_netmask(ip(entry.address?)?, ip(entry.netmask?)?).ok()?;

    // The interface's hardware address is another entry of the list.
    let mut same_interface = all.iter().filter(|other| other.interface_name == entry.interface_name);
    let address = same_interface.find_map(|other| other.address?.as_link_addr().copied())?;
    if address.hatype() != ETHERNET || network.prefix_len() == network.max_prefix_len() {
        return None;
    }
    Some(EthernetSubnet { network, mac: address.addr()?, address })
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(v4.ip().into());
    }
    Some(address.as_sockaddr_in6()?.ip().into())
}
