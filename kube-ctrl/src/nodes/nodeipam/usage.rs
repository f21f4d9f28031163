//! Tracks which subnets of the pools are taken.

use super::Pool;
use crate::runner::Key;
use ipnet::IpNet;
use std::collections::HashMap;

/// The pod CIDRs of all nodes, counted by subnet so that a free one is found without reading the nodes.
#[derive(Debug)]
pub(super) struct PoolUsage {
    by_node: HashMap<Key, Vec<IpNet>>,
    pools: Vec<CountedPool>,
}

/// A free subnet and its index in its pool.
#[derive(Clone, Copy, Debug)]
pub(super) struct FreeSubnet {
    pub(super) index: u32,
    pub(super) cidr: IpNet,
}

#[derive(Debug)]
struct CountedPool {
    pool: Pool,
    /// The number of CIDRs that overlap each subnet, by the subnet's index.
    overlaps: Vec<u32>,
}

impl PoolUsage {
    /// Creates the usage of pools in which only the subnets that overlap `reserved` are taken.
    pub(super) fn new(pools: &[Pool], reserved: &[IpNet]) -> Self {
        let pools = pools.iter().map(CountedPool::new).collect();
        let mut usage = Self { by_node: HashMap::new(), pools };
        usage.adjust_overlaps(reserved, 1);
        usage
    }

    /// Replaces the CIDRs that a node holds.
    pub(super) fn set(&mut self, node: Key, cidrs: Vec<IpNet>) {
        let before = self.by_node.remove(&node).unwrap_or_default();
        self.adjust_overlaps(&before, -1);
        self.adjust_overlaps(&cidrs, 1);
        if !cidrs.is_empty() {
            self.by_node.insert(node, cidrs);
        }
    }

    /// Returns the lowest free subnet of each pool, if it has one.
    pub(super) fn first_free(&self) -> Vec<Option<FreeSubnet>> {
        self.pools.iter().map(CountedPool::first_free).collect()
    }

    /// Returns each pool with the number of its subnets that are taken.
    pub(super) fn taken(&self) -> impl Iterator<Item = (&Pool, usize)> {
        self.pools.iter().map(|counted| (&counted.pool, counted.taken()))
    }

    /// Adds `change` to the count of every subnet that one of `cidrs` overlaps.
    fn adjust_overlaps(&mut self, cidrs: &[IpNet], change: i32) {
        for CountedPool { pool, overlaps } in &mut self.pools {
            for index in cidrs.iter().flat_map(|cidr| pool.overlapping(cidr)) {
                let count = &mut overlaps[index as usize];
                *count = count.saturating_add_signed(change);
            }
        }
    }
}

impl CountedPool {
    fn new(pool: &Pool) -> Self {
        Self { pool: pool.clone(), overlaps: vec![0; pool.size() as usize] }
    }

    fn first_free(&self) -> Option<FreeSubnet> {
        let index = self.overlaps.iter().position(|count| *count == 0)? as u32;
        Some(FreeSubnet { index, cidr: self.pool.subnet(index)? })
    }

    fn taken(&self) -> usize {
        self.overlaps.iter().filter(|count| **count > 0).count()
    }
}
