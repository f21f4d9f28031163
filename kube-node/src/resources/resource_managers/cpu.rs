//! Picks CPUs by their position in the topology. Does no I/O.

use std::cmp::Reverse;

use crate::{
    ResourcePolicies,
    host::{
        cpu_set::CpuSet,
        topology::{Cpu, Topology},
    },
};

/// A level of the topology, as the function that gives a CPU's place in it.
type Level = fn(&Cpu) -> u32;

const NODE: Level = |cpu| cpu.node;
const SOCKET: Level = |cpu| cpu.socket;
const CACHE: Level = |cpu| cpu.cache;
const CORE: Level = |cpu| cpu.core;

/// Picks `count` of the `free` CPUs, or all of them if they are too few.
pub(super) fn pick(topology: &Topology, policies: &ResourcePolicies, free: &CpuSet, count: usize) -> CpuSet {
    let unit = if policies.full_cores_only { topology.threads_per_core() } else { 1 };
    let spread = policies.distribute_across_numa.then(|| distribute(topology, free, count, unit)).flatten();
    spread.unwrap_or_else(|| {
        let mut packer = Packer::new(topology, free, count);
        packer.take_whole_nodes_and_sockets();
        if policies.align_by_uncore_cache {
            packer.keep_to_few_caches();
        }
        packer.finish()
    })
}

/// Returns those of `cpus` whose siblings are all among them.
pub(super) fn whole_cores(topology: &Topology, cpus: &CpuSet) -> CpuSet {
    let cores = topology.groups(&topology.all_cpus(), CORE).into_values();
    cores.filter(|core| core.is_subset(cpus)).flatten().collect()
}

/// Splits `count` evenly, in multiples of `unit`, over as few NUMA nodes as allow that. The emptiest nodes go
/// first, which keeps them balanced.
fn distribute(topology: &Topology, free: &CpuSet, count: usize, unit: usize) -> Option<CpuSet> {
    let mut nodes: Vec<CpuSet> = topology.groups(free, NODE).into_values().collect();
    nodes.sort_by_key(|cpus| Reverse(cpus.len()));
    let units = count.is_multiple_of(unit).then_some(count / unit)?;
    let shares = |width: usize| {
        let share = move |index: usize| (units / width + usize::from(index < units % width)) * unit;
        nodes.iter().zip((0..width).map(share))
    };
    let width = (1..=nodes.len()).find(|width| shares(*width).all(|(cpus, share)| share <= cpus.len()))?;
    Some(shares(width).flat_map(|(cpus, share)| Packer::new(topology, cpus, share).finish()).collect())
}

/// Takes the largest whole parts of the machine first, and the rest where least is free, so that large parts
/// stay free for later requests.
struct Packer<'a> {
    topology: &'a Topology,
    /// The levels of sockets and NUMA nodes, the one with the larger parts first.
    outer_levels: [Level; 2],
    free: CpuSet,
    taken: CpuSet,
    missing: usize,
}

impl<'a> Packer<'a> {
    fn new(topology: &'a Topology, free: &CpuSet, missing: usize) -> Self {
        let mut outer_levels = [NODE, SOCKET];
        outer_levels.sort_by_key(|level| topology.groups(&topology.all_cpus(), *level).len());
        Self { topology, outer_levels, free: free.clone(), taken: CpuSet::new(), missing }
    }

    fn take_whole_nodes_and_sockets(&mut self) {
        for level in self.outer_levels {
            self.take_whole(level);
        }
    }

    /// Takes whole caches, and confines the rest to one cache if any has room for it.
    fn keep_to_few_caches(&mut self) {
        self.take_whole(CACHE);
        let mut caches = self.free_parts(CACHE);
        caches.retain(|cpus| cpus.len() >= self.missing);
        if let Some(cache) = caches.into_iter().next() {
            self.free = cache;
        }
    }

    fn finish(mut self) -> CpuSet {
        self.take_whole(CORE);
        let threads = self.free_parts(CORE).into_iter().flatten();
        self.taken.extend(threads.take(self.missing));
        self.taken
    }

    fn take_whole(&mut self, level: Level) {
        let whole = self.topology.groups(&self.topology.all_cpus(), level);
        for part in self.free_parts(level) {
            if part.len() <= self.missing && whole.values().any(|cpus| *cpus == part) {
                self.missing -= part.len();
                self.free = &self.free - &part;
                self.taken.extend(part);
            }
        }
    }

    /// Returns the free CPUs of each part of a level. The fullest sockets, nodes and parts come first.
    fn free_parts(&self, level: Level) -> Vec<CpuSet> {
        let [outer, inner] = self.outer_levels;
        let levels = [outer, inner, level].map(|level| (level, self.topology.groups(&self.free, level)));
        let mut parts: Vec<CpuSet> = self.topology.groups(&self.free, level).into_values().collect();
        parts.sort_by_cached_key(|part| {
            let cpu = self.topology.cpus.get(part.first()?)?;
            Some(
                levels.each_ref().map(|(level, parts)| (parts.get(&level(cpu)).map(CpuSet::len), level(cpu))),
            )
        });
        parts
    }
}
