//! Further machines: how they become nodes of a cluster, and start again as such.
//!
//! The objects have the names that kubeadm gives them, so that a stock kubelet finds the same.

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

use kube_cluster_compose::{Failure, Supervisor};
use kube_cluster_programs::progress::Progress;
use kube_node::identity::{BootstrapToken, KeyHash};
use tokio_util::sync::CancellationToken;

use crate::ha::{self, CertificateKey, Membership};
use crate::lifecycle::{self, Restart, Running};
use crate::maintenance::state::State;
use crate::procedure::join::Next;
use crate::{MachineConfig, encryption, maintenance, pki, procedure, start};

pub(crate) use ca_rotation::trust_changed;
pub(crate) use discover::ADVICE;
pub(crate) use former::{FORMER_JOIN_FILE, keep_settings, with_former_settings};
pub(crate) use joined::Joined;
pub(crate) use rbac::{APPROVER, BOOTSTRAPPERS, allow_joining, announce};
pub(crate) use role::{Departure, Records, Role, refuse_joined};

/// The cluster to join. A machine that has joined needs none of it again.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct JoinRequest {
    /// The API server, as `HOST[:PORT]`.
    pub address: Option<String>,
    /// The bootstrap token.
    pub token: Option<BootstrapToken>,
    /// The hash of the cluster's CA.
    pub ca_hash: Option<KeyHash>,
    /// The key that decrypts the cluster's keys. With it the machine becomes a control plane node.
    pub certificate_key: Option<CertificateKey>,
    /// For a process whose arguments show the token to every user of the host: once it has joined, it starts again with these.
    pub restart_arguments: Option<Vec<OsString>>,
    /// Lets a worker enroll again under a new CA, although the cluster has no record that shows it to be the same one.
    pub force: bool,
    /// Only check, and print the steps.
    pub dry_run: bool,
}

/// Makes this machine a node of a cluster, or resumes as that, and runs until `shutdown`. Containers outlive that.
///
/// The machine remembers its [`node`](MachineConfig::node), [`roles`](MachineConfig::roles) and
/// [`maintenance`](MachineConfig::maintenance) settings. Only a control plane node may change [cluster-wide](MachineConfig::cluster) ones.
/// The cluster decides its [`ranges`](MachineConfig::ranges) and [`control_plane`](MachineConfig::control_plane) settings.
///
/// # Errors
/// If the cluster can't be reached or verified, a component does not start, or one fails later.
pub async fn join(
    mut machine: MachineConfig,
    request: JoinRequest,
    shutdown: CancellationToken,
) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    State::read(&dir)?;
    machine.validate()?;
    machine.maintenance = machine.maintenance.or_stored(&dir)?;
    let next = shutdown.run_until_cancelled(Box::pin(procedure::join::run(&machine, &request))).await;
    match next.ok_or("interrupted while starting")?? {
        Next::Nothing => Ok(()),
        Next::StartOwnCluster => start::run(machine, shutdown).await,
        Next::StartNode { joined, lock: _lock } => {
            lifecycle::run(shutdown, async |supervisor, progress| {
                start(machine, *joined, &request, supervisor, progress).await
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
    stated: MachineConfig,
    joined: Joined,
    request: &JoinRequest,
    supervisor: &Supervisor,
    progress: &mut Progress,
) -> Result<Running, Failure> {
    let (name, server) = (joined.node_name.clone(), joined.server.clone());
    let (machine, assembly) = match Membership::read(&stated.data_dir)? {
        Some(membership) => {
            request.hide_token()?;
            let mut machine = control_plane_config(stated, &joined)?;
            maintenance::prepare(&machine).await?;
            if !membership.votes {
                encryption::fetch(&machine, &pki::admin_of(&machine, &joined.server).await?).await?;
            }
            let control_plane = start::start_control_plane(&mut machine, None, supervisor, progress).await?;
            progress.say(&format!("\n  export KUBECONFIG={}", machine.kubeconfig().display()));
            (machine, control_plane.assembly)
        }
        None => worker::start(stated, joined, request, supervisor, progress).await?,
    };
    progress.say(&format!(
        "\n  This machine is the node {name} of {server}.\n\n  Ctrl-C stops the kubelet; containers keep running, and `cluster join` adopts them. `cluster leave` removes the node."
    ));
    let stop_message =
        "stopping; containers keep running, and `cluster join` with the same --data-dir adopts them"
            .to_owned();
    Ok(Running { machine, assembly, stop_message })
}

/// The cluster-wide settings stay as stated, until the start merges them.
fn control_plane_config(stated: MachineConfig, joined: &Joined) -> Result<MachineConfig, Failure> {
    let cluster = stated.cluster.clone();
    ha::with_membership(MachineConfig { cluster, ..joined.apply(stated) })
}

impl JoinRequest {
    pub(crate) fn invitation(&self) -> Option<discover::Invitation<'_>> {
        Some(discover::Invitation {
            address: self.address.as_deref()?,
            token: self.token.as_ref()?,
            ca_hash: self.ca_hash?,
        })
    }

    /// Called once the machine can start without the token, which may be valid for longer than it takes to join.
    fn hide_token(&self) -> Result<(), Failure> {
        self.restart_arguments.clone().map_or(Ok(()), |arguments| Err(Restart::with_arguments(arguments)))
    }
}
