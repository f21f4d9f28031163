//! The configuration of the CPU, memory and topology managers, swap and memory protection.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::invalid;
use crate::{Capacity, Result, host::topology::Topology};

const DEFAULT_MAX_NUMA_NODES: usize = 8;

/// How a node divides its CPUs and memory among containers. Start from the default, in which all containers
/// share both and none swaps.
///
/// ```
/// use kube_node::{Config, CpuManagerPolicy};
///
/// let mut config = Config::default();
/// config.reserved.cpu_millis = 1000;
/// config.resource_policies.cpu_manager = CpuManagerPolicy::Static;
/// config.validate()?;
/// # Ok::<(), kube_node::Error>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ResourcePolicies {
    /// The CPU manager's policy. Default: `None`.
    pub cpu_manager: CpuManagerPolicy,
    /// The CPUs that no container gets exclusively. [`Config::reserved`](crate::Config::reserved) must have as
    /// many. Default: empty, which picks that number from the lowest cores.
    pub reserved_cpus: BTreeSet<u32>,
    /// Whether containers get only whole cores, and other requests are rejected (`full-pcpus-only`). Default:
    /// false.
    pub full_cores_only: bool,
    /// Whether CPUs that one NUMA node cannot supply are spread evenly (`distribute-cpus-across-numa`).
    /// Default: false.
    pub distribute_across_numa: bool,
    /// Whether the shared pool excludes the reserved CPUs (`strict-cpu-reservation`). Default: false.
    pub strict_cpu_reservation: bool,
    /// Whether a container's CPUs share as few level 3 caches as possible
    /// (`prefer-align-cpus-by-uncorecache`). Default: false.
    pub align_by_uncore_cache: bool,
    /// The interval between checks of the running containers' cpusets. Default: 10 s.
    pub reconcile_period: Duration,
    /// The memory manager's policy. Default: `None`.
    pub memory_manager: MemoryManagerPolicy,
    /// The bytes of each NUMA node that the memory manager does not assign. They must add up to the reserved
    /// memory plus its hard eviction threshold. Default: none.
    pub reserved_memory: BTreeMap<u32, i64>,
    /// The topology manager's policy. Default: `None`.
    pub topology_manager: TopologyManagerPolicy,
    /// The unit that the topology manager aligns. Default: `Container`.
    pub topology_scope: TopologyManagerScope,
    /// Whether the closest of equally many NUMA nodes are preferred (`prefer-closest-numa-nodes`). Default:
    /// false.
    pub prefer_closest_numa_nodes: bool,
    /// The most NUMA nodes that the topology manager starts with (`max-allowable-numa-nodes`). Default: 8.
    pub max_numa_nodes: usize,
    /// Whether containers may swap. Default: `NoSwap`.
    pub swap: SwapBehavior,
    /// Whether the kubelet refuses to start on a host with swap. Default: false.
    pub fail_swap_on: bool,
    /// Whether requested memory is protected from reclaim. Default: `None`.
    pub memory_reservation: MemoryReservationPolicy,
    /// The part of `Config::reserved` that `/configz` reports as `kubeReserved`.
    pub(crate) kube_reserved: Capacity,
    /// The part of `Config::reserved_pids` that `/configz` reports as `kubeReserved`.
    pub(crate) kube_reserved_pids: u32,
    /// Replaces the host's topology, in tests.
    pub(crate) topology: Option<Topology>,
}

/// The values of `cpuManagerPolicy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CpuManagerPolicy {
    /// All containers share all CPUs.
    #[default]
    None,
    /// Containers of Guaranteed pods that request whole CPUs get them exclusively.
    Static,
}

/// The values of `memoryManagerPolicy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemoryManagerPolicy {
    /// All containers use the memory of all NUMA nodes.
    #[default]
    None,
    /// Containers of Guaranteed pods get their memory and huge pages from as few NUMA nodes as possible.
    Static,
}

/// The values of `topologyManagerPolicy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TopologyManagerPolicy {
    /// CPUs, memory and devices are chosen independently.
    #[default]
    None,
    /// They come from the same NUMA nodes where possible.
    BestEffort,
    /// A pod is rejected unless they come from the same NUMA nodes, and from as few as on an empty machine.
    Restricted,
    /// A pod is rejected unless they come from one NUMA node.
    SingleNumaNode,
}

/// The values of `topologyManagerScope`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TopologyManagerScope {
    /// Each container is aligned by itself.
    #[default]
    Container,
    /// All containers of a pod share their NUMA nodes.
    Pod,
}

/// The values of `memorySwap.swapBehavior`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SwapBehavior {
    /// No container swaps.
    #[default]
    NoSwap,
    /// Containers of Burstable pods may swap in proportion to their memory request. Needs cgroup v2.
    LimitedSwap,
}

/// The values of `memoryReservationPolicy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemoryReservationPolicy {
    /// The kernel may reclaim any container's memory.
    #[default]
    None,
    /// Requests become `memory.min` in Guaranteed pods, and `memory.low` in Burstable pods. Needs cgroup v2.
    TieredReservation,
}

impl Default for ResourcePolicies {
    fn default() -> Self {
        Self {
            cpu_manager: CpuManagerPolicy::None,
            reserved_cpus: BTreeSet::new(),
            full_cores_only: false,
            distribute_across_numa: false,
            strict_cpu_reservation: false,
            align_by_uncore_cache: false,
            reconcile_period: Duration::from_secs(10),
            memory_manager: MemoryManagerPolicy::None,
            reserved_memory: BTreeMap::new(),
            topology_manager: TopologyManagerPolicy::None,
            topology_scope: TopologyManagerScope::Container,
            prefer_closest_numa_nodes: false,
            max_numa_nodes: DEFAULT_MAX_NUMA_NODES,
            swap: SwapBehavior::NoSwap,
            fail_swap_on: false,
            memory_reservation: MemoryReservationPolicy::None,
            kube_reserved: Capacity::default(),
            kube_reserved_pids: 0,
            topology: None,
        }
    }
}

impl ResourcePolicies {
    pub(crate) fn pins_cpus(&self) -> bool {
        self.cpu_manager == CpuManagerPolicy::Static
    }

    pub(crate) fn pins_memory(&self) -> bool {
        self.memory_manager == MemoryManagerPolicy::Static
    }

    pub(crate) fn aligns(&self) -> bool {
        self.topology_manager != TopologyManagerPolicy::None
    }

    /// Checks what does not depend on the machine.
    pub(crate) fn validate(&self, reserved: Capacity) -> Result<()> {
        if self.pins_cpus() && reserved.cpu_millis <= 0 {
            return invalid(
                "cpuManagerPolicy: static needs reservedSystemCPUs, or cpu in systemReserved or kubeReserved",
            );
        }
        let listed_millis = self.reserved_cpus.len() as i64 * 1000;
        if listed_millis > 0 && listed_millis != reserved.cpu_millis {
            return invalid("reserved_cpus: their number must equal the reserved CPU");
        }
        if self.align_by_uncore_cache && self.distribute_across_numa {
            return invalid(
                "cpuManagerPolicyOptions: prefer-align-cpus-by-uncorecache and distribute-cpus-across-numa exclude each other",
            );
        }
        if self.reconcile_period.is_zero() {
            return invalid("reconcile_period: must not be 0");
        }

        if self.pins_memory() && self.reserved_memory.values().all(|bytes| *bytes <= 0) {
            return invalid("memoryManagerPolicy: Static needs reservedMemory");
        }
        // The option can only raise the limit.
        if self.max_numa_nodes < DEFAULT_MAX_NUMA_NODES {
            return invalid("topologyManagerPolicyOptions: max-allowable-numa-nodes must be at least 8");
        }
        Ok(())
    }
}
