//! Further machines: how they become nodes of a cluster, and start again as such.
//!
//! The objects have the names that kubeadm gives them, so that a stock kubelet finds the same.

mod ca_rotation;
mod discover;
mod enroll;
pub(crate) mod failover;
mod former;
mod joined;
mod rbac;
mod worker;

use std::ffi::OsString;
use std::path::Path;

use kube_cluster_compose::{Failure, Supervisor};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use kube_node::identity::{BootstrapToken, KeyHash};
use tokio_util::sync::CancellationToken;

use crate::ha::{self, CertificateKey, Membership};
use crate::lifecycle::{self, Restart, Running};
use crate::maintenance::state::State;
use crate::{MachineConfig, encryption, maintenance, pki, start};

pub(crate) use ca_rotation::trust_changed;
pub(crate) use former::{FORMER_JOIN_FILE, keep_settings, with_former_settings};
pub(crate) use joined::Joined;
pub(crate) use rbac::{APPROVER, BOOTSTRAPPERS, allow_joining, announce};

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
}

/// Makes this machine a node of a cluster, or resumes as that, and runs until `shutdown`. Containers outlive that.
///
/// The machine remembers its [`node`](MachineConfig::node), [`roles`](MachineConfig::roles) and
/// [`maintenance`](MachineConfig::maintenance) settings. Only a control plane node may change [cluster-wide](MachineConfig::cluster) ones.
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
    if dir.join("pki/ca.key").exists() && !has_joined(&dir) {
        if former::was_restored(&dir) {
            return start::run(machine, shutdown).await;
        }
        return Err(format!("{} belongs to this machine's own cluster: start `cluster` without `join`, or set --data-dir to another directory", dir.display()).into());
    }
    let _lock = StateDir::open(&dir)?;
    machine.maintenance = machine.maintenance.or_stored(&dir)?;
    machine.maintenance.store(&dir)?;
    lifecycle::run(shutdown, async |supervisor, progress| {
        start(machine, &request, supervisor, progress).await
    })
    .await
}

/// Whether the machine with this data directory has joined a cluster, and so is started by [`join`].
pub fn has_joined(data_dir: &Path) -> bool {
    data_dir.join(joined::FILE).exists()
}

async fn start(
    stated: MachineConfig,
    request: &JoinRequest,
    supervisor: &Supervisor,
    progress: &mut Progress,
) -> Result<Running, Failure> {
    let joined = enroll::enroll(&stated, request).await?;
    let (name, server) = (joined.node_name.clone(), joined.server.clone());
    let (machine, assembly) = match Membership::read(&stated.data_dir)? {
        Some(membership) => {
            joined.write(&stated.data_dir)?;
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
    /// Called once the machine can start without the token, which may be valid for longer than it takes to join.
    fn hide_token(&self) -> Result<(), Failure> {
        self.restart_arguments.clone().map_or(Ok(()), |arguments| Err(Restart::with_arguments(arguments)))
    }
}

/// Keeps a machine that has joined a cluster from starting one of its own in the same folder.
pub(crate) fn refuse_joined(dir: &Path) -> Result<(), Failure> {
    match Joined::read(dir)? {
        None => Ok(()),
        Some(joined) => Err(format!(
            "{} belongs to the node {} of {}: `cluster join` runs it, `cluster leave` ends that",
            dir.display(),
            joined.node_name,
            joined.server
        )
        .into()),
    }
}
