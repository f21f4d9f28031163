//! The pool of pod CIDRs within a cluster CIDR.

use crate::{Config, Error, Result};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::fmt;

/// An IPv4 or IPv6 CIDR, divided into equal subnets.
#[doc(alias = "CidrSet")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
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
    pub fn parse(cidr: &str, node_prefix_len: u8) -> Result<Self> {
        let cluster_cidr: IpNet =
            cidr.parse().map_err(|_| Error::Config("the cluster CIDR cannot be parsed"))?;
        if !(cluster_cidr.prefix_len()..=cluster_cidr.max_prefix_len().min(cluster_cidr.prefix_len() + 16))
            .contains(&node_prefix_len)
        {
            return Err(Error::Config(
                "the node CIDR mask must be 0 to 16 bits longer than the cluster CIDR mask",
            ));
        }
        Ok(Self { cluster_cidr: cluster_cidr.trunc(), node_prefix_len })
    }

    /// Returns the pools of a configuration: one, or one per IP family for dual-stack.
    pub(crate) fn from_config(config: &Config) -> Result<Vec<Self>> {
        let prefix_len_for =
            |cidr: &str| if cidr.contains(':') { config.node_cidr_mask_ipv6 } else { config.node_cidr_mask };
        let pools = config.cluster_cidr.split(',').map(|cidr| Self::parse(cidr.trim(), prefix_len_for(cidr)));
        let pools: Vec<Self> = pools.collect::<Result<_>>()?;
        let families: BTreeSet<_> = pools.iter().map(|pool| pool.cluster_cidr.addr().is_ipv6()).collect();
        (families.len() == pools.len())
            .then_some(pools)
            .ok_or(Error::Config("two cluster CIDRs have the same IP family"))
    }

    /// Returns the index and CIDR of the lowest subnet that overlaps no allocated CIDR of any size.
    pub(super) fn first_free(&self, allocated: &BTreeSet<IpNet>) -> Option<(u32, IpNet)> {
        let used = self.overlapping_subnets(allocated);
        (0..)
            .zip(self.cluster_cidr.subnets(self.node_prefix_len).ok()?)
            .find(|(_, network)| !used.contains(network))
    }

    /// Returns the number of subnets in the pool.
    pub(super) fn size(&self) -> u32 {
        1 << (self.node_prefix_len - self.cluster_cidr.prefix_len())
    }

    /// Returns the pool's subnets that overlap any of these CIDRs.
    pub(super) fn overlapping_subnets<'a>(
        &self,
        allocated: impl IntoIterator<Item = &'a IpNet>,
    ) -> BTreeSet<IpNet> {
        let within = allocated
            .into_iter()
            .map(|other| if other.contains(&self.cluster_cidr) { &self.cluster_cidr } else { other });
        let subnets_of = |other: &IpNet| {
            IpNet::new(other.addr(), other.prefix_len().min(self.node_prefix_len))?
                .trunc()
                .subnets(self.node_prefix_len)
        };
        within.filter(|other| self.cluster_cidr.contains(*other)).flat_map(subnets_of).flatten().collect()
    }
}
