//! Classifies addresses that belong to this host or its local link.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// Instance metadata services outside the link-local ranges: Alibaba Cloud's, and those of EC2 and GCE on IPv6.
const METADATA_SERVICES: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Whether an address is loopback, link-local, unspecified, multicast, broadcast or a metadata service.
pub(super) fn is_special(ip: IpAddr) -> bool {
    let is_on_link = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    is_on_link
        || METADATA_SERVICES.contains(&ip)
        || ip.is_loopback()
        || ip.is_unspecified()
        || ip.is_multicast()
}

/// Whether an EndpointSlice may not name an address. Loopback is left to the API server, which rejects it.
pub(super) fn is_forbidden_endpoint(ip: IpAddr) -> bool {
    is_special(ip) && !ip.is_loopback()
}

/// Whether the address is assigned to an interface of this host. No packet is sent.
pub(super) fn is_local(ip: IpAddr) -> bool {
    if !can_bind(ip) {
        return false;
    }

    // With `ip_nonlocal_bind` any address can be bound, even one from a documentation or discard range. The route
    // then decides: only that to an address of this host has the address itself as its source.
    let unassigned: IpAddr = match ip {
        IpAddr::V4(_) => Ipv4Addr::new(203, 0, 113, 254).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1).into(),
    };
    !can_bind(unassigned) || route_source(ip).is_ok_and(|source| source == ip)
}

fn can_bind(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// Returns the source address that the kernel picks for packets to `ip`.
fn route_source(ip: IpAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((ip, 1))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_services_are_special() {
        for (ip, expected) in [("100.100.100.200", true), ("fd00:ec2::254", true), ("100.100.100.201", false)]
        {
            assert_eq!(is_special(ip.parse().unwrap()), expected, "{ip}");
        }
    }
}
