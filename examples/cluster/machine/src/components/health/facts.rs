//! The facts from which a machine's conditions follow.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use jiff::{SignedDuration, Timestamp};
use kube_cluster_backup::BackupFileName;
use kube_cluster_compose::certificates::CertificateFile;
use serde::Serialize;
use serde_json::Value;

use super::MachineHealth;

/// The facts about one machine. A part that the machine does not have is `None`.
#[derive(Debug, Default)]
pub(crate) struct MachineFacts {
    pub(crate) files: FileFacts,
    pub(crate) store: Option<Result<StoreFacts, String>>,
    pub(crate) api: Option<Result<ApiFacts, ApiFailure>>,
}

/// The facts that the data directory and the backup directory give.
#[derive(Debug, Default)]
pub(crate) struct FileFacts {
    pub(crate) now: Timestamp,
    pub(crate) disk: Option<DiskFacts>,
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
    /// Zero if no backups are scheduled.
    pub(crate) interval: SignedDuration,
    /// When the machine's process became ready, if it runs.
    pub(crate) running_since: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoreFacts {
    pub(crate) revision: u64,
    /// The bytes that count against the quota.
    pub(crate) size_bytes: u64,
    /// Zero if there is no quota.
    pub(crate) quota_bytes: u64,
    pub(crate) has_quorum: bool,
    pub(crate) members: Vec<MemberFacts>,
    /// The errors and alarms of etcd's status response.
    pub(crate) errors: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct MemberFacts {
    pub(crate) name: String,
    /// The member ID in hexadecimal.
    pub(crate) id: String,
    #[serde(rename = "peerURL")]
    pub(crate) peer_url: String,
    pub(crate) state: MemberState,
    #[serde(skip)]
    pub(crate) address: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MemberState {
    Leader,
    #[default]
    Follower,
    Learner,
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
    /// The container statuses of this machine's control plane pods.
    pub(crate) components: Vec<Value>,
    /// The Kubernetes version of each API server that responds, by node.
    pub(crate) versions: BTreeMap<String, String>,
    /// The build of each control plane node.
    pub(crate) builds: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ApiFailure {
    Unreachable(String),
    /// The server does not accept the machine's certificate, or the machine does not accept the server's.
    Rejected(String),
}
