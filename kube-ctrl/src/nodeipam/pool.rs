//! The networks there are to hand out.

use crate::{Config, Error, Result};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::fmt;

/// An IPv4 or IPv6 CIDR, divided into equal subnets.
#[doc(alias = "CidrSet")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    whole: IpNet,
    part: u8,
}

/// As it is written: `address/length`.
impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.whole.fmt(f)
    }
}

impl Pool {
    /// Creates a pool of the subnets with prefix length `part` within `cidr` (`address/length`).
    ///
    /// # Errors
    /// [`Error::Config`] if `cidr` is invalid or cannot be divided that way.
    pub fn parse(cidr: &str, part: u8) -> Result<Self> {
        let whole: IpNet = cidr.parse().map_err(|_| Error::Config("the cluster CIDR cannot be parsed"))?;
        if !(whole.prefix_len()..=whole.max_prefix_len().min(whole.prefix_len() + 16)).contains(&part) {
            return Err(Error::Config(
                "the node CIDR mask must be 0 to 16 bits longer than the cluster CIDR mask",
            ));
        }
        Ok(Self { whole: whole.trunc(), part })
    }

    /// Those of a configuration: one, or one of each family.
    pub(crate) fn all(config: &Config) -> Result<Vec<Self>> {
        let part =
            |cidr: &str| if cidr.contains(':') { config.node_cidr_mask_ipv6 } else { config.node_cidr_mask };
        let pools = config.cluster_cidr.split(',').map(|cidr| Self::parse(cidr.trim(), part(cidr)));
        let pools: Vec<Self> = pools.collect::<Result<_>>()?;
        let families: BTreeSet<_> = pools.iter().map(|pool| pool.whole.addr().is_ipv6()).collect();
        (families.len() == pools.len())
            .then_some(pools)
            .ok_or(Error::Config("two cluster CIDRs have the same IP family"))
    }

    /// The lowest network that has no address of those taken, whatever their sizes are, and how many are before it.
    pub(super) fn first_free(&self, taken: &BTreeSet<IpNet>) -> Option<(u32, IpNet)> {
        let used = self.used(taken);
        (0..).zip(self.whole.subnets(self.part).ok()?).find(|(_, network)| !used.contains(network))
    }

    /// How many networks there are.
    pub(super) fn size(&self) -> u32 {
        1 << (self.part - self.whole.prefix_len())
    }

    /// Its networks that have an address of these.
    pub(super) fn used<'a>(&self, taken: impl IntoIterator<Item = &'a IpNet>) -> BTreeSet<IpNet> {
        let within =
            taken.into_iter().map(|other| if other.contains(&self.whole) { &self.whole } else { other });
        let parts = |other: &IpNet| {
            IpNet::new(other.addr(), other.prefix_len().min(self.part))?.trunc().subnets(self.part)
        };
        within.filter(|other| self.whole.contains(*other)).flat_map(parts).flatten().collect()
    }
}
