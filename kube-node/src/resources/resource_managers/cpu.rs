//! Picks CPUs by their position in the topology. Does no I/O.

use std::{cmp::Reverse, collections::BTreeMap};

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
    if policies.distribute_across_numa
        && let Some(distributed) = distribute(topology, free, count, unit)
    {
        return distributed;
    }

    let mut packer = Packer::new(topology, free, count);
    packer.take_whole_nodes_and_sockets();
    if policies.align_by_uncore_cache {
        packer.keep_to_few_caches();
    }
    packer.finish()
}

/// Returns those of `cpus` whose siblings are all among them.
pub(super) fn whole_cores(topology: &Topology, cpus: &CpuSet) -> CpuSet {
    let cores = topology.groups(&topology.all_cpus(), CORE).into_values();
    cores.filter(|core| core.is_subset(cpus)).flatten().collect()
}

/// Splits `count` evenly, in multiples of `unit`, over as few NUMA nodes as allow that. The emptiest nodes go
/// first, which keeps them balanced.
fn distribute(topology: &Topology, free: &CpuSet, count: usize, unit: usize) -> Option<CpuSet> {
    if !count.is_multiple_of(unit) {
        return None;
    }
    let mut nodes: Vec<CpuSet> = topology.groups(free, NODE).into_values().collect();
    nodes.sort_by_key(|cpus| Reverse(cpus.len()));

    for node_count in 1..=nodes.len() {
        let shares = nodes.iter().zip(even_shares(count, unit, node_count));
        if shares.clone().all(|(cpus, share)| share <= cpus.len()) {
            return Some(
                shares.flat_map(|(cpus, share)| Packer::new(topology, cpus, share).finish()).collect(),
            );
        }
    }
    None
}

/// Splits `count` into `parts` multiples of `unit`. The first parts get the remainder, one unit each.
fn even_shares(count: usize, unit: usize, parts: usize) -> impl Iterator<Item = usize> + Clone {
    let units = count / unit;
    let share = units / parts * unit;
    let remainder = units % parts;
    (0..parts).map(move |index| if index < remainder { share + unit } else { share })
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
        let free_by_outer = self.topology.groups(&self.free, outer);
        let free_by_inner = self.topology.groups(&self.free, inner);
        let free_by_part = self.topology.groups(&self.free, level);

        // A part's first CPU stands for it at the outer levels.
        let mut parts: Vec<CpuSet> = free_by_part.values().cloned().collect();
        parts.sort_by_cached_key(|part| {
            let cpu = self.topology.cpus.get(part.first()?)?;
            Some([
                rank(&free_by_outer, outer(cpu)),
                rank(&free_by_inner, inner(cpu)),
                rank(&free_by_part, level(cpu)),
            ])
        });
        parts
    }
}

/// Returns the sort key of the part `id` among those of its level: the number of its free CPUs, then its ID.
fn rank(free_by_id: &BTreeMap<u32, CpuSet>, id: u32) -> (usize, u32) {
    (free_by_id.get(&id).map_or(0, CpuSet::len), id)
}
