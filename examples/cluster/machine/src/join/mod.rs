//! Joins additional machines to a cluster as nodes, and restarts nodes that have already joined.
//!
//! The API objects use kubeadm's names, so that an upstream kubelet finds what it expects.

mod ca_rotation;
pub(crate) mod discover;
pub(crate) mod failover;
mod former;
mod joined;
mod rbac;
mod role;
mod worker;

use std::ffi::OsString;
use std::path::Path;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::progress::Progress;
use kube_node::identity::{BootstrapToken, KeyHash};
use tokio_util::sync::CancellationToken;

use crate::ha::{self, CertificateKey, ControlPlaneMembership};
use crate::lifecycle::{self, RestartRequest, RunningMachine};
use crate::maintenance::state::DataDirState;
use crate::procedure::join::JoinOutcome;
use crate::{MachineConfig, data_dir, encryption, maintenance, pki, procedure, start};

pub(crate) use ca_rotation::wait_for_ca_change;
pub(crate) use discover::ADVICE;
pub(crate) use former::{FORMER_JOIN_FILE, save_former_settings, with_former_settings};
pub(crate) use joined::JoinRecord;
pub use joined::saved_log_flags;
pub(crate) use rbac::{APPROVER, BOOTSTRAPPERS, allow_joining, publish_cluster_info};
pub(crate) use role::{LeaveMarker, MachineRole, PersistedJoinState, refuse_joined};

/// Identifies the cluster to join. A machine that has already joined can omit all of it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct JoinRequest {
    /// The API server's address, as `HOST[:PORT]`.
    pub address: Option<String>,
    /// The bootstrap token.
    pub token: Option<BootstrapToken>,
    /// The hash of the cluster CA's public key.
    pub ca_hash: Option<KeyHash>,
    /// The key that decrypts the cluster's shared keys. If set, the machine joins as a control plane node.
    pub certificate_key: Option<CertificateKey>,
    /// The arguments with which the process re-executes itself after joining. Set this if the original
    /// command line exposes the token to every user of the host.
    pub restart_arguments: Option<Vec<OsString>>,
    /// Lets a worker rejoin under a new CA, even if it cannot verify that the cluster is the one that it
    /// originally joined.
    pub force: bool,
    /// Runs the checks and prints the steps without changing anything.
    pub dry_run: bool,
}

/// Joins this machine to a cluster as a node, or resumes an earlier join, and runs until `shutdown`.
/// Containers keep running after shutdown.
///
/// The machine persists its [`node`](MachineConfig::node), [`roles`](MachineConfig::roles) and
/// [`maintenance`](MachineConfig::maintenance) settings. Only a control plane node may change
/// [cluster-wide](MachineConfig::cluster) settings. The machine inherits its
/// [`ranges`](MachineConfig::ranges) and [`control_plane`](MachineConfig::control_plane) settings from the
/// cluster.
///
/// # Errors
/// Fails if the cluster cannot be reached or verified, or if a component fails to start or fails later.
pub async fn join(
    mut machine: MachineConfig,
    request: JoinRequest,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    let inspected = DataDir::inspect(&dir)?;
    inspected.check()?;
    DataDirState::read(&dir)?;
    data_dir::refuse_copy_of_running(&dir)?;
    // A joined machine has its runtime among its remembered settings.
    if !has_joined(&dir) {
        data_dir::runtime::load_into(&mut machine);
    }

    machine.validate()?;
    machine.maintenance = machine.maintenance.or_stored(&dir)?;
    let next = shutdown.run_until_cancelled(Box::pin(procedure::join::run(&machine, &request))).await;
    match next.ok_or("interrupted while starting")?? {
        JoinOutcome::Nothing => Ok(()),
        JoinOutcome::StartOwnCluster => start::run(machine, shutdown).await,
        JoinOutcome::StartNode { joined, lock } => {
            let _lock = lock.hold_until_exit();
            lifecycle::run(shutdown, async |supervisor, progress| {
                let started = start(machine, *joined, &request, supervisor, progress).await;
                inspected.record_created();
                started
            })
            .await
        }
    }
}

/// Whether the machine with this data directory has joined a cluster, and so is started by [`join`].
pub fn has_joined(data_dir: &Path) -> bool {
    data_dir.join(joined::FILE).exists()
}

async fn start(
    requested: MachineConfig,
    joined: JoinRecord,
    request: &JoinRequest,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<RunningMachine, Failure> {
    let name = joined.node_name.clone();
    let server = joined.server.clone();
    let (machine, assembly) = match ControlPlaneMembership::read(&requested.data_dir)? {
        Some(membership) => {
            request.hide_token()?;
            let mut machine = control_plane_config(requested, &joined)?;
            maintenance::prepare(&machine).await?;
            if !membership.votes {
                encryption::fetch(&machine, &pki::admin_client(&machine, &joined.server).await?).await?;
            }
            let control_plane = start::start_control_plane(&mut machine, None, supervisor, progress).await?;
            progress.say(&format!("\n  export KUBECONFIG={}", machine.kubeconfig().display()));
            (machine, control_plane.assembly)
        }
        None => worker::start(requested, joined, request, supervisor, progress).await?,
    };
    progress.say(&format!(
        "\n  This machine is the node {name} of {server}.\n\n  Ctrl-C stops the kubelet; containers keep running, and `cluster join` adopts them. `cluster leave` removes the node."
    ));
    let stop_message =
        "stopping; containers keep running, and `cluster join` with the same --data-dir adopts them"
            .to_owned();
    Ok(RunningMachine { machine, assembly, stop_message })
}

/// Builds the configuration of a joined control plane node. Cluster-wide settings keep their requested values
/// until startup merges them.
fn control_plane_config(requested: MachineConfig, joined: &JoinRecord) -> Result<MachineConfig, Failure> {
    let cluster = requested.cluster.clone();
    ha::with_membership(MachineConfig { cluster, ..joined.apply(requested) })
}

impl JoinRequest {
    pub(crate) fn discovery_params(&self) -> Option<discover::DiscoveryParams<'_>> {
        Some(discover::DiscoveryParams {
            address: self.address.as_deref()?,
            token: self.token.as_ref()?,
            ca_hash: self.ca_hash?,
        })
    }

    /// Requests a restart without the bootstrap token on the command line, because the token may stay valid
    /// long after the join. Called once the machine can start without the token.
    fn hide_token(&self) -> Result<(), Failure> {
        self.restart_arguments
            .clone()
            .map_or(Ok(()), |arguments| Err(RestartRequest::with_arguments(arguments)))
    }
}
