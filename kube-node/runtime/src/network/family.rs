//! IPv4 and IPv6.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use netlink_packet_route::AddressFamily;

/// An IP family. Each has routes, nftables tables and a tunnel of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    #[default]
    V4,
    V6,
}

impl Family {
    pub(super) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub(super) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    pub(super) fn has(self, address: IpAddr) -> bool {
        self == Self::of(address)
    }

    /// Those of the ranges that are of this family.
    pub(super) fn ranges(self, ranges: &[IpNet]) -> Vec<IpNet> {
        ranges.iter().filter(|range| self.has(range.addr())).map(IpNet::trunc).collect()
    }

    /// The destination of a default route.
    pub(super) fn everywhere(self) -> IpNet {
        match self {
            Self::V4 => Ipv4Net::default().into(),
            Self::V6 => Ipv6Net::default().into(),
        }
    }

    pub(super) fn netlink(self) -> AddressFamily {
        self.everywhere().addr().into()
    }

    /// The address with this number; `None` if it is too large.
    pub(super) fn address(self, number: u128) -> Option<IpAddr> {
        match self {
            Self::V4 => u32::try_from(number).ok().map(|number| Ipv4Addr::from(number).into()),
            Self::V6 => Some(Ipv6Addr::from(number).into()),
        }
    }
}

pub(super) fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// Four bytes for a MAC address: an IPv4 address itself, or an IPv6 address's words XORed. Addresses that differ within 32 adjacent bits
/// get different ones.
pub(super) fn folded(address: IpAddr) -> [u8; 4] {
    let mut folded = [0; 4];
    octets(address).into_iter().enumerate().for_each(|(index, byte)| folded[index % 4] ^= byte);
    folded
}
