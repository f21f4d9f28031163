//! The Summary API's answer (`stats.v1alpha1`).

use jiff::Timestamp;
use kube_node_host::cgroup::Counters;
use serde::{Serialize, Serializer};

use crate::seam::PodRef;

/// Kubernetes' times have whole seconds.
fn seconds<S: Serializer>(at: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{at:.0}"))
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Summary {
    pub(crate) node: Node,
    pub(crate) pods: Vec<Pod>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Node {
    pub(crate) node_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) system_containers: Vec<Container>,
    #[serde(serialize_with = "seconds")]
    pub(crate) start_time: Timestamp,
    #[serde(flatten)]
    pub(crate) used: Used,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<Network>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fs: Option<Disk>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) runtime: Option<RuntimeDisks>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rlimit: Option<Processes>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pod {
    pub(crate) pod_ref: PodRef,
    #[serde(serialize_with = "seconds")]
    pub(crate) start_time: Timestamp,
    pub(crate) containers: Vec<Container>,
    #[serde(flatten)]
    pub(crate) used: Used,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<Network>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) volume: Vec<Volume>,
    #[serde(rename = "ephemeral-storage", skip_serializing_if = "Option::is_none")]
    pub(crate) ephemeral_storage: Option<Disk>,
    #[serde(rename = "process_stats", skip_serializing_if = "Option::is_none")]
    pub(crate) processes: Option<ProcessCount>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Container {
    pub(crate) name: String,
    #[serde(serialize_with = "seconds")]
    pub(crate) start_time: Timestamp,
    #[serde(flatten)]
    pub(crate) used: Used,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rootfs: Option<Disk>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) logs: Option<Disk>,
    /// The runtime's name for it.
    #[serde(skip)]
    pub(crate) id: String,
    #[serde(skip)]
    pub(crate) image: String,
    #[serde(skip)]
    pub(crate) cgroup: Option<Cgroup>,
}

/// What only a container's cgroup tells; its block devices are named as in `/dev`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Cgroup {
    pub(crate) path: String,
    pub(crate) memory_limit: Option<u64>,
    pub(crate) counters: Counters,
}

/// What there is of everything that runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Used {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cpu: Option<Cpu>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory: Option<Memory>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cpu {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) usage_nano_cores: Option<u64>,
    pub(crate) usage_core_nano_seconds: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Memory {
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
}

/// A file system, and what something uses of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Disk {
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
pub(crate) struct RuntimeDisks {
    pub(crate) image_fs: Disk,
    pub(crate) container_fs: Disk,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Volume {
    #[serde(flatten)]
    pub(crate) disk: Disk,
    pub(crate) name: String,
    #[serde(rename = "pvcRef", skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<Claim>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Claim {
    pub(crate) name: String,
    pub(crate) namespace: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Network {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    /// The one that leads out.
    #[serde(flatten)]
    pub(crate) main: Interface,
    pub(crate) interfaces: Vec<Interface>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) rx_bytes: u64,
    pub(crate) rx_errors: u64,
    pub(crate) tx_bytes: u64,
    pub(crate) tx_errors: u64,
    /// Received and sent.
    #[serde(skip)]
    pub(crate) packets: [u64; 2],
    #[serde(skip)]
    pub(crate) dropped: [u64; 2],
}

/// How many processes there may be, and are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Processes {
    #[serde(serialize_with = "seconds")]
    pub(crate) time: Timestamp,
    pub(crate) maxpid: u64,
    pub(crate) curproc: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct ProcessCount {
    pub(crate) process_count: u64,
}
