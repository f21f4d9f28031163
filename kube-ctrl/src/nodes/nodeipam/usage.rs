//! Which subnets of the pools are taken.

use super::Pool;
use crate::runner::Key;
use ipnet::IpNet;
use std::collections::HashMap;

/// The pod CIDRs of all nodes, counted by subnet so that a free one is found without reading the nodes.
#[derive(Debug)]
pub(super) struct PoolUsage {
    by_node: HashMap<Key, Vec<IpNet>>,
    /// Each pool, with the number of CIDRs that overlap each of its subnets.
    pools: Vec<(Pool, Vec<u32>)>,
}

/// A free subnet and its index in its pool.
#[derive(Clone, Copy, Debug)]
pub(super) struct FreeSubnet {
    pub(super) index: u32,
    pub(super) cidr: IpNet,
}

impl PoolUsage {
    pub(super) fn new(pools: &[Pool], reserved: &[IpNet]) -> Self {
        let pools = pools.iter().map(|pool| (pool.clone(), vec![0; pool.size() as usize])).collect();
        let mut usage = Self { by_node: HashMap::new(), pools };
        usage.count(reserved, 1);
        usage
    }

    /// Replaces the CIDRs that a node holds.
    pub(super) fn set(&mut self, node: Key, cidrs: Vec<IpNet>) {
        let before = self.by_node.remove(&node).unwrap_or_default();
        self.count(&before, -1);
        self.count(&cidrs, 1);
        if !cidrs.is_empty() {
            self.by_node.insert(node, cidrs);
        }
    }

    /// Returns the lowest free subnet of each pool, if it has one.
    pub(super) fn first_free(&self) -> Vec<Option<FreeSubnet>> {
        self.pools
            .iter()
            .map(|(pool, users)| {
                let index = users.iter().position(|users| *users == 0)? as u32;
                Some(FreeSubnet { index, cidr: pool.subnet(index)? })
            })
            .collect()
    }

    /// Returns each pool with the number of its subnets that are taken.
    pub(super) fn taken(&self) -> impl Iterator<Item = (&Pool, usize)> {
        self.pools.iter().map(|(pool, users)| (pool, users.iter().filter(|users| **users > 0).count()))
    }

    fn count(&mut self, cidrs: &[IpNet], change: i32) {
        for (pool, users) in &mut self.pools {
            for index in cidrs.iter().flat_map(|cidr| pool.overlapping(cidr)) {
                users[index as usize] = users[index as usize].saturating_add_signed(change);
            }
        }
    }
}
