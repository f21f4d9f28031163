//! Upgrades the emulated Kubernetes version of a running cluster. Every control plane node picks up the new
//! version automatically.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Resource, ResourceExt};
use kube_api::{ApiServer, Level};
use kube_api_storage::level::ClusterVersionRecord;
use kube_cluster_backup::BackupReason;
use kube_cluster_compose::{Failure, explained, objects};
use kube_cluster_programs::failure::{Error, Refusal};
use kube_cluster_programs::{process_state, state_dir};
use kube_store::MemoryStore;

use crate::components::admin_client::admin_client;
use crate::components::control_plane::version::{LocalStoreClient, served_version};
use crate::components::ha::{self, internal_ip, retry};
use crate::components::health::MachineHealth;
use crate::config::{MachineConfig, MaintenanceConfig, StoreChoice};
use crate::procedures::backup;
use crate::procedures::report::{Report, Reporter};
use crate::resolve::specs::ControlPlaneArguments;
use crate::state::history::DataDirState;
use crate::state::membership::ControlPlaneMembership;
use crate::state::pki;

/// How long an API server may take to report its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// Upgrades the emulated Kubernetes version that the cluster serves. Downgrades are refused.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VersionUpgradeProcedure {
    /// The data directory of a running control plane node.
    pub data_dir: PathBuf,
    /// The target Kubernetes version.
    pub version: Level,
    /// Proceeds even if a control plane node is down or runs a different build, which may not support the version.
    pub force: bool,
    /// Reports the steps without applying them.
    pub dry_run: bool,
}

#[derive(Clone, Debug)]
enum VersionUpgradePlanInput {
    Worker,
    Stopped,
    /// The store is in memory, an external etcd, or a custom backend.
    OtherStore,
    Running {
        stored: Level,
        /// The reason why the cluster would not work at the new version, if any.
        obstacle: Option<String>,
        /// The cluster's API servers, starting with this machine's.
        servers: Vec<ApiServerInfo>,
    },
}

#[derive(Clone, Debug)]
struct ApiServerInfo {
    node: String,
    url: String,
    /// The version that the API server serves, or `None` if it does not respond.
    served_version: Option<Level>,
    build: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
enum VersionUpgradeStep {
    Backup,
    Store(Level),
    Await { node: String, url: String, version: Level },
}

impl fmt::Display for VersionUpgradeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backup => f.write_str("take a backup"),
            Self::Store(version) => write!(f, "store the version {version}"),
            Self::Await { node, version, .. } => write!(f, "wait until {node} serves {version}"),
        }
    }
}

fn plan(
    facts: &VersionUpgradePlanInput,
    version: Level,
    force: bool,
) -> Result<Vec<VersionUpgradeStep>, Refusal> {
    let (stored, obstacle, servers) = match facts {
        VersionUpgradePlanInput::Worker => {
            return Err(Refusal::Final(
                "this machine has no control plane: run this on a control plane node".into(),
            ));
        }
        VersionUpgradePlanInput::Stopped => {
            return Err(Refusal::Final(
                "the cluster is not running here: start it, or start it with --emulated-version".into(),
            ));
        }
        VersionUpgradePlanInput::OtherStore => {
            return Err(Refusal::Final(
                "the store is not in this data directory: start every API server with --emulated-version"
                    .into(),
            ));
        }
        VersionUpgradePlanInput::Running { stored, obstacle, servers } => (*stored, obstacle, servers),
    };
    if version < stored {
        return Err(Refusal::Final(format!(
            "the cluster is at {stored}, and a version is never lowered: restore a backup from before"
        )));
    }

    let mut steps = Vec::new();
    if version > stored {
        if let Some(obstacle) = obstacle {
            return Err(Refusal::Final(obstacle.clone()));
        }
        if !force {
            check_servers(servers)?;
        }
        steps = vec![VersionUpgradeStep::Backup, VersionUpgradeStep::Store(version)];
    }

    // If the version is stored already, an interrupted run has left only the waiting.
    for ApiServerInfo { node, url, served_version, .. } in servers {
        if served_version.is_some_and(|served| served < version) {
            steps.push(VersionUpgradeStep::Await { node: node.clone(), url: url.clone(), version });
        }
    }
    Ok(steps)
}

/// Checks that all API servers respond and run the same build, because one that does not support the stored
/// version refuses to start.
fn check_servers(servers: &[ApiServerInfo]) -> Result<(), Refusal> {
    if let Some(down) = servers.iter().find(|server| server.served_version.is_none()) {
        return Err(Refusal::NeedsForce(format!(
            "cannot tell whether {} knows that version, since it does not answer: start it, or use --force",
            down.node
        )));
    }

    if let Some((own, peers)) = servers.split_first()
        && let Some(other) = peers.iter().find(|peer| peer.build != own.build)
    {
        return Err(Refusal::NeedsForce(format!(
            "{} runs another build than this machine: upgrade every machine first, or use --force",
            other.node
        )));
    }
    Ok(())
}

impl VersionUpgradeProcedure {
    /// Creates the procedure with `force` and `dry_run` off.
    pub fn new(data_dir: PathBuf, version: Level) -> Self {
        Self { data_dir, version, force: false, dry_run: false }
    }

    /// Upgrades the version, and returns once every reachable control plane node serves it.
    ///
    /// # Errors
    /// Fails if a node does not serve the new version within three minutes. A refusal changes nothing, and has the kind
    /// `NeedsForce` if `force` overrides it.
    pub async fn execute(self) -> Result<Report, Error> {
        let reporter = Reporter::logged();
        // The check of the feature gates would print notes.
        process_state::with_logged_notes(Box::pin(self.perform(&reporter))).await?;
        Ok(reporter.finish())
    }

    pub(crate) async fn perform(self, reporter: &Reporter) -> Result<(), Failure> {
        let steps = plan(&self.observe().await?, self.version, self.force)
            .map_err(|refusal| refusal.with_suffix("; nothing was changed"))?;
        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            apply(&self.data_dir, step, reporter).await?;
        }

        if !self.dry_run {
            reporter.say(&format!("the cluster is at {}", self.version));
        }
        Ok(())
    }

    async fn observe(&self) -> Result<VersionUpgradePlanInput, Failure> {
        let dir = &self.data_dir;
        let state = DataDirState::read(&self.data_dir)?;
        if !dir.join("pki/ca.crt").exists() {
            return Ok(VersionUpgradePlanInput::Worker);
        } else if state_dir::holder(dir).is_none() {
            return Ok(VersionUpgradePlanInput::Stopped);
        } else if state.external_store || !state.has_store {
            return Ok(VersionUpgradePlanInput::OtherStore);
        }

        let LocalStoreClient { store, .. } = &LocalStoreClient::open(dir).await?;
        let record = ClusterVersionRecord::read(store).await?;
        let checked = match record.check_raise(store, self.version).await {
            Ok(()) => check_features(state.api_features, self.version).await,
            Err(error) => Err(error.into()),
        };
        let obstacle = checked.err().map(|error| explained(&*error));

        let servers = list_api_servers(dir, state.server).await?;
        Ok(VersionUpgradePlanInput::Running { stored: record.level().unwrap_or_default(), obstacle, servers })
    }
}

/// Validates this machine's feature gates, which the new version may have locked, by building an in-memory
/// API server with them.
async fn check_features(arguments: Vec<String>, version: Level) -> Result<(), Failure> {
    let mut machine = MachineConfig::new("/nonexistent");
    machine.control_plane.store = StoreChoice::Memory;
    machine.roles.kube_apiserver_arg = arguments;
    let options = ControlPlaneArguments::new(&machine).api_server_options()?;
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).config(options.config()?);
    options.apply(builder).await?.builder.level(version).build().await?;
    Ok(())
}

/// Asks this machine's API server, and those of the other control plane nodes, which version they serve.
async fn list_api_servers(dir: &Path, own_url: String) -> Result<Vec<ApiServerInfo>, Failure> {
    let admin = admin_client(dir).await?;
    let machine = MachineConfig::stored(dir)?;

    let mut urls = vec![(machine.node_name(), own_url)];
    let mut builds = BTreeMap::new();
    if let Some(membership) = ControlPlaneMembership::read(dir)? {
        let nodes = objects::all::<Node>(&admin).list(&ListParams::default().labels(ha::LABEL)).await?;
        builds = reported_builds(&nodes.items);
        for node in &nodes.items {
            if node.name_any() != membership.node
                && let Some(ip) = internal_ip(node)
            {
                urls.push((node.name_any(), membership.server(ip)));
            }
        }
    }

    let probes: Vec<_> =
        urls.into_iter().map(|(node, url)| probe_server(&machine, node, url, &builds)).collect();
    Ok(join_all(probes).await)
}

async fn probe_server(
    machine: &MachineConfig,
    node: String,
    url: String,
    builds: &BTreeMap<String, String>,
) -> ApiServerInfo {
    // The plan decides whether a server that does not respond is an obstacle.
    let served_version = fetch_served_version(machine, &url).await.ok();
    let build = builds.get(&node).cloned();
    ApiServerInfo { node, url, served_version, build }
}

async fn fetch_served_version(machine: &MachineConfig, url: &str) -> Result<Level, Failure> {
    let request = async { served_version(&pki::admin_client(&machine.data_dir, url).await?).await };
    tokio::time::timeout(VERSION_TIMEOUT, request).await?
}

/// Returns each node's build. A static pod's image ID would differ between machines that run the same one.
fn reported_builds<K: Resource>(nodes: &[K]) -> BTreeMap<String, String> {
    let mut builds = BTreeMap::new();
    for node in nodes {
        if let Some(health) = MachineHealth::of_node(node.meta()) {
            builds.insert(node.name_any(), health.build);
        }
    }
    builds
}

async fn apply(dir: &Path, step: VersionUpgradeStep, reporter: &Reporter) -> Result<(), Failure> {
    match step {
        VersionUpgradeStep::Backup => {
            let config = MaintenanceConfig::stored(dir)?;
            backup::take_before_change(dir, &config, BackupReason::Manual, reporter).await?;
        }
        VersionUpgradeStep::Store(version) => {
            let LocalStoreClient { store, .. } = &LocalStoreClient::open(dir).await?;
            ClusterVersionRecord::read(store).await?.raise(store, version).await?;
        }
        VersionUpgradeStep::Await { node, url, version } => {
            let machine = MachineConfig::stored(dir)?;
            retry(|| check_serves(&machine, &node, &url, version)).await?;
            reporter.say(&format!("{node} serves {version}"));
        }
    }
    Ok(())
}

/// Fails unless the API server of `node` serves at least `version`.
async fn check_serves(machine: &MachineConfig, node: &str, url: &str, version: Level) -> Result<(), Failure> {
    let served = fetch_served_version(machine, url).await?;
    if served < version {
        return Err(format!("{node} still serves {served}: restart its `cluster`, and run this again").into());
    }
    Ok(())
}
