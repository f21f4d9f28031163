//! The facts from which a machine's conditions follow.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use jiff::{SignedDuration, Timestamp};
use kube_cluster_backup::BackupFileName;
use kube_cluster_compose::certificates::CertificateFile;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::MachineHealth;

/// The facts about one machine. A part that the machine does not have is `None`.
#[derive(Debug, Default)]
pub(crate) struct MachineFacts {
    pub(crate) files: FileFacts,
    /// The store's status, or the text that the `StoreUnavailable` condition shows as its cause.
    pub(crate) store: Option<Result<StoreFacts, String>>,
    pub(crate) api: Option<Result<ApiFacts, ApiFailure>>,
}

/// The facts that the data directory and the backup directory give.
#[derive(Debug, Default)]
pub(crate) struct FileFacts {
    pub(crate) now: Timestamp,
    pub(crate) disk: Option<DiskFacts>,
    /// The directories outside the data directory that hold local volumes.
    pub(crate) volume_disks: Vec<DiskFacts>,
    /// A description of each volume whose PersistentVolume names data that is not this machine's.
    pub(crate) volume_conflicts: Vec<String>,
    /// A description of each directory of volumes that belongs to another data directory.
    pub(crate) shared_volume_dirs: Vec<String>,
    pub(crate) certificates: Vec<CertificateFile>,
    pub(crate) backups: Option<BackupFacts>,
}

#[derive(Debug, Default)]
pub(crate) struct DiskFacts {
    pub(crate) path: PathBuf,
    pub(crate) free_bytes: u64,
    /// `None` if the file system has no limit.
    pub(crate) free_inodes: Option<u64>,
    pub(crate) is_read_only: bool,
}

#[derive(Debug, Default)]
pub(crate) struct BackupFacts {
    pub(crate) dir: PathBuf,
    /// This machine's newest backup.
    pub(crate) last: Option<BackupFileName>,
    /// The backups under this node's name that it has no record of writing. They never expire.
    pub(crate) others: Vec<BackupFileName>,
    /// Zero if no backups are scheduled.
    pub(crate) interval: SignedDuration,
    /// When the machine's process became ready, if it runs.
    pub(crate) running_since: Option<Timestamp>,
}

/// The status of a machine's store.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoreFacts {
    /// The current revision.
    pub(crate) revision: u64,
    /// The bytes that count against the quota.
    pub(crate) size_bytes: u64,
    /// Zero if there is no quota.
    pub(crate) quota_bytes: u64,
    /// Whether the store has a quorum.
    pub(crate) has_quorum: bool,
    /// The etcd members.
    pub(crate) members: Vec<MemberFacts>,
    /// The errors and alarms of etcd's status response.
    pub(crate) errors: Vec<String>,
    /// The largest namespaces in descending order, if the store is nearly full and the API server names them.
    #[serde(skip)]
    pub(crate) largest_namespaces: Vec<NamespaceUsage>,
}

/// The size of a namespace's current objects.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NamespaceUsage {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) largest_resource: String,
}

/// The status of an etcd member.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct MemberFacts {
    /// The member's name.
    pub(crate) name: String,
    /// The member ID in hexadecimal.
    pub(crate) id: String,
    /// The URL at which its peers reach it.
    #[serde(rename = "peerURL")]
    pub(crate) peer_url: String,
    /// Its role, as seen from this machine.
    pub(crate) state: MemberState,
    #[serde(skip)]
    pub(crate) address: Option<IpAddr>,
    #[serde(skip)]
    pub(crate) is_learner: bool,
}

/// The Raft role of an etcd member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MemberState {
    /// The leader.
    Leader,
    /// A voter that is not the leader.
    #[default]
    Follower,
    /// A member that does not vote yet.
    Learner,
    /// The member does not respond.
    Unreachable,
}

/// The facts that the API gives. All but `node` and `published` are gathered only on a control plane node.
#[derive(Debug, Default)]
pub(crate) struct ApiFacts {
    /// The `status` of the machine's Node, or `None` if there is no such Node.
    pub(crate) node: Option<Value>,
    /// The health in the Node's annotation.
    pub(crate) published: Option<MachineHealth>,
    /// The API server's readiness checks that fail.
    pub(crate) failed_checks: Vec<String>,
    /// The container statuses of this machine's static control plane pods.
    pub(crate) components: Vec<ComponentStatus>,
    /// A description of each leader Lease that is not renewed.
    pub(crate) missing_leaders: Vec<String>,
    /// The namespaces that may not grow, since their objects have taken their share of the memory.
    pub(crate) full_namespaces: Vec<String>,
    pub(crate) members_without_node: Vec<MemberFacts>,
    /// The control plane Nodes that have no etcd member.
    pub(crate) nodes_without_member: Vec<String>,
    /// The Kubernetes version of each API server that responds, by node.
    pub(crate) versions: BTreeMap<String, String>,
    /// The build of each control plane node.
    pub(crate) builds: BTreeMap<String, String>,
}

/// The part of a Node's `status` that a machine reads.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct NodeStatus {
    conditions: Option<Vec<NodeCondition>>,
    addresses: Option<Vec<NodeAddress>>,
}

impl NodeStatus {
    /// Reads the `status` of a Node, which is `null` until its kubelet has reported one.
    pub(crate) fn read(status: &Value) -> Self {
        Self::deserialize(status).unwrap_or_default()
    }

    pub(crate) fn condition(&self, condition_type: &str) -> Option<&NodeCondition> {
        self.conditions.as_ref()?.iter().find(|condition| condition.condition_type == condition_type)
    }

    /// Whether the node controller has given up on the Node's kubelet.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.condition("Ready").is_some_and(|ready| ready.status == "Unknown")
    }

    /// Returns the addresses that are IPs rather than host names.
    pub(crate) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().flatten().filter_map(|entry| entry.address.parse().ok())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeCondition {
    #[serde(rename = "type")]
    condition_type: String,
    status: String,
    pub(crate) reason: Option<String>,
    pub(crate) message: Option<String>,
}

impl NodeCondition {
    pub(crate) fn is_true(&self) -> bool {
        self.status == "True"
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    address: String,
}

/// The part of a control plane container's status that the checks read.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ComponentStatus {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) ready: bool,
    #[serde(default)]
    pub(crate) restart_count: u64,
    #[serde(default)]
    pub(crate) state: ComponentState,
    #[serde(default)]
    pub(crate) last_state: ComponentState,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct ComponentState {
    pub(crate) waiting: Option<ComponentWait>,
    pub(crate) terminated: Option<ComponentExit>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ComponentWait {
    pub(crate) reason: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ComponentExit {
    pub(crate) exit_code: i64,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) finished_at: Option<Timestamp>,
}

/// The reason why the API gives no facts. Each variant holds the text that its condition shows as the cause.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ApiFailure {
    /// The request has failed for any reason but the two below.
    Unreachable(String),
    /// The server does not accept the machine's certificate, or the machine does not accept the server's.
    Rejected(String),
    /// The server is in another cluster.
    Foreign(String),
}
