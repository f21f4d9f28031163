//! Tests a store cluster under asymmetric network faults.

use super::cluster::{CLUSTER_SIZE, StoreCluster};
use super::workload::ReadWriteWatchWorkload;
use super::{WRITES_PER_FAULT, assert_consistent, run_in_namespaces};

/// The direction of traffic, from a member's point of view.
#[derive(Debug, Clone, Copy)]
enum TrafficDirection {
    In,
    Out,
}

impl StoreCluster {
    /// Applies an nftables verdict to one direction of the traffic between a member and its peers. Client
    /// traffic is unaffected.
    fn add_packet_filter(&self, member: usize, direction: TrafficDirection, verdict: &str) {
        let (hook, address_field) = match direction {
            TrafficDirection::In => ("input", "saddr"),
            TrafficDirection::Out => ("output", "daddr"),
        };
        self.run_in_netns(member, "nft add table ip faults");
        let chain = format!("nft add chain ip faults {hook} {{ type filter hook {hook} priority 0 ; }}");
        self.run_in_netns(member, &chain);
        for other in (0..CLUSTER_SIZE).filter(|other| *other != member) {
            let address = self.address(other);
            self.run_in_netns(
                member,
                &format!("nft add rule ip faults {hook} ip {address_field} {address} {verdict}"),
            );
        }
    }

    fn remove_packet_filter(&self, member: usize) {
        self.run_in_netns(member, "nft delete table ip faults");
    }
}

/// A member that can send but not receive, or the reverse, neither blocks the other members nor causes stale reads.
#[test]
fn cluster_tolerates_asymmetric_partitions() {
    run_in_namespaces("network::cluster_tolerates_asymmetric_partitions", async {
        let cluster = StoreCluster::start().await;
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        for direction in [TrafficDirection::In, TrafficDirection::Out] {
            for is_leader in [true, false] {
                let member = cluster.find_member(is_leader).await;
                cluster.add_packet_filter(member, direction, "drop");
                load.wait_for_writes(WRITES_PER_FAULT).await;
                cluster.remove_packet_filter(member);
                cluster.wait_in_sync().await;
            }
        }
        assert_consistent(&cluster, load).await;
    });
}

/// The target kernel lacks `netem`, so nftables drops packets at random and a `tbf` rate limit delays them.
#[test]
fn cluster_tolerates_packet_loss_and_slow_links() {
    run_in_namespaces("network::cluster_tolerates_packet_loss_and_slow_links", async {
        let cluster = StoreCluster::start().await;
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        for (direction, is_leader) in [(TrafficDirection::In, true), (TrafficDirection::Out, false)] {
            let member = cluster.find_member(is_leader).await;
            cluster.add_packet_filter(member, direction, "numgen random mod 100 < 20 drop");
            cluster.run_in_netns(member, "tc qdisc add dev eth0 root tbf rate 1mbit burst 16k latency 300ms");
            load.wait_for_writes(WRITES_PER_FAULT).await;
            cluster.run_in_netns(member, "tc qdisc del dev eth0 root");
            cluster.remove_packet_filter(member);
            cluster.wait_in_sync().await;
        }
        assert_consistent(&cluster, load).await;
    });
}
