//! Further machines: what a cluster tells them, how they become its nodes, and how they leave.
//!
//! The objects have the names that kubeadm gives them, so that a stock kubelet finds the same. The joined machine runs what the first one does for
//! itself as a node, each part under the node's own name.

mod ca_rotation;
mod discover;
mod drain;
mod failover;
mod joined;
mod leave;
mod leave_control_plane;
mod node;
mod publish;
mod settings;
mod token;

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use tokio_util::sync::CancellationToken;

use super::command::JoinFlags;
use super::ha::{Membership, SharedKeys};
use super::lifecycle::start_again;
use super::{
    Flags, Parts, beside_control_plane, control_plane, encryption, fence, ha, host_setup, lifecycle, pki,
    static_pods,
};
use joined::Joined;

pub(super) use ca_rotation::trust_changed;
pub(super) use leave::leave;
pub(super) use publish::{APPROVER, announce, publish};
pub(super) use settings::published_ranges;
pub(super) use token::TokenCommand;

/// Makes this machine a node, and runs that node until `shutdown`.
pub(super) async fn run(flags: JoinFlags, shutdown: CancellationToken) -> Result<(), Failure> {
    let dir = flags.data_dir.clone();
    if dir.join("pki/ca.key").exists() && Joined::read(&dir)?.is_none() {
        return Err(format!(
            "{} belongs to this machine's own cluster: set --data-dir to another directory",
            dir.display()
        )
        .into());
    }
    let _ours = StateDir::open(&dir)?;
    let start = async |parts: &mut Parts, progress: &mut Progress| start(&flags, parts, progress).await;
    let stop_message =
        "stopping; containers keep running, and `cluster join` with the same --data-dir adopts them";
    lifecycle::live(shutdown, start, |_| stop_message.to_owned()).await
}

async fn start(flags: &JoinFlags, parts: &mut Parts, progress: &mut Progress) -> Result<Flags, Failure> {
    let joined = match Joined::read(&flags.data_dir)? {
        Some(joined) => discover::again(joined, flags).await?,
        None => discover::discover(flags).await?,
    };
    match flags.control_plane || Membership::read(&flags.data_dir)?.is_some() {
        true => with_control_plane(&joined, flags, parts, progress).await?,
        false => as_node(joined.clone(), flags, parts, progress).await?,
    }
    progress.say(&format!(
        "\n  This machine is the node {} of {}.\n\n  Ctrl-C stops the kubelet; containers keep running, and `cluster join` adopts them. `cluster leave` removes the node.",
        joined.node_name, joined.server,
    ));
    joined.flags(&flags.data_dir)
}

async fn as_node(
    mut joined: Joined,
    flags: &JoinFlags,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    flags.options.check_worker()?;
    let (dir, servers) = (&flags.data_dir, joined.servers().await?);
    let identity = discover::identity(&joined, flags, &servers).await?;
    joined.settings = discover::settings(&joined, &identity.client()).await;
    joined.recovery = servers.epoch();
    joined.write(dir)?;
    forget_token(flags);
    host_setup::start(&joined.flags(dir)?, parts, progress).await?;
    progress.ready("cluster", &joined.server);
    progress.ready("identity", &format!("system:node:{}", joined.node_name));
    let following = node::follow_servers(joined.clone(), dir.clone(), servers, identity.client());
    let shutdown = parts.shutdown.clone();
    parts.spawn("API servers", async move {
        shutdown.run_until_cancelled(following).await;
        Ok::<_, Failure>(())
    });
    node::start(&joined, dir, identity, parts, progress).await
}

/// With the cluster's keys the machine signs its own certificates, and starts as the first one does.
async fn with_control_plane(
    joined: &Joined,
    flags: &JoinFlags,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (dir, own) = (&flags.data_dir, joined.flags(&flags.data_dir)?);
    if let (None, Some(token), Some(key)) = (Membership::read(dir)?, &flags.token, &flags.certificate_key) {
        let bootstrap_client = discover::bootstrap_client(&joined.server, &joined.ca, token).await?;
        let (keys, membership) =
            SharedKeys::download(&bootstrap_client, key, &joined.node_name, &own).await?;
        let sponsor = membership.server(membership.sponsor.unwrap_or(membership.address));
        let epochs = fence::fetch_epochs(sponsor.trim_start_matches("https://"), &joined.ca).await;
        let epochs = epochs.map_err(|error| format!("the API server at {sponsor}: {error}"))?;
        // Keys alone would look like a cluster of its own, and a seat without keys would make new ones.
        joined.write(dir)?;
        keys.write(dir)?;
        fence::add_epochs(dir, epochs)?;
        membership.write(dir)?;
    }
    let own = ha::with_membership(own)?;
    joined.write(dir)?;
    forget_token(flags);
    super::maintenance::prepare(&own).await?;
    host_setup::start(&own, parts, progress).await?;
    if Membership::read(dir)?.is_some_and(|membership| !membership.votes) {
        encryption::fetch(&own, &pki::admin_of(&own, &joined.server).await?).await?;
    }
    control_plane::prepare(&own, parts).await?;
    let control_plane = static_pods::start(&own, parts, progress).await?;
    refresh_settings(joined, dir, &control_plane.admin()).await?;
    beside_control_plane(&own, &control_plane, parts, progress).await?;
    progress.say(&format!("\n  export KUBECONFIG={}", own.kubeconfig().display()));
    Ok(())
}

/// A machine of the control plane can ask for the cluster's settings only when it runs. If they have changed, it starts again with them.
async fn refresh_settings(joined: &Joined, dir: &Path, admin: &kube::Client) -> Result<(), Failure> {
    let mut now = joined.clone();
    now.settings = discover::settings(joined, admin).await;
    if now != *joined {
        now.write(dir)?;
        if is_typed() {
            let error = start_again(std::env::args_os().skip(1));
            tracing::warn!(%error, "failed to restart: the cluster's new settings apply from the next start");
        }
    }
    Ok(())
}

/// Whether this process is `cluster join`, and not a program that calls it.
fn is_typed() -> bool {
    std::env::args_os().nth(1).is_some_and(|first| first == "join")
}

/// Everybody on the machine, and pods that see its processes, can read what this one was started with, and a token may be good for longer than it
/// takes to join: the same process goes on without it, from what is written down.
fn forget_token(flags: &JoinFlags) {
    // It may come from the configuration file.
    if !is_typed() || !std::env::args_os().any(|word| word.as_encoded_bytes().starts_with(b"--token")) {
        return;
    }
    let error = start_again(["join".into(), "--data-dir".into(), flags.data_dir.clone().into()]);
    tracing::warn!(%error, "failed to remove the bootstrap token from the process arguments");
}

/// The flags of the node in this folder, if it has joined a cluster.
pub(super) fn flags_of(dir: &Path) -> Result<Option<Flags>, Failure> {
    Joined::read(dir)?.map(|joined| joined.flags(dir)).transpose()
}

/// Keeps a machine that has joined a cluster from starting one of its own in the same folder.
pub(super) fn refuse_joined(dir: &Path) -> Result<(), Failure> {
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
