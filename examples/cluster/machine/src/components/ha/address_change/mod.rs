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
        let observed = observe(spec, &membership, started.elapsed())?;
        match decide(&observed)? {
            AddressChangeDecision::Wait => {}
            AddressChangeDecision::Stay { .. } if has_waited => {
                // Restart, because this process resolved the node IP before the wait.
                return Err(RestartRequest::because(format!("{old} is back")));
            }
            AddressChangeDecision::Stay { is_node_ip } => {
                if membership.is_node_ip != is_node_ip {
                    membership.is_node_ip = is_node_ip;
                    membership.write(&spec.node.data_dir)?;
                }
                return Ok(());
            }
            AddressChangeDecision::Follow(new) => {
                return Err(move_to_address(&spec.node.data_dir, membership, new).await);
            }
        }

        if !has_waited {
            progress.say(&format!(
                "  waiting for the network: this control plane node has the address {old}, which no interface \
                 has now"
            ));
            has_waited = true;
        }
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
        Ok(PeerUrlUpdate::Current) => membership.write(dir),
        Err(error) => Err(error),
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
        // Without a member in its store, only the first node has no peers that may know its old address.
        if moved.sponsor.is_some() {
            return Err("it has not finished joining; run `cluster leave`, then join again".into());
        }
        return Ok(PeerUrlUpdate::Current);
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

    let peers: Vec<_> = view.other_voters().filter_map(EtcdMember::address).collect();
    let updated =
        retry_for(QUORUM_TIMEOUT, || etcd.update_peer_url(&view.own_id, &peers, may_be_clone)).await;
    updated.map_err(|error| {
        format!(
            "that needs a quorum of the other etcd members without this one ({error}). Give it its old address \
             back, or start the others; if they have no quorum without it for good, run `cluster recover` on one \
             machine, and let the others join again"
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
    loop {
        match try_publish_peer_url(dir, membership).await {
            Ok(PeerUrlUpdate::RunsAt(other)) => return Err(give_way(dir, membership, other)),
            Ok(PeerUrlUpdate::Current | PeerUrlUpdate::NoMember) => return Ok(()),
            Err(error) => tracing::debug!(%error, "failed to check this member's peer URL, retrying"),
        }
        sleep(POLL).await;
    }
}

async fn try_publish_peer_url(
    dir: &Path,
    membership: &ControlPlaneMembership,
) -> Result<PeerUrlUpdate, Failure> {
    let view = LocalMemberList::from_running_member(dir).await?;
    let mut candidates: Vec<_> = view.other_voters().filter_map(EtcdMember::address).collect();
    let may_be_clone = !candidates.is_empty();

    // A sole voter has no other member to ask.
    candidates.push(membership.address);

    let etcd = EtcdMembershipClient::new(dir, membership)?;
    etcd.update_peer_url(&view.own_id, &candidates, may_be_clone).await
}

fn give_way(dir: &Path, own: &ControlPlaneMembership, other: IpAddr) -> Failure {
    identity::give_way(dir, &own.node, own.address, Some(other))
}

/// Resolves with an error if etcd is running locally but the member's address is on no interface and is not
/// forwarded here. Otherwise startup would hang forever.
pub(crate) async fn wait_until_unreachable(membership: &ControlPlaneMembership) -> Failure {
    let mut unreachable_since = Instant::now();
    while unreachable_since.elapsed() < FORWARDING_TIMEOUT {
        sleep(POLL).await;
        if !is_unreachable(membership).await {
            unreachable_since = Instant::now();
        }
    }

    let address = membership.address;
    format!(
        "this control plane node has the address {address}, which no interface has and no NAT forwards to it: \
         bring that address back, or state the new one (--advertise-address for `cluster`, --node-ip for \
         `cluster join`)"
    )
    .into()
}

/// Returns whether the member's address is known not to lead to this machine.
async fn is_unreachable(membership: &ControlPlaneMembership) -> bool {
    let address = membership.address;
    let is_on_no_interface = HostNetwork::read().is_ok_and(|host| !host.has(address));
    if !is_on_no_interface {
        return false;
    }

    // A failed connection proves nothing until etcd listens.
    if !accepts_connections(Ipv4Addr::LOCALHOST.into(), CLIENT_PORT).await {
        return false;
    }

    let is_forwarded = accepts_connections(address, CLIENT_PORT).await
        || accepts_connections(address, membership.secure_port).await;
    !is_forwarded
}
