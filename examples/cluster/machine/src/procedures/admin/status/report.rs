//! Gathers the status of this machine and, on a control plane node, of all others.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube::Client;
use kube_api_pki::pki::Rotation;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::{reach, state_dir};
use serde::Serialize;

use super::{MachineStatus, StoreFilesStatus, store_files, tolerance};
use crate::components::admin_client::admin_client;
use crate::components::health::facts::{ApiFailure, FileFacts, MachineFacts, StoreFacts};
use crate::components::health::{Condition, Reason, checks, observe, socket};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;
use crate::host::severity::Severity;
use crate::procedures::rollout::RolloutStatus;
use crate::resolve::specs::HealthSpec;
use crate::state::history::{ClusterBinding, DataDirState};
use crate::state::joined::JoinRecord;
use crate::state::last_runtime::LastRuntime;

/// The status of a machine and its cluster. It serializes as `cluster status --output json`, which also has the
/// process, the certificates, the backups, the store and the rollout.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusReport {
    /// Whether no condition is an error.
    pub healthy: bool,
    /// This machine's node name.
    pub node: String,
    /// The identity of this machine's cluster, which is the UID of its `kube-system`. `None` until the machine has
    /// recorded one, and for a cluster in memory.
    pub cluster: Option<String>,
    /// This machine's process.
    pub(crate) process: ProcessStatus,
    /// Whether this machine's containers are simulated.
    pub simulated: bool,
    /// This machine's certificates.
    pub(crate) certificates: CertificateStatus,
    /// The backups, if this machine takes any.
    pub(crate) backup: Option<BackupStatus>,
    /// The store, if this machine has one that responds.
    pub(crate) store: Option<StoreFacts>,
    /// The store's files, if this machine has any.
    pub(crate) store_files: Option<StoreFilesStatus>,
    /// How many more control plane machines may fail, not counting an external store. `None` on a worker, and if
    /// this machine's store does not respond.
    pub failure_tolerance: Option<usize>,
    /// The API server's version, if it responds.
    pub api_server_version: Option<String>,
    /// All machines on a control plane node, and only this one on a worker.
    pub machines: Vec<MachineStatus>,
    /// The current or last rollout, if there has been one.
    pub(crate) rollout: Option<RolloutStatus>,
    /// The faults of those machines.
    pub conditions: Vec<NodeCondition>,
}

/// The status of a machine's process.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ProcessStatus {
    /// Whether it runs.
    pub(crate) state: ProcessState,
    /// The build that runs, or ran last.
    pub(crate) build: String,
}

/// The state of a machine's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ProcessState {
    /// It has started.
    Running,
    /// It is not ready yet.
    Starting,
    /// No process uses the data directory.
    Stopped,
}

/// A summary of a machine's certificates.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CertificateStatus {
    /// The number of certificates.
    pub(crate) count: usize,
    /// The earliest expiry.
    pub(crate) valid_until: Option<Timestamp>,
    /// The last completed step of a key rotation in progress.
    pub(crate) rotation: Option<String>,
}

/// A summary of a machine's backups.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct BackupStatus {
    /// The backup directory.
    pub(crate) directory: PathBuf,
    /// The file name of the newest backup.
    pub(crate) last: Option<String>,
    /// When the newest backup was taken.
    pub(crate) time: Option<Timestamp>,
    /// The other backups there under this node's name, such as those of an earlier cluster. They never expire.
    pub(crate) others: Vec<String>,
}

/// A fault, with the machine that has it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NodeCondition {
    /// The node name.
    pub node: String,
    /// The fault.
    #[serde(flatten)]
    pub condition: Condition,
}

impl StatusReport {
    /// Reads the status of the machine with the data directory `dir`. Faults are part of the value.
    ///
    /// # Errors
    /// Fails if the directory's records cannot be read.
    pub async fn read(dir: &Path) -> Result<Self, Error> {
        Ok(Self::gather_with_store_files(dir).await?)
    }

    async fn gather_with_store_files(dir: &Path) -> Result<Self, Failure> {
        let mut report = Self::gather(dir).await?;
        let files = store_files::check(dir).await;

        if let Some(StoreFilesStatus::Unreadable(cause)) = &files {
            report.add(&report.node.clone(), vec![Reason::StoreUnreadable.because(cause)]);
            // A member with unreadable files does not count towards the quorum.
            if report.failure_tolerance.is_some() {
                report.failure_tolerance = Some(report.tolerated_failures());
            }
        }
        report.store_files = files;
        Ok(report)
    }

    /// Gathers everything but the state of the store's files, which is slow to read.
    pub(crate) async fn gather(dir: &Path) -> Result<Self, Failure> {
        let state = DataDirState::read(dir)?;
        let machine = MachineConfig::stored(dir)?;
        let cluster = state.cluster.as_ref().and_then(ClusterBinding::id).map(str::to_owned);

        let (process, reported) = observe_process(dir, state).await;
        let (mut facts, client) = observe_machine(&machine).await;
        if process.state == ProcessState::Stopped
            && let Some(backups) = &mut facts.files.backups
        {
            backups.running_since = None;
        }

        let store = match &facts.store {
            Some(Ok(store)) => Some(store.clone()),
            Some(Err(_)) | None => None,
        };
        let mut report = Self {
            healthy: true,
            node: machine.node_name(),
            cluster,
            simulated: LastRuntime::read(dir).is_some_and(|runtime| runtime.is_simulated()),
            certificates: certificates(dir, &facts.files),
            backup: backup(&facts.files),
            store,
            store_files: None,
            failure_tolerance: None,
            api_server_version: None,
            machines: Vec::new(),
            rollout: None,
            conditions: Vec::new(),
            process,
        };

        report.add(&machine.node_name(), [reported, checks::machine(&facts)].concat());
        if let (Some(client), Some(Ok(_))) = (client, &facts.api)
            && let Err(error) = report.add_cluster(dir, &client).await
        {
            let cause = format!("the nodes cannot be listed: {}", reach::explained(&*error));
            report.add(&machine.node_name(), vec![Reason::ApiServerUnreachable.because(cause)]);
        }

        if observe::is_control_plane(dir) && !matches!(facts.store, Some(Err(_))) {
            report.failure_tolerance = Some(report.tolerated_failures());
        }
        Ok(report)
    }

    fn tolerated_failures(&self) -> usize {
        tolerance::failures(self.store.as_ref(), &self.machines, &self.conditions)
    }

    /// Adds conditions, except those that repeat or merely follow from an earlier one.
    pub(super) fn add(&mut self, node: &str, conditions: Vec<Condition>) {
        for condition in conditions {
            if self.has_reported(node, &condition) || self.follows_from_stop(node, &condition) {
                continue;
            }
            if condition.severity == Severity::Error {
                self.healthy = false;
            }
            self.conditions.push(NodeCondition { node: node.to_owned(), condition });
        }
    }

    /// Whether the report has this condition for `node` or, if all machines observe it alike, for any node.
    fn has_reported(&self, node: &str, condition: &Condition) -> bool {
        let cluster_wide = [Reason::VersionSkew, Reason::BuildSkew, Reason::MemberUnreachable];
        let is_cluster_wide = cluster_wide.iter().any(|reason| condition.is(*reason));

        self.conditions.iter().any(|known| {
            known.condition.reason == condition.reason
                && (known.node == node || (is_cluster_wide && known.condition.cause == condition.cause))
        })
    }

    /// Whether the condition only says that a component of this machine's stopped process does not answer.
    fn follows_from_stop(&self, node: &str, condition: &Condition) -> bool {
        let unanswered = [Reason::StoreUnavailable, Reason::ApiServerUnreachable, Reason::KubeletUnreachable];
        self.process.state == ProcessState::Stopped
            && node == self.node
            && unanswered.iter().any(|reason| condition.is(*reason))
    }
}

/// Returns the state of the machine's process, and the conditions that only it knows.
async fn observe_process(dir: &Path, recorded: DataDirState) -> (ProcessStatus, Vec<Condition>) {
    let holder = state_dir::holder(dir);
    let health = socket::read(dir).await;

    let mut process = ProcessStatus { state: ProcessState::Running, build: recorded.version };
    let mut conditions = Vec::new();

    // A machine's process holds the data directory's lock for as long as it runs.
    if holder.is_none() {
        process.state = ProcessState::Stopped;
        // If the last start was refused, that explains the stop, and so comes first.
        if let Some(refusal) = recorded.refusal
            && let Some(reason) = Reason::from_name(&refusal.reason)
        {
            conditions.push(reason.because(refusal.cause));
        }
        let cause = format!("no `cluster` runs with {}", dir.display());
        conditions.push(Reason::ProcessStopped.because(cause));
        return (process, conditions);
    }

    match health {
        Ok(Some(health)) => {
            process.build = health.build;
            conditions = health.conditions;
        }
        Ok(None) if recorded.is_ready => {}
        Ok(None) => {
            process.state = ProcessState::Starting;
            conditions.push(Reason::ProcessNotReady.because("`cluster` is not ready"));
        }
        Err(error) => conditions.push(Reason::ProcessNotReady.because(format!("`cluster` hangs: {error}"))),
    }
    (process, conditions)
}

/// Returns the machine's facts, and a client with its credentials if they are usable.
async fn observe_machine(machine: &MachineConfig) -> (MachineFacts, Option<Client>) {
    let (client, credentials_error) = match own_client(&machine.data_dir).await {
        Ok(client) => (client, None),
        Err(error) => (None, Some(error)),
    };

    let spec = HealthSpec::new(machine, &LocalNode::detect(machine));
    let mut facts = observe::machine(&spec, client.as_ref()).await;
    if let Some(error) = credentials_error {
        facts.api = Some(Err(ApiFailure::Rejected(reach::explained(&*error))));
    }
    (facts, client)
}

/// Returns a client with the machine's own credentials, or `None` if it belongs to no cluster.
async fn own_client(dir: &Path) -> Result<Option<Client>, Failure> {
    if observe::is_control_plane(dir) {
        return admin_client(dir).await.map(Some);
    }
    let Some(joined) = JoinRecord::read(dir)? else { return Ok(None) };
    joined.node_client(dir).await.map(Some)
}

fn certificates(dir: &Path, files: &FileFacts) -> CertificateStatus {
    let expiries = files.certificates.iter().filter_map(|file| Some(file.certificate.as_ref()?.not_after));
    let rotation = Rotation::step(&dir.join("pki")).ok().flatten().map(|step| format!("{step:?}"));
    CertificateStatus { count: files.certificates.len(), valid_until: expiries.min(), rotation }
}

fn backup(files: &FileFacts) -> Option<BackupStatus> {
    let backups = files.backups.as_ref()?;
    let last = backups.last.as_ref();
    Some(BackupStatus {
        directory: backups.dir.clone(),
        last: last.map(ToString::to_string),
        time: last.map(|last| last.created),
        others: backups.others.iter().map(ToString::to_string).collect(),
    })
}
