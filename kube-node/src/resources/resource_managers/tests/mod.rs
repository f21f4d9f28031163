//! Tests of allocation on made-up topologies.

mod alignment;
mod cpus;
mod state;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, from_value, json};

use super::layout::Layout;
use super::plan::{Assignments, plan};
use super::*;
use crate::{
    Config, PodFilesMode,
    config::resource_policies::{
        CpuManagerPolicy, MemoryManagerPolicy, ResourcePolicies, SwapBehavior, TopologyManagerPolicy,
        TopologyManagerScope,
    },
    host::{
        cpu_set::{format_list, parse_list},
        node_set::NodeSet,
        topology::{Cpu, MEMORY, NumaNode, Topology},
    },
};

/// Builds a machine that is numbered as Linux does on x86: the first threads of all cores, then the second
/// ones. Each NUMA node has 4 GiB and 8 MiB of huge pages, and is closest to the one at the opposite end.
fn machine(sockets: u32, nodes: u32, caches: u32, cores: u32, threads: u32) -> Topology {
    let cpu = |id: u32| {
        let part = |parts: u32| id % cores / (cores / parts);
        (id, Cpu { node: part(nodes), socket: part(sockets), cache: part(caches), core: id % cores })
    };
    let node = |id: u32| {
        let distance = |to: u32| {
            (
                to,
                if to == id {
                    10
                } else if to + id + 1 == nodes {
                    12
                } else {
                    20
                },
            )
        };
        let memory = [(MEMORY.to_owned(), 4 << 30), ("hugepages-2Mi".to_owned(), 8 << 20)].into();
        (id, NumaNode { memory, distances: (0..nodes).map(distance).collect() })
    };
    Topology { cpus: (0..cores * threads).map(cpu).collect(), nodes: (0..nodes).map(node).collect() }
}

/// Two sockets, each a NUMA node: CPUs 0-3 with their siblings 8-11, and 4-7 with 12-15.
pub(crate) fn two_sockets() -> Topology {
    machine(2, 2, 2, 8, 2)
}

/// Returns a configuration with the static CPU policy and one reserved CPU.
pub(crate) fn static_config(topology: Topology) -> Config {
    let mut config =
        Config { files: PodFilesMode::Skip, eviction_hard: "".parse().unwrap(), ..Config::default() };
    config.reserved.cpu_millis = 500;
    config.resource_policies.cpu_manager = CpuManagerPolicy::Static;
    config.resource_policies.topology = Some(topology);
    config
}

/// Turns on the static memory policy, with 1 GiB reserved on NUMA node 0.
pub(crate) fn pin_memory(config: &mut Config) {
    config.reserved.memory_bytes = 1 << 30;
    config.resource_policies.memory_manager = MemoryManagerPolicy::Static;
    config.resource_policies.reserved_memory = [(0, 1 << 30)].into();
}

/// Builds a pod from containers such as `init 2 1Gi, sidecar 1, app 500m`: a kind, and the limits of CPU,
/// memory and huge pages. The containers are named `c0`, `c1` and so on.
fn pod(containers: &str) -> Pod {
    let mut init = Vec::<Value>::new();
    let mut apps = Vec::new();
    for (index, text) in containers.split(", ").enumerate() {
        let words: Vec<&str> = text.split(' ').collect();
        let limits = json!({"cpu": words[1], "memory": words.get(2).unwrap_or(&"1Mi"), "hugepages-2Mi": words.get(3).unwrap_or(&"0")});
        let policy = (words[0] == "sidecar").then_some("Always");
        let container =
            json!({"name": format!("c{index}"), "restartPolicy": policy, "resources": {"limits": limits}});
        if words[0] == "app" { apps.push(container) } else { init.push(container) }
    }
    from_value(json!({"metadata": {}, "spec": {"initContainers": init, "containers": apps}})).unwrap()
}

fn layout(config: &Config) -> crate::Result<Layout> {
    Layout::new(config, config.resource_policies.topology.clone().unwrap())
}

/// Describes a pod's placement as `CPUS@NODES` for each pinned container, or gives the rejection's reason.
fn place(layout: &Layout, pods: &mut Assignments, pod: &Pod, devices: DeviceInventory) -> String {
    let assignments = match plan(layout, pods, pod, devices) {
        Ok(plan) => plan.assignments,
        Err(rejection) => return rejection.reason().to_owned(),
    };
    let described = assignments.iter().map(|one| {
        let text = format!("{}@{}", format_list(&one.cpus), format_list(&one.memory.nodes.ids().collect()));
        text.trim_end_matches('@').to_owned()
    });
    let described = described.collect::<Vec<_>>().join(" ");
    pods.insert(pods.len().to_string().into(), assignments);
    described
}

/// Places pods one after the other, and compares each result.
#[track_caller]
fn check(config: &Config, cases: &[(&str, &str)]) {
    let layout = layout(config).unwrap();
    let mut pods = Assignments::new();
    for (containers, expected) in cases {
        assert_eq!(
            place(&layout, &mut pods, &pod(containers), DeviceInventory::default()),
            *expected,
            "{containers}"
        );
    }
}
