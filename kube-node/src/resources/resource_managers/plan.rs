//! Places a pod's containers on CPUs and NUMA nodes. Does no I/O.

mod request;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

pub(crate) use self::request::DeviceInventory;
pub(crate) use self::request::needs_assignment;
use self::request::{Request, Usage, container_requests, peak_amounts, pod_request};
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

    if layout.policies.topology_scope == TopologyManagerScope::Pod {
        let affinity = planner.affinity(&pod_request(&requests))?;
        for request in requests {
            planner.assign(request, affinity)?;
        }
    } else {
        for request in requests {
            let affinity = planner.affinity(&request)?;
            planner.assign(request, affinity)?;
        }
    }
    Ok(planner.plan)
}

/// Returns the most that a pod uses at any time on each of its node sets.
fn peak_memory(pod: &[Assignment]) -> Vec<MemoryBlock> {
    let sets: BTreeSet<NodeSet> = pod.iter().map(|assignment| assignment.memory.nodes).collect();

    let mut blocks = Vec::new();
    for nodes in sets {
        let containers = pod
            .iter()
            .filter(|assignment| assignment.memory.nodes == nodes)
            .map(|assignment| Usage { is_init: assignment.is_init, amount: &assignment.memory.amounts });
        blocks.push(MemoryBlock { nodes, amounts: peak_amounts(containers) });
    }
    blocks
}

/// Tracks the CPUs, memory and devices that are left for a pod's next container.
struct Planner<'a> {
    layout: &'a Layout,
    free_cpus: CpuSet,
    /// The CPUs of the pod's init containers, which later containers can take over.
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
        let mut all_hints = Vec::new();
        for (resource, count) in &request.devices {
            if let Some(units) = self.devices.get(resource)
                && let Ok(count) = usize::try_from(*count)
            {
                all_hints.push(units.hints(nodes, count));
            }
        }
        if request.cpus > 0 {
            all_hints.push(self.cpu_units().hints(nodes, request.cpus));
        }
        if !request.memory.is_empty() {
            all_hints.push(self.memory_hints(request));
        }

        if all_hints.is_empty() {
            return Ok(None);
        }
        let chosen = hints::choose(self.layout, &all_hints).ok_or(Rejection::Topology)?;
        Ok(Some(chosen))
    }

    fn cpu_units(&self) -> Units {
        Units {
            all: self.nodes_of(&self.layout.topology.all_cpus()),
            free: self.nodes_of(&self.free_cpus),
            reusable: self.nodes_of(&self.reusable_cpus),
        }
    }

    /// Returns the NUMA node of each CPU.
    fn nodes_of(&self, cpus: &CpuSet) -> Vec<NodeSet> {
        cpus.iter().map(|cpu| self.layout.topology.node_of(*cpu)).collect()
    }

    fn memory_hints(&self, request: &Request) -> Hints {
        memory::hints(&self.allocatable_memory, &self.used_memory, &request.memory)
    }

    /// Takes a container's resources, preferably from the nodes in `affinity`, and adds them to the plan.
    fn assign(&mut self, request: Request, affinity: Option<NodeSet>) -> Result<(), Rejection> {
        let cpus = self.take_cpus(&request, affinity)?;
        let memory = self.take_memory(&request, affinity)?;

        // The device manager picks the actual devices. They are counted here for the next container's hints.
        for (resource, count) in &request.devices {
            let Some(units) = self.devices.get_mut(resource) else { continue };
            let taken = units.take(usize::try_from(*count).unwrap_or(0), affinity);
            if request.is_init {
                units.reusable.extend(taken);
            }
        }

        let Request { container, is_init, .. } = request;
        if let Some(nodes) = affinity {
            self.plan.affinities.insert(container.clone(), nodes);
        }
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
        if request.memory.is_empty() {
            return Ok(MemoryBlock::default());
        }
        let nodes =
            memory::choose(&self.memory_hints(request), affinity).ok_or(Rejection::TooLittleMemory)?;

        // An init container leaves its memory to the next container, but its nodes stay one set.
        let still_used = if request.is_init { BTreeMap::new() } else { request.memory.clone() };
        self.used_memory.push(MemoryBlock { nodes, amounts: still_used });
        Ok(MemoryBlock { nodes, amounts: request.memory.clone() })
    }

    fn take_cpus(&mut self, request: &Request, affinity: Option<NodeSet>) -> Result<CpuSet, Rejection> {
        if request.cpus == 0 {
            return Ok(CpuSet::new());
        }
        let usable = &self.free_cpus | &self.reusable_cpus;
        self.check_cpu_count(request.cpus, usable.len())?;

        let mut aligned = usable.clone();
        if let Some(nodes) = affinity {
            aligned.retain(|cpu| self.layout.topology.node_of(*cpu).intersects(nodes));
        }
        let mut cpus = self.pick_cpus(request.cpus, &[&aligned, &usable]);

        // The pod must not hold more CPUs than the scheduler counts, so those of init containers take
        // precedence over the best position.
        if !cpus.is_subset(&self.reusable_cpus) && !cpus.is_superset(&self.reusable_cpus) {
            let aligned_reusable = &aligned & &self.reusable_cpus;
            cpus = self.pick_cpus(request.cpus, &[&aligned_reusable, &aligned, &usable]);
        }

        self.free_cpus = &self.free_cpus - &cpus;
        self.reusable_cpus =
            if request.is_init { &self.reusable_cpus | &cpus } else { &self.reusable_cpus - &cpus };
        Ok(cpus)
    }

    fn check_cpu_count(&self, requested: usize, free: usize) -> Result<(), Rejection> {
        if self.layout.policies.full_cores_only {
            let per_core = self.layout.topology.threads_per_core();
            if !requested.is_multiple_of(per_core) {
                return Err(Rejection::PartialCore { requested, per_core });
            }
            if requested > free {
                return Err(Rejection::TooFewCores { requested, free, per_core });
            }
        }
        if requested > free {
            return Err(Rejection::TooFewCpus { requested, free });
        }
        Ok(())
    }

    /// Picks `count` CPUs, exhausting each pool before the next.
    fn pick_cpus(&self, count: usize, pools: &[&CpuSet]) -> CpuSet {
        let Layout { topology, policies, .. } = self.layout;
        let mut picked = CpuSet::new();
        for pool in pools {
            let remaining = *pool - &picked;
            let missing = count - picked.len();
            picked.extend(cpu::pick(topology, policies, &remaining, missing));
        }
        picked
    }
}
