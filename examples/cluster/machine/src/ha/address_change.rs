//! A control plane node follows its machine to a new address.
//!
//! The other members learn the new peer URL, the membership is saved, and the process starts again. That start issues certificates for
//! the new address and updates the manifests.

mod plan;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host::POLL;
use kube_cluster_programs::progress::Progress;
use kube_node::network::host::HostNetwork;
use tokio::time::{Instant, sleep};

use super::member::accepts;
use super::membership::CLIENT_PORT;
use super::{EtcdMembers, LocalView, Member, Membership, retry_for};
use crate::lifecycle::Restart;
use crate::{MachineConfig, host_setup};
use plan::{Decision, Facts, decide};

/// Long enough for the others to elect a leader, if this member was theirs.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an address that no interface has may fail to lead to this machine.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs before the static pods start. Returns when the membership's address is the right one; after a change, a [`Restart`].
pub(crate) async fn settle(machine: &MachineConfig, progress: &Progress) -> Result<(), Failure> {
    let Some(mut membership) = Membership::read(&machine.data_dir)? else { return Ok(()) };
    let (old, began, mut has_waited) = (membership.address, Instant::now(), false);
    loop {
        match decide(&observe(machine, &membership, began.elapsed())?)? {
            Decision::Wait if has_waited => {}
            Decision::Wait => progress.say(&format!(
                "  waiting for the network: this control plane node has the address {old}, which no interface has now"
            )),
            // The node's address was fixed for this process before the wait.
            Decision::Stay { .. } if has_waited => return Err(Restart::because(format!("{old} is back"))),
            Decision::Stay { is_node_ip } if is_node_ip == membership.is_node_ip => return Ok(()),
            Decision::Stay { is_node_ip } => {
                membership.is_node_ip = is_node_ip;
                return membership.write(&machine.data_dir);
            }
            Decision::Follow(new) => return Err(follow(&machine.data_dir, membership, new).await),
        }
        has_waited = true;
        sleep(POLL).await;
    }
}

fn observe(machine: &MachineConfig, membership: &Membership, waited: Duration) -> Result<Facts, Failure> {
    Ok(Facts {
        recorded: membership.address,
        is_on_interface: HostNetwork::read()?.has(membership.address),
        // A machine that has joined takes no --advertise-address.
        was_node_ip: membership.is_node_ip || machine.inherited.is_some(),
        advertised: Membership::stated_address(machine),
        stated_node_ip: machine.node.ip,
        detected: host_setup::detected(machine),
        waited,
    })
}

/// Returns a [`Restart`], or the reason against following.
async fn follow(dir: &Path, mut membership: Membership, new: IpAddr) -> Failure {
    let change =
        format!("this control plane node's address has changed from {} to {new}", membership.address);
    membership.address = new;
    match tell_peers(dir, &membership).await.and_then(|()| membership.write(dir)) {
        Ok(()) => Restart::because(change),
        Err(error) => format!("{change}, which it cannot follow: {error}").into(),
    }
}

/// A sole voter has no peers: [`publish_peer_url`] updates it once it runs.
async fn tell_peers(dir: &Path, moved: &Membership) -> Result<(), Failure> {
    let Some(view) = LocalView::read(dir).await? else {
        let unfinished = "it has not finished joining; run `cluster leave`, then join again";
        return moved.sponsor.map_or(Ok(()), |_| Err(unfinished.into()));
    };
    if view.other_voters().next().is_none() {
        return Ok(());
    }
    let (etcd, peers) =
        (EtcdMembers::new(dir, moved)?, Vec::from_iter(view.other_voters().filter_map(Member::address)));
    match retry_for(QUORUM_TIMEOUT, || etcd.update_peer_url(&view.own_id, &peers)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err("its etcd member was removed from the cluster: run `cluster leave --force`, then join again".into()),
        Err(error) => Err(format!(
            "that needs a quorum of the other etcd members without this one ({error}). Give it its old address back, or start the \
             others; if they have no quorum without it for good, run `cluster recover` on one machine, and let the others join again"
        )
        .into()),
    }
}

/// Makes etcd's peer URL of the running member that of the membership. It completes an interrupted change too.
pub(crate) async fn publish_peer_url(dir: PathBuf, membership: Membership) {
    let publish = async || {
        let view = LocalView::of_running(&dir).await?;
        let candidates = view.other_voters().filter_map(Member::address).chain([membership.address]);
        let candidates = Vec::from_iter(candidates);
        EtcdMembers::new(&dir, &membership)?.update_peer_url(&view.own_id, &candidates).await
    };
    while let Err(error) = publish().await {
        tracing::debug!(%error, "failed to check this member's peer URL, retrying");
        sleep(POLL).await;
    }
}

/// Resolves if etcd runs here, but an address that no interface has does not lead to it. Without this a start would wait for ever.
pub(crate) async fn unreachable(membership: &Membership) -> Failure {
    let (address, mut since) = (membership.address, Instant::now());
    while since.elapsed() < FORWARDING_TIMEOUT {
        sleep(POLL).await;
        if !HostNetwork::read().is_ok_and(|host| !host.has(address))
            || !accepts(Ipv4Addr::LOCALHOST.into(), CLIENT_PORT).await
            || accepts(address, CLIENT_PORT).await
            || accepts(address, membership.secure_port).await
        {
            since = Instant::now();
        }
    }
    format!(
        "this control plane node has the address {address}, which no interface has and no NAT forwards to it: bring that address \
         back, or state the new one (--advertise-address for `cluster`, --node-ip for `cluster join`)"
    )
    .into()
}
