//! The pool of pod CIDRs within a cluster CIDR.

use crate::error::{Error, Result};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

/// The most bits by which a node's prefix may be longer than the cluster's, which allows 65,536 subnets.
const MAX_SUBNET_BITS: u8 = 16;

/// An IPv4 or IPv6 CIDR, divided into equal subnets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pool {
    cluster_cidr: IpNet,
    node_prefix_len: u8,
}

/// Formats the cluster CIDR as `address/length`.
impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cluster_cidr.fmt(f)
    }
}

impl Pool {
    /// Creates a pool of the subnets with prefix length `node_prefix_len` within `cidr` (`address/length`).
    ///
    /// # Errors
    /// [`Error::Config`] if `cidr` is invalid or cannot be divided that way.
    pub(crate) fn parse(cidr: &str, node_prefix_len: u8) -> Result<Self> {
        let cluster_cidr: IpNet =
            cidr.parse().map_err(|_| Error::Config("the cluster CIDR cannot be parsed"))?;
        let shortest = cluster_cidr.prefix_len();
        let longest = cluster_cidr.max_prefix_len().min(shortest + MAX_SUBNET_BITS);
        if !(shortest..=longest).contains(&node_prefix_len) {
            return Err(Error::Config(
                "the node CIDR mask must be 0 to 16 bits longer than the cluster CIDR mask",
            ));
        }
        Ok(Self { cluster_cidr: cluster_cidr.trunc(), node_prefix_len })
    }

    /// Parses comma-separated cluster CIDRs, of which each IP family may have one.
    pub(super) fn parse_list(cidrs: &str, ipv4_prefix_len: u8, ipv6_prefix_len: u8) -> Result<Vec<Self>> {
        let mut pools = Vec::new();
        for cidr in cidrs.split(',') {
            let prefix_len = if cidr.contains(':') { ipv6_prefix_len } else { ipv4_prefix_len };
            pools.push(Self::parse(cidr.trim(), prefix_len)?);
        }

        let families: BTreeSet<_> = pools.iter().map(|pool| pool.cluster_cidr.addr().is_ipv6()).collect();
        if families.len() != pools.len() {
            return Err(Error::Config("two cluster CIDRs have the same IP family"));
        }
        Ok(pools)
    }

    /// Returns the subnet with this index.
    pub(crate) fn subnet(&self, index: u32) -> Option<IpNet> {
        let bits =
            to_bits(self.cluster_cidr.addr()) + u128::from(index).checked_shl(self.host_bits()).unwrap_or(0);
        let address = match self.cluster_cidr {
            IpNet::V4(_) => Ipv4Addr::from_bits(bits.try_into().ok()?).into(),
            IpNet::V6(_) => Ipv6Addr::from_bits(bits).into(),
        };
        IpNet::new(address, self.node_prefix_len).ok()
    }

    /// Returns the number of subnets in the pool.
    pub(crate) fn size(&self) -> u32 {
        1 << (self.node_prefix_len - self.cluster_cidr.prefix_len())
    }

    /// Returns the indexes of the subnets that overlap a CIDR of any size.
    pub(crate) fn overlapping(&self, cidr: &IpNet) -> Range<u32> {
        // Two CIDRs overlap only if one contains the other.
        if cidr.contains(&self.cluster_cidr) {
            0..self.size()
        } else if self.cluster_cidr.contains(cidr) {
            self.index_of(cidr.network())..self.index_of(cidr.broadcast()) + 1
        } else {
            0..0
        }
    }

    /// Returns the index of the subnet that contains an address of the cluster CIDR.
    fn index_of(&self, address: IpAddr) -> u32 {
        let offset = to_bits(address) - to_bits(self.cluster_cidr.addr());
        offset.checked_shr(self.host_bits()).unwrap_or(0) as u32
    }

    fn host_bits(&self) -> u32 {
        (self.cluster_cidr.max_prefix_len() - self.node_prefix_len).into()
    }
}

fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}
