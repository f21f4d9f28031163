//! Helpers for handling IPv4 and IPv6 uniformly.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use netlink_packet_route::AddressFamily;

/// An IP family. Each family has its own routes, nftables tables and tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IpFamily {
    #[default]
    V4,
    V6,
}

impl IpFamily {
    pub(super) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub(super) fn from_address(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    pub(super) fn matches(self, address: IpAddr) -> bool {
        self == Self::from_address(address)
    }

    /// Returns the CIDRs that belong to this IP family.
    pub(super) fn filter_cidrs(self, ranges: &[IpNet]) -> Vec<IpNet> {
        ranges.iter().filter(|range| self.matches(range.addr())).map(IpNet::trunc).collect()
    }

    /// Returns the default route's destination: `0.0.0.0/0` or `::/0`.
    pub(super) fn default_route(self) -> IpNet {
        match self {
            Self::V4 => Ipv4Net::default().into(),
            Self::V6 => Ipv6Net::default().into(),
        }
    }

    pub(super) fn netlink(self) -> AddressFamily {
        self.default_route().addr().into()
    }

    /// Converts an integer to an address of this family, or returns `None` if it is too large.
    pub(super) fn address_from_u128(self, number: u128) -> Option<IpAddr> {
        match self {
            Self::V4 => u32::try_from(number).ok().map(|number| Ipv4Addr::from(number).into()),
            Self::V6 => Some(Ipv6Addr::from(number).into()),
        }
    }
}

pub(super) fn ip_to_u128(address: IpAddr) -> u128 {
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

/// Folds an IP address into four bytes for a MAC address, by XORing the words of an IPv6 address. Addresses
/// that differ only within 32 adjacent bits never collide.
pub(super) fn fold_to_mac_suffix(address: IpAddr) -> [u8; 4] {
    let mut folded = [0; 4];
    for (index, byte) in octets(address).into_iter().enumerate() {
        folded[index % 4] ^= byte;
    }
    folded
}
