//! Takes a machine out of the cluster that it has joined.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::DeleteParams;
use kube::config::Kubeconfig;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::{StateDir, holder};
use kube_cluster_programs::{client, json_file, reach};
use rustix::process::{Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::drain::drain;
use super::leave_control_plane::leave_control_plane;
use crate::ha::Membership;
use crate::join::Joined;
use crate::{MachineConfig, clean};

/// How long the node's process may take to end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Takes a machine out of its cluster.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Leave {
    /// The machine's data directory.
    pub data_dir: std::path::PathBuf,
    /// How long to wait for the drain, in seconds.
    pub timeout: u64,
    /// Leave even if the drain fails or the cluster is unreachable.
    pub force: bool,
}

impl Leave {
    /// Runs the procedure.
    pub async fn run(self) -> Result<(), Failure> {
        leave(&self).await
    }
}

/// Moves the node's pods elsewhere, ends it, and takes back what was changed on this machine.
async fn leave(leave: &Leave) -> Result<(), Failure> {
    let dir = leave.data_dir.as_path();
    let (name, server) = match (Membership::read(dir)?, Joined::read(dir)?) {
        (Some(membership), _) => (membership.node.clone(), leave_control_plane(leave, &membership).await?),
        (None, Some(joined)) => {
            let client = unless_forced(leave, &joined.server, as_node(&joined, dir).await)?;
            let _ours = drain_and_delete(leave, &joined.node_name, &joined.server, client).await?;
            forget(&joined.apply(MachineConfig::new(dir))).await?;
            (joined.node_name, joined.server)
        }
        (None, None) => {
            let dir = dir.display();
            return Err(
                format!("{dir} has joined no cluster; `cluster --clean` is for a first machine").into()
            );
        }
    };
    Progress::new().say(&format!("{name} has left {server}"));
    Ok(())
}

async fn as_node(joined: &Joined, dir: &Path) -> Result<Client, Failure> {
    let config = client::config(Kubeconfig::read_from(dir.join("kubelet.kubeconfig"))?).await?;
    Ok(joined.servers().await?.client(config))
}

/// Empties the node, ends its kubelet and deletes it; the folder, which the kubelet had.
pub(super) async fn drain_and_delete(
    leave: &Leave,
    name: &str,
    server: &str,
    client: Option<Client>,
) -> Result<StateDir, Failure> {
    let (held, mut progress) = (StateDir::open(&leave.data_dir).ok(), Progress::new());
    // Without its agent nothing ends in good order, and others' pods come in the place of these once the node is gone.
    if let (None, Some(client)) = (&held, &client) {
        progress.say(&format!("draining node {name}"));
        unless_forced(leave, server, drain(client, name, Duration::from_secs(leave.timeout)).await)?;
        progress.ready("pods", "none is left");
    }
    let held = match held {
        Some(held) => held,
        None => stop(&leave.data_dir).await?,
    };
    if let Some(client) = &client {
        unless_forced(leave, server, delete(client, name).await)?;
    }
    Ok(held)
}

async fn forget(machine: &MachineConfig) -> Result<(), Failure> {
    clean::clean_locked(machine).await?;
    // First what says that there is something to leave: the rest is in nobody's way.
    Joined::forget(&machine.data_dir)?;
    ["kubelet.kubeconfig", "kubelet/pki"]
        .iter()
        .try_for_each(|file| json_file::remove(&machine.data_dir.join(file)))
}

/// What has been done or got; nothing if that did not work and is to be passed over.
pub(super) fn unless_forced<T>(
    leave: &Leave,
    server: &str,
    done: Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let error = match done {
        Ok(done) => return Ok(Some(done)),
        Err(error) => error,
    };
    let why = reach::explained(&*error);
    if !leave.force {
        return Err(
            format!("the machine is still a node of {server}: {why} (use --force to leave anyway)").into()
        );
    }
    Progress::new().say(&format!("  continuing: {why}"));
    Ok(None)
}

/// Ends the process that has the folder, and takes that.
async fn stop(dir: &Path) -> Result<StateDir, Failure> {
    let process =
        holder(dir).ok_or_else(|| format!("another process uses {}: stop it first", dir.display()))?;
    kill_process(process, Signal::TERM).map_err(|error| format!("stopping the kubelet: {error}"))?;
    let began = Instant::now();
    loop {
        match StateDir::open(dir) {
            Ok(held) => return Ok(held),
            Err(error) if began.elapsed() > TIMEOUT => return Err(error),
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn delete(client: &Client, name: &str) -> Result<(), Failure> {
    match objects::all::<Node>(client).delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        deleted => Ok(deleted.map(drop)?),
    }
}
