//! Handles a change of a control plane node's IP address.
//!
//! An address change updates the etcd member's peer URL, saves the new address in the data directory and
//! restarts the process. The restart issues certificates for the new address and updates the static pod
//! manifests.

mod plan;

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host::POLL;
use kube_cluster_programs::progress::Progress;
use kube_node::internal::network::host::HostNetwork;
use tokio::time::{Instant, sleep};

use super::etcd_members::PeerUrlUpdate;
use super::member::accepts_connections;
use super::{EtcdMember, EtcdMembershipClient, LocalMemberList, retry_for};
use crate::components::identity;
use crate::components::restart::RestartRequest;
use crate::host::addresses;
use crate::resolve::specs::StaticPodsSpec;
use crate::state::membership::{CLIENT_PORT, ControlPlaneMembership};
use plan::{AddressChangeDecision, ObservedNodeAddresses, decide};

/// How long to wait for etcd quorum. Long enough for the other members to elect a new leader, in case this
/// member was the leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for an address that is on no local interface to be forwarded to this machine.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(30);

/// Updates the node's saved etcd member address, if the machine's IP has changed, before the static pods
/// start. Returns `Ok` if the address is current, and a [`RestartRequest`] error after a change.
pub(crate) async fn reconcile_address(spec: &StaticPodsSpec, progress: &Progress) -> Result<(), Failure> {
    let Some(mut membership) = ControlPlaneMembership::read(&spec.node.data_dir)? else { return Ok(()) };
    let old = membership.address;
    let started = Instant::now();
    let mut has_waited = false;

    loop {
        match decide(&observe(spec, &membership, started.elapsed())?)? {
            AddressChangeDecision::Wait if has_waited => {}
            AddressChangeDecision::Wait => progress.say(&format!(
                "  waiting for the network: this control plane node has the address {old}, which no interface has now"
            )),
            // Restart, because this process resolved the node IP before the wait.
            AddressChangeDecision::Stay { .. } if has_waited => return Err(RestartRequest::because(format!("{old} is back"))),
            AddressChangeDecision::Stay { is_node_ip } if is_node_ip == membership.is_node_ip => return Ok(()),
            AddressChangeDecision::Stay { is_node_ip } => {
                membership.is_node_ip = is_node_ip;
                return membership.write(&spec.node.data_dir);
            }
            AddressChangeDecision::Follow(new) => return Err(move_to_address(&spec.node.data_dir, membership, new).await),
        }

        has_waited = true;
        sleep(POLL).await;
    }
}

fn observe(
    spec: &StaticPodsSpec,
    membership: &ControlPlaneMembership,
    waited: Duration,
) -> Result<ObservedNodeAddresses, Failure> {
    Ok(ObservedNodeAddresses {
        recorded: membership.address,
        is_on_interface: HostNetwork::read()?.has(membership.address),
        // A joined machine does not accept `--advertise-address`, so its address is the node IP.
        was_node_ip: membership.is_node_ip || spec.has_joined,
        advertised: spec.address.configured_advertise_address,
        configured_node_ip: spec.address.configured_node_ip,
        detected: addresses::detect_node_ip(&spec.node),
        waited,
    })
}

/// Moves the member to the new address. Returns a [`RestartRequest`], or the error that prevents the move.
async fn move_to_address(dir: &Path, mut membership: ControlPlaneMembership, new: IpAddr) -> Failure {
    let old = std::mem::replace(&mut membership.address, new);
    let change = format!("this control plane node's address has changed from {old} to {new}");

    let moved = match update_peer_url_on_peers(dir, &membership, old).await {
        Ok(PeerUrlUpdate::RunsAt(other)) => return give_way(dir, &membership, other),
        Ok(PeerUrlUpdate::NoMember) => {
            Err("its etcd member was removed from the cluster: run `cluster leave --force`, then join again"
                .into())
        }
        updated => updated.and_then(|_| membership.write(dir)),
    };
    match moved {
        Ok(()) => RestartRequest::because(change),
        Err(error) => format!("{change}, which it cannot follow: {error}").into(),
    }
}

/// Updates this member's peer URL through the other voters. A sole voter has no peers, so
/// [`publish_peer_url`] updates its URL once it runs.
async fn update_peer_url_on_peers(
    dir: &Path,
    moved: &ControlPlaneMembership,
    old: IpAddr,
) -> Result<PeerUrlUpdate, Failure> {
    let Some(view) = LocalMemberList::read(dir).await? else {
        let unfinished = "it has not finished joining; run `cluster leave`, then join again";
        return moved.sponsor.map_or(Ok(PeerUrlUpdate::Current), |_| Err(unfinished.into()));
    };

    // A member that runs here may be the one that answers at its old address, through a NAT.
    let may_be_clone = LocalMemberList::from_running_member(dir).await.is_err();
    let etcd = EtcdMembershipClient::new(dir, moved)?;
    if may_be_clone && etcd.answers_as(old, &view.own_id).await {
        return Ok(PeerUrlUpdate::RunsAt(old));
    }
    if view.other_voters().next().is_none() {
        return Ok(PeerUrlUpdate::Current);
    }

    let peers = Vec::from_iter(view.other_voters().filter_map(EtcdMember::address));
    let updated =
        retry_for(QUORUM_TIMEOUT, || etcd.update_peer_url(&view.own_id, &peers, may_be_clone)).await;
    updated.map_err(|error| {
        format!(
            "that needs a quorum of the other etcd members without this one ({error}). Give it its old address back, or start the \
             others; if they have no quorum without it for good, run `cluster recover` on one machine, and let the others join again"
        )
        .into()
    })
}

/// Sets the running etcd member's peer URL to the URL saved in the data directory. This also completes an
/// interrupted address change.
///
/// # Errors
/// Fails if another machine has taken this one's place as the member.
pub(crate) async fn publish_peer_url(dir: &Path, membership: &ControlPlaneMembership) -> Result<(), Failure> {
    let publish = async || {
        let view = LocalMemberList::from_running_member(dir).await?;
        let mut candidates = Vec::from_iter(view.other_voters().filter_map(EtcdMember::address));
        let has_peers = !candidates.is_empty();

        candidates.push(membership.address);
        EtcdMembershipClient::new(dir, membership)?
            .update_peer_url(&view.own_id, &candidates, has_peers)
            .await
    };

    loop {
        match publish().await {
            Ok(PeerUrlUpdate::RunsAt(other)) => return Err(give_way(dir, membership, other)),
            Ok(_) => return Ok(()),
            Err(error) => tracing::debug!(%error, "failed to check this member's peer URL, retrying"),
        }
        sleep(POLL).await;
    }
}

fn give_way(dir: &Path, own: &ControlPlaneMembership, other: IpAddr) -> Failure {
    identity::give_way(dir, &own.node, own.address, Some(other))
}

/// Resolves with an error if etcd is running locally but the member's address is on no interface and is not
/// forwarded here. Otherwise startup would hang forever.
pub(crate) async fn wait_until_unreachable(membership: &ControlPlaneMembership) -> Failure {
    let address = membership.address;
    let mut since = Instant::now();

    while since.elapsed() < FORWARDING_TIMEOUT {
        sleep(POLL).await;
        if !HostNetwork::read().is_ok_and(|host| !host.has(address))
            || !accepts_connections(Ipv4Addr::LOCALHOST.into(), CLIENT_PORT).await
            || accepts_connections(address, CLIENT_PORT).await
            || accepts_connections(address, membership.secure_port).await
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
