//! Tests of the memory manager and the topology manager.

use super::*;
use crate::TopologyManagerPolicy::{BestEffort, Restricted, SingleNumaNode};

const REJECTED: &str = "TopologyAffinityError";

fn aligned(topology: Topology, policy: TopologyManagerPolicy) -> Config {
    let mut config = static_config(topology);
    config.resource_policies.topology_manager = policy;
    config
}

#[test]
fn memory_manager_uses_fewest_numa_nodes_and_keeps_their_sets_apart() {
    let mut config = static_config(two_sockets());
    pin_memory(&mut config);
    let full = "UnexpectedAdmissionError";
    check(&config, &[("app 1m 4Gi", "@1"), ("app 1m 2Gi", "@0"), ("app 1m 2Gi", full), ("app 1m 1Gi", "@0")]);
    check(&config, &[("app 1m 5Gi", "@0-1"), ("app 1m 2Gi", "@0-1"), ("app 1m 1Mi", full)]);
    check(&config, &[("app 1m 1Mi", "@0"), ("app 1m 5Gi", full)]);
    check(&config, &[("app 1m 1Mi 6Mi", "@0"), ("app 1m 1Mi 4Mi", "@1"), ("app 1m 1Mi 6Mi", full)]);
    check(&config, &[("init 1m 3Gi, app 1m 1Gi, app 1m 2Gi", "@0 @0 @0"), ("app 1m 1Mi", "@1")]);
    check(&config, &[("sidecar 1m 3Gi, app 1m 1Gi", "@0 @1")]);
}

#[test]
fn topology_policies_differ_in_what_they_reject() {
    for (policy, wide, scattered) in [
        (BestEffort, "1,4-7,9,12-15", "3,7,11,15"),
        (Restricted, "1,4-7,9,12-15", REJECTED),
        (SingleNumaNode, REJECTED, REJECTED),
    ] {
        let config = aligned(two_sockets(), policy);
        check(&config, &[("app 10", wide)]);
        check(
            &config,
            &[("app 5", "1-2,8-10"), ("app 6", "4-6,12-14"), ("app 4", scattered), ("app 500m", "")],
        );
    }
}

#[test]
fn topology_manager_puts_cpus_where_the_memory_is() {
    let mut config = aligned(two_sockets(), Restricted);
    pin_memory(&mut config);
    check(&config, &[("app 2 4Gi", "4,12@1"), ("app 2 1Gi", "1,9@0"), ("app 6 1Gi", REJECTED)]);
    // The CPUs fit on one node and the memory needs two, so no set is preferred by both.
    check(&config, &[("app 2 5Gi", REJECTED)]);
    config.resource_policies.topology_manager = BestEffort;
    check(&config, &[("app 2 5Gi", "1,9@0-1")]);
}

#[test]
fn pod_scope_aligns_all_containers_together() {
    let mut config = aligned(two_sockets(), SingleNumaNode);
    check(&config, &[("app 4, app 4", "1-2,9-10 4-5,12-13")]);
    config.resource_policies.topology_scope = TopologyManagerScope::Pod;
    check(&config, &[("app 6, app 4", REJECTED), ("init 8, app 4, app 4", "4-7,12-15 4-5,12-13 6-7,14-15")]);
}

#[test]
fn prefer_closest_numa_nodes_follows_distances() {
    let mut config = aligned(machine(1, 4, 4, 16, 1), Restricted);
    check(&config, &[("app 8", "4-11")]);
    check(&config, &[("app 7", "1-7")]);
    config.resource_policies.prefer_closest_numa_nodes = true;
    check(&config, &[("app 7", "4-10")]);
}

#[test]
fn topology_manager_follows_device_hints() {
    let layout = layout(&aligned(two_sockets(), SingleNumaNode)).unwrap();
    let placed = |containers: &str, nodes: &[u32], counts: &[i64]| {
        let all: Vec<NodeSet> = nodes.iter().map(|id| NodeSet::from_iter([*id])).collect();
        let request =
            |(index, count): (usize, &i64)| (format!("c{index}"), [("gpu".to_owned(), *count)].into());
        let devices = DeviceInventory {
            requests: counts.iter().enumerate().map(request).collect(),
            units: [("gpu".to_owned(), Units { free: all.clone(), all, reusable: Vec::new() })].into(),
        };
        place(&layout, &mut Assignments::new(), &pod(containers), devices)
    };
    assert_eq!(placed("app 2", &[1], &[1]), "4,12");
    assert_eq!(placed("app 2, app 2", &[0, 1], &[1, 1]), "1,9 4,12");
    assert_eq!(placed("init 2, app 2", &[1], &[1, 1]), "4,12 4,12");
    assert_eq!(placed("app 500m", &[0, 1], &[2]), REJECTED);
    assert_eq!(placed("app 8", &[0], &[1]), REJECTED);
}
