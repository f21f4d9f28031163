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
use super::joined::Joined;
use super::leave_control_plane::leave_control_plane;
use crate::command::LeaveFlags;
use crate::ha::Membership;
use crate::{Flags, clean};

/// How long the node's process may take to end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Moves the node's pods elsewhere, ends it, and takes back what was changed on this machine.
pub(crate) async fn leave(flags: LeaveFlags) -> Result<(), Failure> {
    let dir = flags.data_dir.as_path();
    let (name, server) = match (Membership::read(dir)?, Joined::read(dir)?) {
        (Some(membership), joined) => {
            (membership.node.clone(), leave_control_plane(&flags, &membership, joined).await?)
        }
        (None, Some(joined)) => {
            let client = unless_forced(&flags, &joined.server, as_node(&joined, dir).await)?;
            let _ours = drain_and_delete(&flags, &joined.node_name, &joined.server, client).await?;
            forget(&joined.flags(dir)?).await?;
            (joined.node_name, joined.server)
        }
        (None, None) => {
            let dir = dir.display();
            return Err(
                format!("{dir} has joined no cluster; `cluster --clean` is for a first machine").into()
            );
        }
    };
    crate::service::uninstall_for(dir).await?;
    Progress::new().say(&format!("{name} has left {server}"));
    Ok(())
}

async fn as_node(joined: &Joined, dir: &Path) -> Result<Client, Failure> {
    let config = client::config(Kubeconfig::read_from(dir.join("kubelet.kubeconfig"))?).await?;
    Ok(joined.servers().await?.client(config))
}

/// Empties the node, ends its kubelet and deletes it; the folder, which the kubelet had.
pub(super) async fn drain_and_delete(
    flags: &LeaveFlags,
    name: &str,
    server: &str,
    client: Option<Client>,
) -> Result<StateDir, Failure> {
    let (held, mut progress) = (StateDir::open(&flags.data_dir).ok(), Progress::new());
    // Without its agent nothing ends in good order, and others' pods come in the place of these once the node is gone.
    if let (None, Some(client)) = (&held, &client) {
        progress.say(&format!("draining node {name}"));
        unless_forced(flags, server, drain(client, name, Duration::from_secs(flags.timeout)).await)?;
        progress.ready("pods", "none is left");
    }
    let held = match held {
        Some(held) => held,
        None => stop(&flags.data_dir).await?,
    };
    if let Some(client) = &client {
        unless_forced(flags, server, delete(client, name).await)?;
    }
    Ok(held)
}

async fn forget(flags: &Flags) -> Result<(), Failure> {
    clean::clean(flags).await?;
    // First what says that there is something to leave: the rest is in nobody's way.
    Joined::forget(&flags.data_dir)?;
    ["kubelet.kubeconfig", "kubelet/pki"]
        .iter()
        .try_for_each(|file| json_file::remove(&flags.data_dir.join(file)))
}

/// What has been done or got; nothing if that did not work and is to be passed over.
pub(super) fn unless_forced<T>(
    flags: &LeaveFlags,
    server: &str,
    done: Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let error = match done {
        Ok(done) => return Ok(Some(done)),
        Err(error) => error,
    };
    let why = reach::explained(&*error);
    if !flags.force {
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
