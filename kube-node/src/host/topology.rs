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

/// Reads a file of sysfs or procfs. An unreadable one counts as empty, because which files exist depends on the kernel
/// and the hardware.
fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn read_list(path: &Path) -> CpuSet {
    parse_list(&read(path)).unwrap_or_default()
}

fn read_lowest_id(path: &Path) -> Option<u32> {
    read_list(path).first().copied()
}

impl Topology {
    /// Reads the topology from `sys` and `proc` under `root`. Does blocking I/O.
    pub(crate) fn read(root: &Path) -> Self {
        let nodes = read_nodes(root);
        let system = root.join("sys/devices/system");

        let mut node_by_cpu = BTreeMap::new();
        for &node in nodes.keys() {
            for id in read_list(&system.join(format!("node/node{node}/cpulist"))) {
                node_by_cpu.entry(id).or_insert(node);
            }
        }

        let mut cpus = BTreeMap::new();
        for id in read_list(&system.join("cpu/online")) {
            let dir = system.join(format!("cpu/cpu{id}"));

            // Where sysfs lacks a level, assume one NUMA node, one socket, one cache per socket and one thread per core.
            let node = node_by_cpu.get(&id).copied().unwrap_or(0);
            let socket = read_lowest_id(&dir.join("topology/core_siblings_list")).unwrap_or(0);
            let cache = read_lowest_id(&dir.join("cache/index3/shared_cpu_list")).unwrap_or(socket);
            let core = read_lowest_id(&dir.join("topology/thread_siblings_list")).unwrap_or(id);
            cpus.insert(id, Cpu { node, socket, cache, core });
        }
        Self { cpus, nodes }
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

    let with_cpus = read_list(&dir.join("has_cpu"));
    let with_memory = read_list(&dir.join("has_memory"));
    with_cpus
        .union(&with_memory)
        .map(|&id| (id, read_node(&dir.join(format!("node{id}")), &online)))
        .collect()
}

fn read_node(dir: &Path, online: &CpuSet) -> NumaNode {
    // The file has one distance for each online node, in the order of their IDs.
    let text = read(&dir.join("distance"));
    let distances = text.split_whitespace().map_while(|distance| distance.parse().ok());
    NumaNode {
        memory: read_memory(&dir.join("meminfo"), &dir.join("hugepages")),
        distances: online.iter().copied().zip(distances).collect(),
    }
}

fn read_memory(meminfo: &Path, huge_pages: &Path) -> MemoryAmounts {
    let mut amounts = read_huge_pages(huge_pages);
    let regular = meminfo_bytes(&read(meminfo), "MemTotal:") - amounts.values().sum::<i64>();
    amounts.insert(MEMORY.to_owned(), regular.max(0));
    amounts
}
