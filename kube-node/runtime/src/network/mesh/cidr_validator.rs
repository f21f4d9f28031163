//! Validates the pod CIDRs that other nodes claim.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::MeshConfig;
use super::machine::{MeshPeer, MeshPeers};

/// Validates pod CIDR claims. Nodes write their own Node objects, so none may be allowed to hijack or
/// blackhole another node's traffic.
pub(super) struct PodCidrValidator<'a> {
    cluster_cidrs: &'a [IpNet],
    local_cidrs: &'a [IpNet],
    node_ips: BTreeSet<IpAddr>,
    /// The first and last address of each accepted CIDR. The ranges never overlap.
    accepted: BTreeMap<IpAddr, IpAddr>,
}

impl<'a> PodCidrValidator<'a> {
    pub(super) fn new(config: &'a MeshConfig, own: &'a MeshPeer, machines: &MeshPeers) -> Self {
        let cluster = config.cluster_cidrs.as_slice();
        let own = own.ranges.as_slice();
        let machines = machines.values().map(|machine| machine.address);
        let machines = machines.filter(|address| !is_in_cluster_cidr(cluster, *address)).collect();
        Self { cluster_cidrs: cluster, local_cidrs: own, node_ips: machines, accepted: BTreeMap::new() }
    }

    /// Returns a node's valid pod CIDRs, and appends a message to `refused` for each invalid one. Nodes
    /// validated earlier win conflicts.
    pub(super) fn accept_cidrs(
        &mut self,
        name: &str,
        peer: &MeshPeer,
        refused: &mut Vec<String>,
    ) -> Vec<IpNet> {
        let mut ranges = Vec::new();
        for range in peer.ranges.iter().copied() {
            match self.rejection_reason(peer.address, range) {
                Some(reason) => refused.push(format!("pod CIDR {range} of node {name}: {reason}")),
                None => {
                    self.accepted.insert(range.network(), range.broadcast());
                    ranges.push(range);
                }
            }
        }
        ranges
    }

    fn rejection_reason(&self, node_ip: IpAddr, range: IpNet) -> Option<&'static str> {
        if !self.cluster_cidrs.is_empty()
            && !self.cluster_cidrs.iter().any(|cluster| cluster.contains(&range))
        {
            Some("it is outside the cluster CIDR")
        } else if is_in_cluster_cidr(self.cluster_cidrs, node_ip) {
            Some("the node's IP is inside the cluster CIDR")
        } else if self.local_cidrs.iter().any(|own| own.contains(&range) || range.contains(own)) {
            Some("it overlaps this node's pod CIDR")
        } else if self.node_ips.range(range.network()..=range.broadcast()).next().is_some() {
            Some("it contains a node's IP")
        } else if self.overlaps_accepted(range) {
            Some("it overlaps another node's pod CIDR")
        } else {
            None
        }
    }

    fn overlaps_accepted(&self, range: IpNet) -> bool {
        let nearest = self.accepted.range(..=range.broadcast()).next_back();
        nearest.is_some_and(|(_, last)| *last >= range.network())
    }
}

pub(super) fn is_in_cluster_cidr(cluster: &[IpNet], address: IpAddr) -> bool {
    cluster.iter().any(|range| range.contains(&address))
}
