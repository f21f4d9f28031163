//! Reads the machine and cluster state that is needed to plan `cluster leave`, without changing anything.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::{DeleteParams, DynamicObject};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{reach, state_dir};

use super::LeaveProcedure;
use super::plan::{LeavePlanInput, MembershipStatus, NodeDeletionCheck, ObservedEtcdMember, Successor};
use crate::components::admin_client::admin_client_at;
use crate::components::ha::{EtcdMember, EtcdMembershipClient, LABEL, LocalMemberList, internal_ip};
use crate::components::health::observe::within;
use crate::state::joined::JoinRecord;
use crate::state::membership::ControlPlaneMembership;
use crate::state::role::{MachineRole, PersistedJoinState};
use crate::state::shared_keys::SharedKeys;
use crate::state::store;

const TIMEOUT: Duration = Duration::from_secs(30);
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn observe(leave: &LeaveProcedure, records: &PersistedJoinState) -> LeavePlanInput {
    let dir = leave.data_dir.as_path();
    let own_server = records.membership.as_ref().map(|own| own.server(own.address));
    let joined_server = records.joined.as_ref().map(|joined| joined.server.clone());
    let sponsor = records.membership.as_ref().and_then(|own| Some(own.server(own.sponsor?)));
    let server = match records.role {
        MachineRole::Worker | MachineRole::Enrolling => joined_server.or(sponsor),
        _ => own_server.or(joined_server),
    };

    LeavePlanInput {
        dir: dir.to_owned(),
        node: records.node().unwrap_or_default().to_owned(),
        server: server.unwrap_or_default(),
        standing: observe_standing(dir, records).await,
        is_running: state_dir::holder(dir).is_some(),
        force: leave.force,
    }
}

async fn observe_standing(dir: &Path, records: &PersistedJoinState) -> MembershipStatus {
    if let Some(departure) = records.departure() {
        return MembershipStatus::Departed(departure.clone());
    }
    match (records.role, &records.joined, &records.membership) {
        (MachineRole::Worker | MachineRole::Enrolling, Some(joined), membership) => {
            MembershipStatus::Worker {
                api: check_node_deletion(dir, joined).await,
                has_stray_keys: membership.is_none() && dir.join("pki/ca.key").exists(),
            }
        }
        (MachineRole::Enrolling, None, _) => MembershipStatus::Unregistered,
        (_, joined, Some(membership)) if membership.shared_store.is_some() => {
            MembershipStatus::SharedStore(find_successor(dir, membership, joined.as_ref()).await)
        }
        (_, _, Some(membership)) => MembershipStatus::Member(observe_members(dir, membership).await),
        _ => MembershipStatus::NotJoined,
    }
}

/// Finds out whether a worker may delete its own Node.
async fn check_node_deletion(dir: &Path, joined: &JoinRecord) -> NodeDeletionCheck {
    match within(TIMEOUT, dry_run_node_deletion(dir, joined)).await {
        Ok(check) => check,
        Err(error) => NodeDeletionCheck::Unreachable(reach::explained(&*error)),
    }
}

async fn dry_run_node_deletion(dir: &Path, joined: &JoinRecord) -> Result<NodeDeletionCheck, Failure> {
    let nodes = objects::all::<Node>(&joined.node_client(dir).await?);
    match nodes.delete(&joined.node_name, &DeleteParams::default().dry_run()).await {
        Ok(_) => Ok(NodeDeletionCheck::Allows),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(NodeDeletionCheck::Allows),
        Err(kube::Error::Api(status)) if status.code == 403 => {
            Ok(NodeDeletionCheck::Forbids(status.message.clone()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Finds another control plane node whose API server responds, in a cluster with a shared store.
async fn find_successor(
    dir: &Path,
    own: &ControlPlaneMembership,
    joined: Option<&JoinRecord>,
) -> Result<Successor, Failure> {
    if !SharedKeys::exist(dir, own) {
        return Err("it has lost the cluster's keys".into());
    }

    // A stopped machine has no API server of its own, so it asks the one through which it joined.
    let mut listed = list_nodes(dir, &own.server(Ipv4Addr::LOCALHOST.into())).await;
    if listed.is_err()
        && let Some(joined) = joined
    {
        listed = list_nodes(dir, &joined.server).await;
    }
    let (own_node, others): (Vec<_>, Vec<_>) =
        listed?.into_iter().partition(|node| node.name_any() == own.node);
    let is_stopped = state_dir::holder(dir).is_none();
    let is_replaced = is_stopped && own_node.iter().any(|node| internal_ip(node) != Some(own.address));

    let peers: Vec<_> = others
        .iter()
        .filter(|node| node.labels().contains_key(LABEL))
        .filter_map(internal_ip)
        .filter(|ip| *ip != own.address)
        .collect();
    for peer in peers {
        let server = own.server(peer);
        match list_nodes(dir, &server).await {
            Ok(_) => return Ok(Successor { server, is_replaced, has_local_store: store::exists(dir) }),
            Err(error) => tracing::debug!(%error, %server, "skipping an API server that does not respond"),
        }
    }
    Err("it is the last control plane node that responds".into())
}

async fn list_nodes(dir: &Path, server: &str) -> Result<Vec<DynamicObject>, Failure> {
    let nodes = objects::all::<Node>(&admin_client_at(dir, server).await?);
    within(PEER_TIMEOUT, async { Ok(nodes.list(&Default::default()).await?.items) }).await
}

/// Lists the etcd members as a quorum sees them or, if there is none, as this machine's store does.
async fn observe_members(
    dir: &Path,
    own: &ControlPlaneMembership,
) -> Result<Vec<ObservedEtcdMember>, Failure> {
    let etcd = EtcdMembershipClient::new(dir, own)?;
    // Ignore a read error, because a corrupt store is a valid reason to leave.
    let local = LocalMemberList::read(dir).await.unwrap_or_default();

    let mut candidates: Vec<_> = match &local {
        Some(local) => local.other_voters().filter_map(EtcdMember::address).collect(),
        None => Vec::new(),
    };
    if let Some(sponsor) = own.sponsor {
        candidates.push(sponsor);
    }
    candidates.push(own.address);

    let (members, cluster_has_quorum) = match (etcd.quorum_view(&candidates).await, &local) {
        (Ok(view), _) => (view.members, true),
        (Err(_), Some(local)) => (local.members.clone(), false),
        (Err(error), None) => return Err(error),
    };

    let probes: Vec<_> = members
        .into_iter()
        .map(|member| observe_member(member, own, local.as_ref(), &etcd, cluster_has_quorum))
        .collect();
    join_all(probes).await.into_iter().collect()
}

async fn observe_member(
    member: EtcdMember,
    own: &ControlPlaneMembership,
    local: Option<&LocalMemberList>,
    etcd: &EtcdMembershipClient,
    cluster_has_quorum: bool,
) -> Result<ObservedEtcdMember, Failure> {
    let address =
        member.address().ok_or_else(|| format!("the etcd member {} has no IP address", member.name))?;
    let is_own = match local {
        Some(local) => local.own_id == member.id,
        // A machine that failed to join because its address is taken must not remove the member that has
        // that address.
        None => address == own.address && (member.name.is_empty() || member.name == own.node),
    };

    // Only the other voters can keep the quorum, so no other member is asked.
    let EtcdMember { id, name, is_learner, .. } = member;
    let has_quorum = cluster_has_quorum && !is_own && !is_learner && etcd.has_quorum(address).await;
    Ok(ObservedEtcdMember { id, name, address, server: own.server(address), is_own, is_learner, has_quorum })
}
