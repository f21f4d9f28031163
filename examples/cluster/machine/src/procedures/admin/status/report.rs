//! Gathers the status of this machine and, on a control plane node, of all others.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_api::pki::Rotation;
use kube_cluster_compose::{CONTROL_PLANE_LABEL, Failure, objects};
use kube_cluster_programs::{reach, state_dir};
use serde::Serialize;

use crate::components::admin_client::admin_client;
use crate::components::health::facts::{ApiFailure, FileFacts, MachineFacts, StoreFacts};
use crate::components::health::{Condition, MachineHealth, Reason, checks, observe, printable, socket};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;
use crate::host::severity::Severity;
use crate::procedures::error::Error;
use crate::resolve::specs::HealthSpec;
use crate::state::history::DataDirState;
use crate::state::joined::JoinRecord;
use crate::state::last_runtime::LastRuntime;

const TIMEOUT: Duration = Duration::from_secs(20);
const LIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of machines that are asked directly, since their annotations are stale while the store refuses writes.
const MAX_LIVE_MACHINES: usize = 20;

/// The output of `cluster status`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusReport {
    /// Whether no condition is an error.
    pub healthy: bool,
    /// This machine's node name.
    pub node: String,
    /// This machine's process.
    pub process: ProcessStatus,
    /// Whether this machine's containers are simulated.
    pub simulated: bool,
    /// This machine's certificates.
    pub certificates: CertificateStatus,
    /// The backups, if this machine takes any.
    pub backup: Option<BackupStatus>,
    /// The store, if this machine has one that responds.
    pub store: Option<StoreFacts>,
    /// The API server's version, if it responds.
    pub api_server_version: Option<String>,
    /// All machines on a control plane node, and only this one on a worker.
    pub machines: Vec<MachineStatus>,
    /// The faults of those machines.
    pub conditions: Vec<NodeCondition>,
}

/// The status of a machine's process.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ProcessStatus {
    /// Whether it runs.
    pub state: ProcessState,
    /// The build that runs, or ran last.
    pub build: String,
}

/// The state of a machine's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ProcessState {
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
#[non_exhaustive]
pub struct CertificateStatus {
    /// The number of certificates.
    pub count: usize,
    /// The earliest expiry.
    pub valid_until: Option<Timestamp>,
    /// The last completed step of a key rotation in progress.
    pub rotation: Option<String>,
}

/// A summary of a machine's backups.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BackupStatus {
    /// The backup directory.
    pub directory: PathBuf,
    /// The file name of the newest backup.
    pub last: Option<String>,
    /// When the newest backup was taken.
    pub time: Option<Timestamp>,
}

/// The status of one machine of the cluster.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MachineStatus {
    /// The node name.
    pub name: String,
    /// Whether the Node is ready.
    pub ready: bool,
    /// The version that the kubelet reports.
    pub kubelet_version: Option<String>,
    /// The build of its program, if known.
    pub build: Option<String>,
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
        Ok(Self::gather(dir).await?)
    }

    pub(crate) async fn gather(dir: &Path) -> Result<Self, Failure> {
        let state = DataDirState::read(dir)?;
        let machine = MachineConfig::stored(dir)?;
        let (process, reported) = process(dir, state).await;
        let (mut facts, client) = facts(&machine).await;
        if process.state == ProcessState::Stopped {
            facts.files.backups.iter_mut().for_each(|backups| backups.running_since = None);
        }

        let mut report = Self {
            healthy: true,
            node: machine.node_name(),
            simulated: LastRuntime::read(dir).is_some_and(|runtime| runtime.is_simulated()),
            certificates: certificates(dir, &facts.files),
            backup: backup(&facts.files),
            store: facts.store.iter().flatten().next().cloned(),
            api_server_version: None,
            machines: Vec::new(),
            conditions: Vec::new(),
            process,
        };

        report.add(&machine.node_name(), [reported, checks::machine(&facts)].concat());
        if let (Some(client), Some(Ok(_))) = (client, &facts.api)
            && let Err(error) = observe::within(TIMEOUT, report.add_cluster(dir, &client)).await
        {
            let cause = format!("the nodes cannot be listed: {}", reach::explained(&*error));
            report.add(&machine.node_name(), vec![Reason::ApiServerUnreachable.because(cause)]);
        }
        Ok(report)
    }

    /// Adds conditions, except those that repeat or merely follow from an earlier one.
    fn add(&mut self, node: &str, conditions: Vec<Condition>) {
        for condition in conditions {
            let is_cluster_wide = [Reason::VersionSkew, Reason::BuildSkew, Reason::MemberUnreachable]
                .iter()
                .any(|it| condition.is(*it));
            let is_repeated = self.conditions.iter().any(|known| {
                known.condition.reason == condition.reason
                    && (known.node == node || (is_cluster_wide && known.condition.cause == condition.cause))
            });
            let follows_from_stop = self.process.state == ProcessState::Stopped
                && node == self.node
                && (condition.is(Reason::StoreUnavailable) || condition.is(Reason::ApiServerUnreachable));

            if !is_repeated && !follows_from_stop {
                self.healthy &= condition.severity != Severity::Error;
                self.conditions.push(NodeCondition { node: node.to_owned(), condition });
            }
        }
    }

    async fn add_cluster(&mut self, dir: &Path, client: &Client) -> Result<(), Failure> {
        self.api_server_version = Some(client.apiserver_version().await?.git_version);
        let api = objects::all::<Node>(client);
        let mut nodes = match observe::is_control_plane(dir) {
            true => api.list(&Default::default()).await?.items,
            false => Vec::from_iter(api.get_opt(&self.node).await?),
        };
        nodes.sort_by_key(|node| !node.labels().contains_key(CONTROL_PLANE_LABEL));

        let requests = nodes.iter().enumerate().map(|(position, node)| {
            let is_asked = position < MAX_LIVE_MACHINES && node.name_any() != self.node;
            machine_health(node, is_asked.then_some(client))
        });
        let requests = Vec::from_iter(requests);
        for (node, health) in nodes.iter().zip(join_all(requests).await) {
            self.add_machine(node, health);
        }
        Ok(())
    }

    fn add_machine(&mut self, node: &DynamicObject, health: Option<MachineHealth>) {
        let name = node.name_any();
        let status = &node.data["status"];
        let mut conditions = checks::node(status);
        let mut build = None;
        let ready = !conditions.iter().any(|condition| condition.is(Reason::NodeNotReady));

        if name == self.node {
            build = Some(self.process.build.clone());
        } else if let Some(health) = health {
            build = Some(health.build);
            // The Node's own conditions are newer than the machine's copy of them.
            let own =
                health.conditions.into_iter().filter(|it| !["node", "network"].contains(&it.part.as_str()));
            conditions.extend(own);
        }

        self.add(&name, conditions);
        let kubelet_version = status["nodeInfo"]["kubeletVersion"].as_str().map(printable);
        self.machines.push(MachineStatus { name, ready, kubelet_version, build });
    }
}

/// Returns the state of the machine's process, and the conditions that only it knows.
async fn process(dir: &Path, state: DataDirState) -> (ProcessStatus, Vec<Condition>) {
    let mut build = state.version;
    let not_ready = |cause: String| vec![Reason::ProcessNotReady.because(cause)];

    let (state, conditions) = match (state_dir::holder(dir), socket::read(dir).await) {
        (None, _) => {
            let cause = format!("no `cluster` runs with {}", dir.display());
            (ProcessState::Stopped, vec![Reason::ProcessStopped.because(cause)])
        }
        (Some(_), Ok(Some(health))) => {
            build = health.build;
            (ProcessState::Running, health.conditions)
        }
        (Some(_), Ok(None)) if state.is_ready => (ProcessState::Running, Vec::new()),
        (Some(_), Ok(None)) => (ProcessState::Starting, not_ready("`cluster` is not ready".to_owned())),
        (Some(_), Err(error)) => (ProcessState::Running, not_ready(format!("`cluster` hangs: {error}"))),
    };
    (ProcessStatus { state, build }, conditions)
}

async fn facts(machine: &MachineConfig) -> (MachineFacts, Option<Client>) {
    let client = own_client(&machine.data_dir).await;
    let usable = client.as_ref().ok().and_then(Option::as_ref);
    let spec = HealthSpec::new(machine, &LocalNode::detect(machine));
    let mut facts = observe::machine(&spec, usable).await;
    if let Err(error) = &client {
        facts.api = Some(Err(ApiFailure::Rejected(reach::explained(&**error))));
    }
    (facts, client.ok().flatten())
}

/// Returns a client with the machine's own credentials, or `None` if it belongs to no cluster.
async fn own_client(dir: &Path) -> Result<Option<Client>, Failure> {
    if observe::is_control_plane(dir) {
        return admin_client(dir).await.map(Some);
    }
    let Some(joined) = JoinRecord::read(dir)? else { return Ok(None) };
    joined.node_client(dir).await.map(Some)
}

/// Asks a machine for its health through `client`, and falls back to its annotation.
async fn machine_health(node: &DynamicObject, client: Option<&Client>) -> Option<MachineHealth> {
    let published = MachineHealth::of_node(&node.metadata)?;
    let Some(client) = client else { return Some(published) };
    let path = format!("/api/v1/nodes/{}/proxy/healthz/machine", node.name_any());
    let live = observe::within(LIVE_TIMEOUT, observe::get(client, &path)).await;
    Some(live.ok().and_then(|json| MachineHealth::parse(&json)).unwrap_or(published))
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
    })
}
