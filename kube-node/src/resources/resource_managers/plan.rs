//! Places a pod's containers on CPUs and NUMA nodes. Does no I/O.

mod request;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

pub(crate) use self::request::DeviceInventory;
pub(crate) use self::request::needs_assignment;
use self::request::{Request, container_requests, peak_amounts, pod_request};
use super::hints::{self, Hints};
use super::layout::Layout;
use super::{MemoryBlock, Units, cpu, memory};
use crate::{
    TopologyManagerScope,
    host::{cpu_set::CpuSet, node_set::NodeSet},
    pod::uid::PodUid,
};

/// The exclusive CPUs and the memory of a container. Either may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(super) container: String,
    /// Whether the container exits before the next one starts, which can then reuse its resources.
    pub(super) is_init: bool,
    pub(crate) cpus: CpuSet,
    pub(crate) memory: MemoryBlock,
}

/// The assignments of each pod by UID, in the order in which its containers start.
pub(super) type Assignments = BTreeMap<PodUid, Vec<Assignment>>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PodPlan {
    pub(crate) assignments: Vec<Assignment>,
    /// The NUMA nodes that each container's devices are to come from.
    pub(crate) affinities: BTreeMap<String, NodeSet>,
}

/// Why a pod cannot be placed, with upstream's messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("Resources cannot be allocated with Topology locality")]
    Topology,
    #[error("SMT Alignment Error: requested {requested} cpus not multiple cpus per core = {per_core}")]
    PartialCore { requested: usize, per_core: usize },
    #[error(
        "SMT Alignment Error: not enough free physical CPUs: available physical CPUs = {free}, requested CPUs = {requested}, CPUs per core = {per_core}"
    )]
    TooFewCores { requested: usize, free: usize, per_core: usize },
    #[error(
        "Allocate failed due to not enough cpus available to satisfy request: requested={requested}, available={free}, which is unexpected"
    )]
    TooFewCpus { requested: usize, free: usize },
    #[error(
        "Allocate failed due to [memorymanager] failed to get the default NUMA affinity, no NUMA nodes with enough memory is available, which is unexpected"
    )]
    TooLittleMemory,
}

impl Rejection {
    /// Returns the reason for the pod's status.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Topology => "TopologyAffinityError",
            Self::PartialCore { .. } | Self::TooFewCores { .. } => "SMTAlignmentError",
            Self::TooFewCpus { .. } | Self::TooLittleMemory => "UnexpectedAdmissionError",
        }
    }
}

pub(super) fn exclusive_cpus(assignments: &Assignments) -> CpuSet {
    assignments.values().flatten().flat_map(|assignment| &assignment.cpus).copied().collect()
}

/// Places a pod beside the `others`.
pub(super) fn plan(
    layout: &Layout,
    others: &Assignments,
    pod: &Pod,
    devices: DeviceInventory,
) -> Result<PodPlan, Rejection> {
    let requests = container_requests(&layout.policies, pod, &devices);
    let mut planner = Planner::new(layout, others, devices.units);
    let is_pod_scope = layout.policies.topology_scope == TopologyManagerScope::Pod;
    let shared = if is_pod_scope { planner.affinity(&pod_request(&requests))? } else { None };
    for request in requests {
        let affinity = if is_pod_scope { shared } else { planner.affinity(&request)? };
        planner.assign(request, affinity)?;
    }
    Ok(planner.plan)
}

/// Returns the most that a pod uses at any time on each of its node sets.
fn peak_memory(pod: &[Assignment]) -> Vec<MemoryBlock> {
    let sets: BTreeSet<NodeSet> = pod.iter().map(|assignment| assignment.memory.nodes).collect();
    let block = |nodes: NodeSet| {
        let there = pod.iter().filter(|assignment| assignment.memory.nodes == nodes);
        MemoryBlock { nodes, amounts: peak_amounts(there.map(|one| (one.is_init, &one.memory.amounts))) }
    };
    sets.into_iter().map(block).collect()
}

/// Tracks the CPUs, memory and devices that are left for a pod's next container.
struct Planner<'a> {
    layout: &'a Layout,
    free_cpus: CpuSet,
    reusable_cpus: CpuSet,
    allocatable_memory: Vec<MemoryBlock>,
    used_memory: Vec<MemoryBlock>,
    devices: BTreeMap<String, Units>,
    plan: PodPlan,
}

impl<'a> Planner<'a> {
    fn new(layout: &'a Layout, others: &Assignments, devices: BTreeMap<String, Units>) -> Self {
        let mut free_cpus = &layout.allocatable_cpus() - &exclusive_cpus(others);
        if layout.policies.full_cores_only {
            free_cpus = cpu::whole_cores(&layout.topology, &free_cpus);
        }
        Self {
            layout,
            free_cpus,
            reusable_cpus: CpuSet::new(),
            allocatable_memory: layout.allocatable_memory(),
            used_memory: others.values().flat_map(|pod| peak_memory(pod)).collect(),
            devices,
            plan: PodPlan::default(),
        }
    }

    /// Returns the NUMA nodes for a request, or `None` if nothing is to be aligned.
    fn affinity(&self, request: &Request) -> Result<Option<NodeSet>, Rejection> {
        if !self.layout.policies.aligns() {
            return Ok(None);
        }
        let nodes = self.layout.topology.all_nodes();
        let devices = request.devices.iter().filter_map(|(resource, count)| {
            Some(self.devices.get(resource)?.hints(nodes, usize::try_from(*count).ok()?))
        });
        let cpus = (request.cpus > 0).then(|| self.cpu_units().hints(nodes, request.cpus));
        let all: Vec<Hints> = devices.chain(cpus).chain(self.memory_hints(request)).collect();
        if all.is_empty() {
            return Ok(None);
        }
        hints::choose(self.layout, &all).map(Some).ok_or(Rejection::Topology)
    }

    fn cpu_units(&self) -> Units {
        let topology = &self.layout.topology;
        let units = |cpus: &CpuSet| cpus.iter().map(|cpu| topology.node_of(*cpu)).collect();
        Units {
            all: units(&topology.all_cpus()),
            free: units(&self.free_cpus),
            reusable: units(&self.reusable_cpus),
        }
    }

    fn memory_hints(&self, request: &Request) -> Option<Hints> {
        let hints = || memory::hints(&self.allocatable_memory, &self.used_memory, &request.memory);
        (!request.memory.is_empty()).then(hints)
    }

    fn assign(&mut self, request: Request, affinity: Option<NodeSet>) -> Result<(), Rejection> {
        let cpus = self.take_cpus(&request, affinity)?;
        let memory = self.take_memory(&request, affinity)?;
        for (resource, count) in &request.devices {
            let Some(units) = self.devices.get_mut(resource) else { continue };
            let taken = units.take(usize::try_from(*count).unwrap_or(0), affinity);
            units.reusable.extend(taken.into_iter().filter(|_| request.is_init));
        }
        let Request { container, is_init, .. } = request;
        self.plan.affinities.extend(affinity.map(|nodes| (container.clone(), nodes)));
        if !cpus.is_empty() || !memory.nodes.is_empty() {
            self.plan.assignments.push(Assignment { container, is_init, cpus, memory });
        }
        Ok(())
    }

    fn take_memory(
        &mut self,
        request: &Request,
        affinity: Option<NodeSet>,
    ) -> Result<MemoryBlock, Rejection> {
        let Some(hints) = self.memory_hints(request) else { return Ok(MemoryBlock::default()) };
        let nodes = memory::choose(&hints, affinity).ok_or(Rejection::TooLittleMemory)?;
        let block = MemoryBlock { nodes, amounts: request.memory.clone() };
        // An init container leaves its memory to the next container, but its nodes stay one set.
        let amounts = if request.is_init { BTreeMap::new() } else { block.amounts.clone() };
        self.used_memory.push(MemoryBlock { nodes, amounts });
        Ok(block)
    }

    fn take_cpus(&mut self, request: &Request, affinity: Option<NodeSet>) -> Result<CpuSet, Rejection> {
        if request.cpus == 0 {
            return Ok(CpuSet::new());
        }
        let usable = &self.free_cpus | &self.reusable_cpus;
        self.check_cpu_count(request.cpus, usable.len())?;
        let is_aligned =
            |cpu: &u32| affinity.is_none_or(|nodes| self.layout.topology.node_of(*cpu).intersects(nodes));
        let aligned: CpuSet = usable.iter().copied().filter(is_aligned).collect();
        let mut cpus = self.pick_cpus(request.cpus, &[&aligned, &usable]);
        // The pod must not hold more CPUs than the scheduler counts, so those of init containers take
        // precedence over the best position.
        if !cpus.is_subset(&self.reusable_cpus) && !cpus.is_superset(&self.reusable_cpus) {
            cpus = self.pick_cpus(request.cpus, &[&(&aligned & &self.reusable_cpus), &aligned, &usable]);
        }
        self.free_cpus = &self.free_cpus - &cpus;
        self.reusable_cpus =
            if request.is_init { &self.reusable_cpus | &cpus } else { &self.reusable_cpus - &cpus };
        Ok(cpus)
    }

    fn check_cpu_count(&self, requested: usize, free: usize) -> Result<(), Rejection> {
        let per_core = self.layout.topology.threads_per_core();
        match self.layout.policies.full_cores_only {
            true if !requested.is_multiple_of(per_core) => {
                Err(Rejection::PartialCore { requested, per_core })
            }
            true if requested > free => Err(Rejection::TooFewCores { requested, free, per_core }),
            false if requested > free => Err(Rejection::TooFewCpus { requested, free }),
            _ => Ok(()),
        }
    }

    /// Picks `count` CPUs, exhausting each pool before the next.
    fn pick_cpus(&self, count: usize, pools: &[&CpuSet]) -> CpuSet {
        let Layout { topology, policies, .. } = self.layout;
        pools.iter().fold(CpuSet::new(), |picked, pool| {
            &picked | &cpu::pick(topology, policies, &(*pool - &picked), count - picked.len())
        })
    }
}
