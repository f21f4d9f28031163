//! The metrics of the CPU, memory and topology managers.

use std::{collections::BTreeMap, time::Duration};

use kube_shared_telemetry::prometheus::{
    Histogram,
    MetricType::{self, Counter, Gauge},
    TextEncoder,
};

use super::KubeletMetrics;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResourceCounter {
    CpuRequests,
    CpuErrors,
    MemoryRequests,
    MemoryErrors,
    TopologyErrors,
    /// An allocation with a guaranteed alignment.
    Aligned(Alignment),
    /// A rejection for want of that alignment.
    Misaligned(Alignment),
}

/// An alignment that a policy guarantees: of a container or a pod, to physical cores or to a NUMA node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Alignment {
    ContainerToCores,
    ContainerToNumaNode,
    PodToNumaNode,
}

impl Alignment {
    const ALL: [Self; 3] = [Self::ContainerToCores, Self::ContainerToNumaNode, Self::PodToNumaNode];

    fn labels(self) -> [(&'static str, &'static str); 2] {
        match self {
            Self::ContainerToCores => [("boundary", "physical_cpu"), ("scope", "container")],
            Self::ContainerToNumaNode => [("boundary", "numa_node"), ("scope", "container")],
            Self::PodToNumaNode => [("boundary", "numa_node"), ("scope", "pod")],
        }
    }
}

/// The numbers of CPUs in the shared pool, and of exclusive CPUs by NUMA node.
#[derive(Debug, Default)]
pub(crate) struct CpuPools {
    pub(crate) shared: usize,
    pub(crate) exclusive: BTreeMap<u32, usize>,
}

/// Describes how a counter without labels is exposed.
struct CounterDesc {
    counter: ResourceCounter,
    name: &'static str,
    help: &'static str,
}

const COUNTERS: [CounterDesc; 5] = [
    CounterDesc {
        counter: ResourceCounter::CpuRequests,
        name: "kubelet_cpu_manager_pinning_requests_total",
        help: "[ALPHA] Requests for exclusive CPUs",
    },
    CounterDesc {
        counter: ResourceCounter::CpuErrors,
        name: "kubelet_cpu_manager_pinning_errors_total",
        help: "[ALPHA] Those that failed",
    },
    CounterDesc {
        counter: ResourceCounter::MemoryRequests,
        name: "kubelet_memory_manager_pinning_requests_total",
        help: "[ALPHA] Requests for pinned memory",
    },
    CounterDesc {
        counter: ResourceCounter::MemoryErrors,
        name: "kubelet_memory_manager_pinning_errors_total",
        help: "[ALPHA] Those that failed",
    },
    CounterDesc {
        counter: ResourceCounter::TopologyErrors,
        name: "kubelet_topology_manager_admission_errors_total",
        help: "[ALPHA] Pods that could not be aligned",
    },
];

#[derive(Debug)]
pub(super) struct ResourceManagerMetrics {
    counters: BTreeMap<ResourceCounter, u64>,
    admission_millis: Histogram,
    pools: CpuPools,
}

impl Default for ResourceManagerMetrics {
    fn default() -> Self {
        Self {
            counters: BTreeMap::new(),
            admission_millis: Histogram::exponential(0.05, 15),
            pools: CpuPools::default(),
        }
    }
}

impl KubeletMetrics {
    pub(crate) fn count_resource_event(&self, counter: ResourceCounter) {
        *self.state.lock().resource_managers.counters.entry(counter).or_default() += 1;
    }

    pub(crate) fn observe_topology_admission(&self, duration: Duration) {
        // The histogram takes seconds, and upstream's series is in milliseconds.
        self.state.lock().resource_managers.admission_millis.observe_duration(duration.saturating_mul(1000));
    }

    pub(crate) fn set_cpu_pools(&self, pools: CpuPools) {
        self.state.lock().resource_managers.pools = pools;
    }
}

impl ResourceManagerMetrics {
    pub(super) fn render(&self, text: &mut TextEncoder) {
        for CounterDesc { counter, name, help } in COUNTERS {
            text.single(name, Counter, help, self.count(counter));
        }

        let admissions = self.admission_millis.count();
        text.single(
            "kubelet_topology_manager_admission_requests_total",
            Counter,
            "[ALPHA] Pods to place",
            admissions,
        );
        text.family(
            "kubelet_topology_manager_admission_duration_ms",
            MetricType::Histogram,
            "[ALPHA] Time to place a pod",
        );
        text.histogram(&[], &self.admission_millis);
        text.family(
            "kubelet_container_aligned_compute_resources_count",
            Counter,
            "[ALPHA] Aligned allocations",
        );
        self.render_alignments(text, ResourceCounter::Aligned);
        text.family(
            "kubelet_container_aligned_compute_resources_failure_count",
            Counter,
            "[ALPHA] Failed alignments",
        );
        self.render_alignments(text, ResourceCounter::Misaligned);
        self.render_pools(text);
    }

    fn count(&self, counter: ResourceCounter) -> u64 {
        self.counters.get(&counter).copied().unwrap_or(0)
    }

    fn render_alignments(&self, text: &mut TextEncoder, counter: fn(Alignment) -> ResourceCounter) {
        for alignment in Alignment::ALL {
            text.sample(&alignment.labels(), self.count(counter(alignment)));
        }
    }

    fn render_pools(&self, text: &mut TextEncoder) {
        let CpuPools { shared, exclusive } = &self.pools;
        let total: usize = exclusive.values().sum();
        text.single(
            "kubelet_cpu_manager_shared_pool_size_millicores",
            Gauge,
            "[ALPHA] The shared pool",
            shared * 1000,
        );
        text.single(
            "kubelet_cpu_manager_exclusive_cpu_allocation_count",
            Gauge,
            "[ALPHA] Exclusive CPUs",
            total,
        );
        text.family("kubelet_cpu_manager_allocation_per_numa", Gauge, "[ALPHA] Exclusive CPUs by NUMA node");
        for (node, count) in exclusive {
            text.sample(&[("numa_node", &node.to_string())], count);
        }
    }
}
