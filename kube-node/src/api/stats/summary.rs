//! The response types of the Summary API (`stats.v1alpha1`).

use jiff::Timestamp;
use kube_node_host::cgroup::{CgroupCounters, Pressure, PsiStats};
use serde::{Serialize, Serializer};

use crate::seam::PodRef;

/// Serializes a timestamp with whole seconds, like a Kubernetes `Time`.
fn seconds<S: Serializer>(at: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{at:.0}"))
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Summary {
    pub(crate) node: NodeSummary,
    pub(crate) pods: Vec<PodSummary>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeSummary {
    pub(crate) node_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) system_containers: Vec<ContainerSummary>,
    #[serde(serialize_with = "seconds")]
    pub(crate) start_time: Timestamp,
    #[serde(flatten)]
    pub(crate) used: CpuMemoryStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<NetworkStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fs: Option<FsStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) runtime: Option<RuntimeStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rlimit: Option<RlimitStats>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodSummary {
    pub(crate) pod_ref: PodRef,
    #[serde(serialize_with = "seconds")]
    pub(crate) start_time: Timestamp,
    pub(crate) containers: Vec<ContainerSummary>,
    #[serde(flatten)]
    pub(crate) used: CpuMemoryStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<NetworkStats>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) volume: Vec<VolumeSummary>,
    #[serde(rename = "ephemeral-storage", skip_serializing_if = "Option::is_none")]
    pub(crate) ephemeral_storage: Option<FsStats>,
    #[serde(rename = "process_stats", skip_serializing_if = "Option::is_none")]
    pub(crate) processes: Option<ProcessStats>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerSummary {
    pub(crate) name: String,
    #[serde(serialize_with = "seconds")]
    pub(crate) start_time: Timestamp,
    #[serde(flatten)]
    pub(crate) used: CpuMemoryStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rootfs: Option<FsStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) logs: Option<FsStats>,
    /// The container ID in the runtime.
    #[serde(skip)]
    pub(crate) id: String,
    #[serde(skip)]
    pub(crate) image: String,
    #[serde(skip)]
    pub(crate) cgroup: Option<ContainerCgroupStats>,
}

/// The stats that only a container's cgroup provides. Block devices are keyed by their `/dev` path.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ContainerCgroupStats {
    pub(crate) path: String,
    pub(crate) memory_limit: Option<u64>,
    pub(crate) counters: CgroupCounters,
}

/// The CPU, memory, I/O pressure and swap stats of a node, pod or container.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct CpuMemoryStats {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cpu: Option<CpuStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory: Option<MemoryStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) io: Option<IoStats>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) swap: Option<SwapStats>,
}

impl CpuMemoryStats {
    pub(super) fn set_pressure(&mut self, time: Timestamp, pressure: Pressure) {
        self.cpu = self.cpu.map(|cpu| CpuStats { psi: pressure.cpu, ..cpu });
        self.memory = self.memory.map(|memory| MemoryStats { psi: pressure.memory, ..memory });
        self.io = pressure.io.map(|psi| IoStats { time, psi });
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct IoStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    pub(crate) psi: PsiStats,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SwapStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) swap_available_bytes: Option<u64>,
    pub(crate) swap_usage_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CpuStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) usage_nano_cores: Option<u64>,
    pub(crate) usage_core_nano_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) psi: Option<PsiStats>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemoryStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) available_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) usage_bytes: Option<u64>,
    pub(crate) working_set_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rss_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) page_faults: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) major_page_faults: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) psi: Option<PsiStats>,
}

/// A filesystem's capacity, and how much of it a node, pod, container or volume uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FsStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    pub(crate) available_bytes: u64,
    pub(crate) capacity_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) inodes_free: u64,
    pub(crate) inodes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inodes_used: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RuntimeStats {
    pub(crate) image_fs: FsStats,
    pub(crate) container_fs: FsStats,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct VolumeSummary {
    #[serde(flatten)]
    pub(crate) disk: FsStats,
    pub(crate) name: String,
    #[serde(rename = "pvcRef", skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<PvcReference>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct PvcReference {
    pub(crate) name: String,
    pub(crate) namespace: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct NetworkStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    /// The default interface.
    #[serde(flatten)]
    pub(crate) main: InterfaceStats,
    pub(crate) interfaces: Vec<InterfaceStats>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InterfaceStats {
    pub(crate) name: String,
    pub(crate) rx_bytes: u64,
    pub(crate) rx_errors: u64,
    pub(crate) tx_bytes: u64,
    pub(crate) tx_errors: u64,

    // The packet counters are served only as cAdvisor metrics.
    #[serde(skip)]
    pub(crate) rx_packets: u64,
    #[serde(skip)]
    pub(crate) rx_dropped: u64,
    #[serde(skip)]
    pub(crate) tx_packets: u64,
    #[serde(skip)]
    pub(crate) tx_dropped: u64,
}

/// The node's PID limit and current number of processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct RlimitStats {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    pub(crate) maxpid: u64,
    pub(crate) curproc: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct ProcessStats {
    pub(crate) process_count: u64,
}
