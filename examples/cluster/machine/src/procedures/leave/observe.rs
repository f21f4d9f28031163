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
                api: dry_run_node_deletion(dir, joined).await,
                has_stray_keys: membership.is_none() && dir.join("pki/ca.key").exists(),
            }
        }
        (MachineRole::Enrolling, None, _) => MembershipStatus::Unregistered,
        (_, joined, Some(membership)) if membership.shared_store.is_some() => MembershipStatus::SharedStore(
            find_successor(dir, membership, joined.as_ref()).await.map_err(|error| reach::explained(&*error)),
        ),
        (_, _, Some(membership)) => MembershipStatus::Member(
            observe_members(dir, membership).await.map_err(|error| reach::explained(&*error)),
        ),
        _ => MembershipStatus::NotJoined,
    }
}

async fn dry_run_node_deletion(dir: &Path, joined: &JoinRecord) -> NodeDeletionCheck {
    let delete = async {
        let nodes = objects::all::<Node>(&joined.node_client(dir).await?);
        match nodes.delete(&joined.node_name, &DeleteParams::default().dry_run()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(NodeDeletionCheck::Allows),
            Err(kube::Error::Api(status)) if status.code == 403 => {
                Ok(NodeDeletionCheck::Forbids(status.message.clone()))
            }
            result => Ok::<_, Failure>(result.map(|_| NodeDeletionCheck::Allows)?),
        }
    };

    let result = tokio::time::timeout(TIMEOUT, delete).await;
    let result = result.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs()).into()));
    result.unwrap_or_else(|error| NodeDeletionCheck::Unreachable(reach::explained(&*error)))
}

async fn find_successor(
    dir: &Path,
    own: &ControlPlaneMembership,
    joined: Option<&JoinRecord>,
) -> Result<Successor, Failure> {
    if !SharedKeys::exist(dir, own) {
        return Err("it has lost the cluster's keys".into());
    }

    let mut listed = list_nodes(dir, &own.server(Ipv4Addr::LOCALHOST.into())).await;
    if let (Err(_), Some(joined)) = (&listed, joined) {
        listed = list_nodes(dir, &joined.server).await;
    }
    let (own_node, others): (Vec<_>, Vec<_>) =
        listed?.into_iter().partition(|node| node.name_any() == own.node);
    let is_stopped = state_dir::holder(dir).is_none();
    let is_replaced = is_stopped && own_node.iter().any(|node| internal_ip(node) != Some(own.address));

    let peers = others.iter().filter(|node| node.labels().contains_key(LABEL)).filter_map(internal_ip);
    for server in Vec::from_iter(peers.filter(|ip| *ip != own.address).map(|ip| own.server(ip))) {
        if list_nodes(dir, &server).await.is_ok() {
            return Ok(Successor { server, is_replaced, has_local_store: store::exists(dir) });
        }
    }
    Err("it is the last control plane node that responds".into())
}

async fn list_nodes(dir: &Path, server: &str) -> Result<Vec<DynamicObject>, Failure> {
    let nodes = objects::all::<Node>(&admin_client_at(dir, server).await?);
    within(PEER_TIMEOUT, async { Ok(nodes.list(&Default::default()).await?.items) }).await
}

async fn observe_members(
    dir: &Path,
    own: &ControlPlaneMembership,
) -> Result<Vec<ObservedEtcdMember>, Failure> {
    // Ignore a read error, because a corrupt store is a valid reason to leave.
    let etcd = EtcdMembershipClient::new(dir, own)?;
    let local = LocalMemberList::read(dir).await.unwrap_or_default();
    let voters = local.iter().flat_map(LocalMemberList::other_voters).filter_map(EtcdMember::address);
    let candidates = Vec::from_iter(voters.chain(own.sponsor).chain([own.address]));
    let (members, has_quorum) = match (etcd.quorum_view(&candidates).await, &local) {
        (Ok(view), _) => (view.members, true),
        (Err(_), Some(local)) => (local.members.clone(), false),
        (Err(error), None) => return Err(error),
    };

    let describe = async |member: EtcdMember| -> Result<ObservedEtcdMember, Failure> {
        let address =
            member.address().ok_or_else(|| format!("the etcd member {} has no IP address", member.name))?;
        let is_own = match &local {
            Some(local) => local.own_id == member.id,
            // A machine that failed to join because its address is taken must not remove the member that has
            // that address.
            None => address == own.address && (member.name.is_empty() || member.name == own.node),
        };

        let EtcdMember { id, name, is_learner, .. } = member;
        let has_quorum = has_quorum && !is_own && !is_learner && etcd.has_quorum(address).await;
        Ok(ObservedEtcdMember {
            id,
            name,
            address,
            server: own.server(address),
            is_own,
            is_learner,
            has_quorum,
        })
    };

    join_all(members.into_iter().map(describe)).await.into_iter().collect()
}
