//! A machine's CPUs and NUMA nodes, as sysfs describes them.

use std::{collections::BTreeMap, path::Path};

use super::{
    cpu_set::{CpuSet, parse_list},
    node_set::NodeSet,
};
use crate::host::memory::{meminfo_bytes, read_huge_pages};

/// The resource name of regular memory.
pub(crate) const MEMORY: &str = "memory";

/// Bytes by resource name: `memory` and `hugepages-SIZE`.
pub(crate) type MemoryAmounts = BTreeMap<String, i64>;

/// The position of a logical CPU. A core and a cache are identified by their lowest CPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cpu {
    pub(crate) node: u32,
    pub(crate) socket: u32,
    /// The uncore (level 3) cache.
    pub(crate) cache: u32,
    pub(crate) core: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NumaNode {
    /// The huge pages of each size, and the memory that remains beside them.
    pub(crate) memory: MemoryAmounts,
    /// The relative cost of reaching each node's memory.
    pub(crate) distances: BTreeMap<u32, u32>,
}

/// The online CPUs and NUMA nodes, by ID.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) cpus: BTreeMap<u32, Cpu>,
    pub(crate) nodes: BTreeMap<u32, NumaNode>,
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn read_list(path: &Path) -> CpuSet {
    parse_list(&read(path)).unwrap_or_default()
}

impl Topology {
    /// Reads the topology from `sys` and `proc` under `root`. Does blocking I/O.
    pub(crate) fn read(root: &Path) -> Self {
        let nodes = read_nodes(root);
        let system = root.join("sys/devices/system");
        let cpus_of = |node: &u32| (*node, read_list(&system.join(format!("node/node{node}/cpulist"))));
        let node_cpus: Vec<(u32, CpuSet)> = nodes.keys().map(cpus_of).collect();
        let cpus = read_list(&system.join("cpu/online")).into_iter().map(|id| {
            let dir = system.join(format!("cpu/cpu{id}"));
            let lowest = |file| read_list(&dir.join(file)).first().copied();
            let socket = lowest("topology/core_siblings_list").unwrap_or(0);
            let cpu = Cpu {
                node: node_cpus.iter().find(|(_, cpus)| cpus.contains(&id)).map_or(0, |(node, _)| *node),
                socket,
                cache: lowest("cache/index3/shared_cpu_list").unwrap_or(socket),
                core: lowest("topology/thread_siblings_list").unwrap_or(id),
            };
            (id, cpu)
        });
        Self { cpus: cpus.collect(), nodes }
    }

    pub(crate) fn all_cpus(&self) -> CpuSet {
        self.cpus.keys().copied().collect()
    }

    pub(crate) fn all_nodes(&self) -> NodeSet {
        self.nodes.keys().copied().collect()
    }

    /// Returns the NUMA node of a CPU, as a set.
    pub(crate) fn node_of(&self, cpu: u32) -> NodeSet {
        self.cpus.get(&cpu).map(|cpu| cpu.node).into_iter().collect()
    }

    /// Groups `cpus` by a part of their position, such as their core.
    pub(crate) fn groups(&self, cpus: &CpuSet, level: fn(&Cpu) -> u32) -> BTreeMap<u32, CpuSet> {
        let mut groups = BTreeMap::<u32, CpuSet>::new();
        for (id, cpu) in self.cpus.iter().filter(|(id, _)| cpus.contains(id)) {
            groups.entry(level(cpu)).or_default().insert(*id);
        }
        groups
    }

    pub(crate) fn threads_per_core(&self) -> usize {
        self.groups(&self.all_cpus(), |cpu| cpu.core).values().map(CpuSet::len).max().unwrap_or(1)
    }

    /// Sums the distances between all pairs of `nodes`.
    pub(crate) fn distance(&self, nodes: NodeSet) -> u32 {
        let from = nodes.ids().filter_map(|id| self.nodes.get(&id));
        from.flat_map(|node| nodes.ids().filter_map(move |to| node.distances.get(&to))).sum()
    }
}

/// Reads the NUMA nodes that have CPUs or memory. A kernel without NUMA has all memory in node 0.
pub(crate) fn read_nodes(root: &Path) -> BTreeMap<u32, NumaNode> {
    let dir = root.join("sys/devices/system/node");
    let online = read_list(&dir.join("online"));
    if online.is_empty() {
        let memory = read_memory(&root.join("proc/meminfo"), &root.join("sys/kernel/mm/hugepages"));
        return [(0, NumaNode { memory, distances: BTreeMap::new() })].into();
    }
    let used = &read_list(&dir.join("has_cpu")) | &read_list(&dir.join("has_memory"));
    let nodes = used.into_iter().map(|id| {
        let dir = dir.join(format!("node{id}"));
        let distances = read(&dir.join("distance"));
        let distances = distances.split_whitespace().map_while(|distance| distance.parse().ok());
        let memory = read_memory(&dir.join("meminfo"), &dir.join("hugepages"));
        (id, NumaNode { memory, distances: online.iter().copied().zip(distances).collect() })
    });
    nodes.collect()
}

fn read_memory(meminfo: &Path, huge_pages: &Path) -> MemoryAmounts {
    let mut amounts = read_huge_pages(huge_pages);
    let regular = meminfo_bytes(&read(meminfo), "MemTotal:") - amounts.values().sum::<i64>();
    amounts.insert(MEMORY.to_owned(), regular.max(0));
    amounts
}
