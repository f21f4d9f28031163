//! Validation of other nodes' pod CIDRs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::MeshConfig;
use super::machine::{Peer, Peers};

/// What nodes are believed, who write their own objects: none may draw to itself what is sent to others, or keep it from them.
pub(super) struct Beliefs<'a> {
    cluster: &'a [IpNet],
    own: &'a [IpNet],
    machines: BTreeSet<IpAddr>,
    /// The first and the last address of each range that has been believed. None overlaps another.
    taken: BTreeMap<IpAddr, IpAddr>,
}

impl<'a> Beliefs<'a> {
    pub(super) fn new(config: &'a MeshConfig, own: &'a Peer, machines: &Peers) -> Self {
        let (cluster, own) = (config.cluster_cidrs.as_slice(), own.ranges.as_slice());
        let machines = machines.values().map(|machine| machine.address);
        let machines = machines.filter(|address| !is_pods(cluster, *address)).collect();
        Self { cluster, own, machines, taken: BTreeMap::new() }
    }

    /// The machine's ranges, without those that are `refused`. Whoever is asked about first is believed first.
    pub(super) fn believed(&mut self, name: &str, machine: &Peer, refused: &mut Vec<String>) -> Vec<IpNet> {
        let mut ranges = Vec::new();
        for range in machine.ranges.iter().copied() {
            match self.doubt(machine.address, range) {
                Some(reason) => refused.push(format!("pod CIDR {range} of node {name}: {reason}")),
                None => {
                    self.taken.insert(range.network(), range.broadcast());
                    ranges.push(range);
                }
            }
        }
        ranges
    }

    fn doubt(&self, machine: IpAddr, range: IpNet) -> Option<&'static str> {
        let inside = |net: &IpNet| net.contains(&range);
        let overlaps = |own: &IpNet| own.contains(&range) || range.contains(own);
        if !self.cluster.is_empty() && !self.cluster.iter().any(inside) {
            Some("it is outside the cluster CIDR")
        } else if is_pods(self.cluster, machine) {
            Some("the node's IP is inside the cluster CIDR")
        } else if self.own.iter().any(overlaps) {
            Some("it overlaps this node's pod CIDR")
        } else if self.machines.range(range.network()..=range.broadcast()).next().is_some() {
            Some("it contains a node's IP")
        } else if self.is_taken(range) {
            Some("it overlaps another node's pod CIDR")
        } else {
            None
        }
    }

    fn is_taken(&self, range: IpNet) -> bool {
        let nearest = self.taken.range(..=range.broadcast()).next_back();
        nearest.is_some_and(|(_, last)| *last >= range.network())
    }
}

fn is_pods(cluster: &[IpNet], address: IpAddr) -> bool {
    cluster.iter().any(|range| range.contains(&address))
}
