//! Tests of reading the machine, of the checkpoint, and of the resize rules.

use std::{fs, sync::Arc};

use super::*;

#[test]
fn topology_is_read_from_sysfs() {
    let root = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = root.path().join("sys/devices/system").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    };
    for (path, text) in
        [("cpu/online", "0-3"), ("node/online", "0-2"), ("node/has_cpu", "0,2"), ("node/has_memory", "2")]
    {
        write(path, text);
    }
    for (id, siblings) in ["0,2", "1,3", "0,2", "1,3"].into_iter().enumerate() {
        for file in ["topology/thread_siblings_list", "topology/core_siblings_list"] {
            write(&format!("cpu/cpu{id}/{file}"), siblings);
        }
    }
    write("node/node2/cpulist", "1,3");
    write("node/node2/distance", "21 30 10");
    write("node/node2/meminfo", "Node 2 MemTotal:  10240 kB\nNode 2 MemFree:  1 kB");
    write("node/node2/hugepages/hugepages-2048kB/nr_hugepages", "2");
    let topology = Topology::read(root.path());
    assert_eq!(
        (topology.cpus[&3], topology.cpus[&2].node),
        (Cpu { node: 2, socket: 1, cache: 1, core: 1 }, 0)
    );
    assert_eq!((topology.all_nodes(), topology.nodes[&2].distances[&0]), (NodeSet::from_iter([0, 2]), 21));
    assert_eq!(json!(topology.nodes[&2].memory), json!({"memory": 6 << 20, "hugepages-2Mi": 4 << 20}));
}

#[test]
fn policies_that_do_not_suit_the_machine_are_refused() {
    let error = |topology: Topology, change: fn(&mut Config)| {
        let mut config = static_config(topology);
        pin_memory(&mut config);
        change(&mut config);
        layout(&config).unwrap_err().to_string()
    };
    for (error, expected) in [
        (error(two_sockets(), |it| it.resource_policies.reserved_cpus = [16].into()), "online CPUs 0-15"),
        (error(two_sockets(), |it| it.reserved.cpu_millis = 16_001), "cannot reserve 17"),
        (error(two_sockets(), |it| it.reserved.memory_bytes = 5), "must equal the 5 "),
        (error(two_sockets(), |it| it.resource_policies.reserved_memory = [(2, 1)].into()), "no NUMA node 2"),
        (
            error(machine(1, 9, 9, 9, 1), |it| {
                it.resource_policies.topology_manager = TopologyManagerPolicy::Restricted
            }),
            "max-allowable-numa-nodes=9",
        ),
        (error(machine(1, 17, 17, 17, 1), |_| {}), "support 16"),
    ] {
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn assignments_survive_a_restart_while_they_are_valid() {
    let dir = tempfile::tempdir().unwrap();
    let mut config =
        Config { root_dir: dir.path().into(), files: PodFilesMode::Write, ..static_config(two_sockets()) };
    let manager = Arc::new(ResourceManager::open(&config).unwrap());
    for uid in ["a", "b"] {
        let plan = manager.plan(uid, &pod("app 2"), DeviceInventory::default()).unwrap();
        manager.record(uid, plan.assignments).await.unwrap();
    }
    let cpusets = |manager: &ResourceManager| ["a", "b"].map(|uid| manager.cpuset(uid, "c0").cpuset_cpus);
    let restarted = ResourceManager::open(&config).unwrap();
    restarted.release_terminated(&Default::default());
    assert_eq!(cpusets(&restarted), ["1,9", "2,10"], "their pods may not be listed yet");
    restarted.retain(|uid| uid == "a");
    assert_eq!(cpusets(&restarted), ["1,9", "0,2-8,10-15"]);
    config.resource_policies.reserved_cpus = [1].into();
    assert_eq!(cpusets(&ResourceManager::open(&config).unwrap()), ["0-1,3-9,11-15", "2,10"]);
}

#[test]
fn resize_of_pinned_or_swapping_resources_is_infeasible() {
    let mut policies = static_config(two_sockets()).resource_policies;
    let refusal = |policies: &ResourcePolicies, from: &Pod, to: &Pod| {
        infeasible_resize(policies, to, from).map(|it| it.message)
    };
    let before = pod("app 1 1Gi");
    let more_memory = pod("app 1 2Gi");
    assert!(refusal(&policies, &before, &pod("app 2 1Gi")).unwrap().contains("CPU Manager"));
    assert_eq!(refusal(&policies, &before, &more_memory), None);
    policies.memory_manager = MemoryManagerPolicy::Static;
    assert!(refusal(&policies, &before, &more_memory).unwrap().contains("Memory Manager"));
    let [small, large] = ["1Gi", "2Gi"].map(|memory| {
        let container = json!({"name": "c", "resources": {"requests": {"memory": memory}}});
        from_value::<Pod>(json!({"metadata": {}, "spec": {"containers": [container]}})).unwrap()
    });
    assert_eq!(refusal(&policies, &small, &large), None);
    policies.swap = SwapBehavior::LimitedSwap;
    assert!(refusal(&policies, &small, &large).unwrap().contains("swap"));
}
