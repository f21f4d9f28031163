//! A machine's topology with the policies and reservations that apply to it. Does no I/O.

use super::cpu;
use super::memory::MemoryBlock;
use crate::{
    Capacity, Config, Error, ResourcePolicies, Result,
    host::{
        cpu_set::{CpuSet, format_list},
        topology::{MEMORY, Topology},
    },
};

/// Every combination of NUMA nodes is considered for a pod, which takes too long with more.
const MAX_NUMA_NODES: usize = 16;

/// A topology together with policies that have been validated against it.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) policies: ResourcePolicies,
    pub(super) topology: Topology,
    /// The CPUs that no container gets exclusively.
    pub(super) reserved_cpus: CpuSet,
}

impl Layout {
    /// Fails with `Invalid` if the configuration does not suit the machine.
    pub(super) fn new(config: &Config, topology: Topology) -> Result<Self> {
        let policies = config.resource_policies.clone();
        let reserved_cpus = reserved_cpus(config, &topology)?;
        check_node_count(&policies, &topology)?;
        if policies.pins_memory() {
            check_reserved_memory(config, &topology)?;
        }
        Ok(Self { policies, topology, reserved_cpus })
    }

    /// Returns the CPUs that containers can get exclusively.
    pub(super) fn allocatable_cpus(&self) -> CpuSet {
        if !self.policies.pins_cpus() {
            return CpuSet::new();
        }
        &self.topology.all_cpus() - &self.reserved_cpus
    }

    /// Returns the CPUs of the containers that have none of their own. An empty cpuset would mean all CPUs, so
    /// even a strict reservation yields once every other CPU is exclusive.
    pub(super) fn shared_pool(&self, exclusive: &CpuSet) -> CpuSet {
        let unassigned = &self.allocatable_cpus() - exclusive;
        if self.policies.strict_cpu_reservation && !unassigned.is_empty() {
            return unassigned;
        }
        &unassigned | &self.reserved_cpus
    }

    /// Returns the memory and huge pages of each NUMA node that containers can get.
    pub(super) fn allocatable_memory(&self) -> Vec<MemoryBlock> {
        if !self.policies.pins_memory() {
            return Vec::new();
        }

        let mut blocks = Vec::new();
        for (id, node) in &self.topology.nodes {
            let mut amounts = node.memory.clone();
            if let Some(reserved) = self.policies.reserved_memory.get(id)
                && let Some(bytes) = amounts.get_mut(MEMORY)
            {
                *bytes = bytes.saturating_sub(*reserved).max(0);
            }
            blocks.push(MemoryBlock { nodes: [*id].into_iter().collect(), amounts });
        }
        blocks
    }
}

/// Returns the CPUs in `reservedSystemCPUs`. Without any, the static policy picks enough for the reserved millicores.
fn reserved_cpus(config: &Config, topology: &Topology) -> Result<CpuSet> {
    let policies = &config.resource_policies;
    let all = topology.all_cpus();
    let online = format_list(&all);
    if !policies.reserved_cpus.is_subset(&all) {
        let listed = format_list(&policies.reserved_cpus);
        return Err(Error::Invalid(format!(
            "reservedSystemCPUs: {listed} is not a subset of the online CPUs {online}"
        )));
    }
    if !policies.reserved_cpus.is_empty() || !policies.pins_cpus() {
        return Ok(policies.reserved_cpus.clone());
    }

    let count = config.reserved.cpu_millis.unsigned_abs().div_ceil(1000) as usize;
    let reserved = cpu::pick(topology, policies, &all, count);
    if reserved.len() != count {
        return Err(Error::Invalid(format!(
            "cpuManagerPolicy: cannot reserve {count} of the online CPUs {online}"
        )));
    }
    Ok(reserved)
}

fn check_node_count(policies: &ResourcePolicies, topology: &Topology) -> Result<()> {
    let count = topology.nodes.len();
    if (policies.aligns() || policies.pins_memory()) && count > MAX_NUMA_NODES {
        return Err(Error::Invalid(format!(
            "the machine has {count} NUMA nodes, and the memory and topology managers support {MAX_NUMA_NODES}"
        )));
    }
    if policies.aligns() && count > policies.max_numa_nodes {
        return Err(Error::Invalid(format!(
            "topologyManagerPolicy: {count} NUMA nodes need max-allowable-numa-nodes={count}"
        )));
    }
    Ok(())
}

/// Checks that the NUMA nodes together reserve as much memory as the node does, so that the scheduler and the
/// memory manager agree on what fits.
fn check_reserved_memory(config: &Config, topology: &Topology) -> Result<()> {
    let by_node = &config.resource_policies.reserved_memory;
    for (id, bytes) in by_node {
        let Some(node) = topology.nodes.get(id) else {
            return Err(Error::Invalid(format!("reservedMemory: there is no NUMA node {id}")));
        };
        let node_bytes = node.memory.get(MEMORY).copied().unwrap_or(0);
        if !(0..=node_bytes).contains(bytes) {
            return Err(Error::Invalid(format!(
                "reservedMemory: NUMA node {id} does not have {bytes} bytes"
            )));
        }
    }

    let memory_bytes = topology.nodes.values().flat_map(|node| node.memory.values()).sum();
    let threshold = config.eviction_hard.reserved_capacity(Capacity { memory_bytes, ..Capacity::default() });
    let expected = config.reserved.memory_bytes.saturating_add(threshold.memory_bytes);
    let total: i64 = by_node.values().sum();
    if total != expected {
        return Err(Error::Invalid(format!(
            "reservedMemory: its total of {total} bytes must equal the {expected} of systemReserved, \
             kubeReserved and evictionHard"
        )));
    }
    Ok(())
}
