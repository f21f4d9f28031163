//! The cluster behind the server's store: this member's identity, the leader, and membership changes.

use std::sync::Arc;

use tonic::Status;

use super::convert;
use super::etcd_server::Member;
use super::metrics::EtcdServerMetrics;
use crate::etcd::r#gen::etcdserverpb as pb;
#[cfg(feature = "raft")]
use crate::raft::{MemberChange, MemberInfo, RaftStore};
use crate::{RangeRequest, RangeResponse, Result, Revision, Store};

/// The cluster ID and member ID of a standalone server.
const STANDALONE_ID: u64 = 1;

/// etcd's error message for a membership change that would leave the started members without a quorum.
pub(super) const NOT_ENOUGH_STARTED_MEMBERS: &str =
    "etcdserver: re-configuration failed due to not enough started members";

/// The cluster that the served store belongs to.
#[derive(Debug, Clone)]
pub(super) enum ClusterMembership {
    /// A store that is not replicated by this crate.
    Standalone(Arc<Member>),
    /// A member of a Raft group.
    #[cfg(feature = "raft")]
    Raft(Arc<RaftStore>),
}

/// The cluster ID, member ID and Raft term that every response header carries.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseHeaderFields {
    cluster: u64,
    pub(super) member: u64,
    term: u64,
}

impl ResponseHeaderFields {
    pub(super) fn header(self, revision: Revision) -> Option<pb::ResponseHeader> {
        let Self { cluster, member, term } = self;
        Some(pb::ResponseHeader { cluster_id: cluster, member_id: member, revision, raft_term: term })
    }
}

/// A snapshot of this member's Raft status.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberRaftStatus {
    /// The leader's member ID.
    pub(super) leader: Option<u64>,
    pub(super) term: u64,
    pub(super) committed: u64,
    pub(super) applied: u64,
    pub(super) is_learner: bool,
    /// The number of heartbeats that this member sent late as leader.
    pub(super) late_heartbeats: u64,
}

impl ClusterMembership {
    pub(super) fn header_fields(&self) -> ResponseHeaderFields {
        match self {
            Self::Standalone(_) => {
                ResponseHeaderFields { cluster: STANDALONE_ID, member: STANDALONE_ID, term: 1 }
            }
            #[cfg(feature = "raft")]
            Self::Raft(store) => {
                ResponseHeaderFields { cluster: store.cluster(), member: store.id(), term: store.term() }
            }
        }
    }

    /// Returns the Raft status. A standalone server reports `revision` as its Raft index.
    pub(super) fn raft_view(&self, revision: Revision) -> MemberRaftStatus {
        match self {
            Self::Standalone(_) => {
                let index = u64::try_from(revision).unwrap_or(0);
                MemberRaftStatus {
                    leader: Some(STANDALONE_ID),
                    term: 1,
                    committed: index,
                    applied: index,
                    ..MemberRaftStatus::default()
                }
            }
            #[cfg(feature = "raft")]
            Self::Raft(store) => {
                let status = store.raft_status();
                MemberRaftStatus {
                    leader: status.leader,
                    term: status.term,
                    committed: status.committed,
                    applied: status.applied,
                    is_learner: status.role == crate::raft::Role::Learner,
                    late_heartbeats: store.late_heartbeats(),
                }
            }
        }
    }

    pub(super) fn members(&self) -> Vec<pb::Member> {
        match self {
            Self::Standalone(member) => vec![pb::Member {
                id: STANDALONE_ID,
                name: member.name.clone(),
                peer_ur_ls: member.peer_urls.clone(),
                client_ur_ls: member.client_urls.clone(),
                is_learner: false,
            }],
            #[cfg(feature = "raft")]
            Self::Raft(store) => store.raft_status().members.into_iter().map(to_wire).collect(),
        }
    }

    /// Returns the member list with a linearizable read.
    pub(super) async fn members_linearizable(&self) -> Result<Vec<pb::Member>> {
        match self {
            Self::Standalone(_) => Ok(self.members()),
            #[cfg(feature = "raft")]
            Self::Raft(store) => Ok(store.members().await?.into_iter().map(to_wire).collect()),
        }
    }

    /// Whether this member knows of a leader.
    pub(super) fn has_leader(&self) -> bool {
        match self {
            Self::Standalone(_) => true,
            #[cfg(feature = "raft")]
            Self::Raft(store) => store.leader().is_some(),
        }
    }

    /// Whether this member is a non-voting learner.
    pub(super) fn is_learner(&self) -> bool {
        match self {
            Self::Standalone(_) => false,
            #[cfg(feature = "raft")]
            Self::Raft(store) => store.is_learner(),
        }
    }

    /// Performs a serializable read of this member's local state, which may be stale.
    pub(super) async fn range_serializable(
        &self,
        store: &dyn Store,
        request: RangeRequest,
    ) -> Result<RangeResponse> {
        match self {
            Self::Standalone(_) => store.range(request).await,
            #[cfg(feature = "raft")]
            Self::Raft(store) => store.range_serializable(request).await,
        }
    }

    /// Returns the local store to take a snapshot from. It is up to date if there is a quorum, and still
    /// available if there is none.
    pub(super) async fn local_store<'s>(&'s self, store: &'s dyn Store) -> &'s dyn Store {
        match self {
            Self::Standalone(_) => store,
            #[cfg(feature = "raft")]
            Self::Raft(member) => {
                member.catch_up_if_leader_known().await;
                member.local()
            }
        }
    }

    /// Waits until there has been no leader for three election timeouts.
    pub(super) async fn wait_until_leaderless(&self) {
        match self {
            Self::Standalone(_) => std::future::pending().await,
            #[cfg(feature = "raft")]
            Self::Raft(store) => wait_until_leaderless(store).await,
        }
    }

    /// Counts leader changes in `metrics` for as long as the Raft group runs.
    pub(super) fn count_leader_changes(&self, metrics: &Arc<EtcdServerMetrics>) {
        match self {
            // A standalone server becomes leader once, at startup.
            Self::Standalone(_) => metrics.leader_changes.add(1),
            #[cfg(feature = "raft")]
            Self::Raft(store) => {
                if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                    runtime.spawn(count_leader_changes(store.watch_status(), metrics.clone()));
                }
            }
        }
    }

    /// Adds a member and returns it with its new ID.
    pub(super) async fn add(&self, urls: Vec<String>, learner: bool) -> Result<pb::Member, Status> {
        self.check_add(&urls, learner)?;
        match self {
            Self::Standalone(_) => {
                Err(Status::unimplemented("etcdserver: this server is its cluster's only member"))
            }
            #[cfg(feature = "raft")]
            Self::Raft(store) => {
                let id = fastrand::u64(1..);
                let member = MemberInfo { id, peer_urls: urls, learner, ..MemberInfo::default() };
                change_membership(store, MemberChange::Add(member.clone())).await?;
                Ok(to_wire(member))
            }
        }
    }

    /// Removes a member, unless that would lose the quorum.
    pub(super) async fn remove(&self, id: u64) -> Result<(), Status> {
        self.find(id)?;
        self.check_remove(id)?;
        match self {
            Self::Standalone(_) => Err(Status::failed_precondition(NOT_ENOUGH_STARTED_MEMBERS)),
            #[cfg(feature = "raft")]
            Self::Raft(store) => change_membership(store, MemberChange::Remove(id)).await,
        }
    }

    /// Updates a member's peer URLs.
    pub(super) async fn update(&self, id: u64, urls: Vec<String>) -> Result<(), Status> {
        // An update replaces the whole record, so the local view must not lag.
        self.members_linearizable().await.map_err(convert::status)?;

        let member = self.find(id)?;
        if member.peer_ur_ls == urls {
            return Ok(());
        }
        self.check_urls(&urls, Some(id))?;
        match self {
            Self::Standalone(_) => {
                Err(Status::unimplemented("etcdserver: this server's peer URLs are given when it starts"))
            }
            #[cfg(feature = "raft")]
            Self::Raft(store) => {
                let member = MemberInfo { peer_urls: urls, ..from_wire(member) };
                change_membership(store, MemberChange::Update(member)).await
            }
        }
    }

    /// Promotes a learner to a voting member.
    pub(super) async fn promote(&self, id: u64) -> Result<(), Status> {
        if !self.find(id)?.is_learner {
            return Err(Status::failed_precondition("etcdserver: can only promote a learner member"));
        }
        match self {
            Self::Standalone(_) => Ok(()),
            #[cfg(feature = "raft")]
            Self::Raft(store) => change_membership(store, MemberChange::Promote(id)).await,
        }
    }

    /// Transfers leadership to the member `to`. Fails unless this member is the leader.
    pub(super) async fn move_leader(&self, to: u64) -> Result<(), Status> {
        let fields = self.header_fields();
        if self.raft_view(0).leader != Some(fields.member) {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        if self.find(to).map_or(true, |member| member.is_learner) {
            return Err(Status::failed_precondition("etcdserver: bad leader transferee"));
        }
        match self {
            Self::Standalone(_) => Ok(()),
            #[cfg(feature = "raft")]
            Self::Raft(store) => store.transfer_leader(to).await.map_err(convert::status),
        }
    }

    fn find(&self, id: u64) -> Result<pb::Member, Status> {
        let found = self.members().into_iter().find(|member| member.id == id);
        found.ok_or_else(|| Status::not_found("etcdserver: member not found"))
    }

    /// Rejects peer URLs that a member other than `owner` already uses. A new member's URLs have no owner yet.
    fn check_urls(&self, urls: &[String], owner: Option<u64>) -> Result<(), Status> {
        let others = self.members();
        let mut others = others.iter().filter(|member| Some(member.id) != owner);
        if others.any(|member| urls.iter().any(|url| member.peer_ur_ls.contains(url))) {
            return Err(Status::failed_precondition("etcdserver: Peer URLs already exists"));
        }
        Ok(())
    }

    /// Rejects a second learner, and a voter whose addition would leave the started voters without a quorum.
    fn check_add(&self, urls: &[String], learner: bool) -> Result<(), Status> {
        self.check_urls(urls, None)?;
        let members = self.members();

        // A learner does not change the quorum.
        if learner {
            if members.iter().any(|member| member.is_learner) {
                return Err(Status::failed_precondition("etcdserver: too many learner members in cluster"));
            }
            return Ok(());
        }

        let voters = voters(&members);
        let started = count_started(&voters);
        let keeps_quorum = started >= quorum(voters.len() + 1);
        // A single voter is never a quorum of two, so without this exception its cluster could not grow.
        let is_second_voter = voters.len() <= 1;
        // With one started and one unstarted voter, adding a third can restore the quorum.
        let can_restore_quorum = voters.len() == 2 && started == 1;
        if !(keeps_quorum || is_second_voter || can_restore_quorum) {
            return Err(Status::failed_precondition(NOT_ENOUGH_STARTED_MEMBERS));
        }
        Ok(())
    }

    /// Rejects removing a voter if the remaining started voters would not form a quorum.
    fn check_remove(&self, id: u64) -> Result<(), Status> {
        let members = self.members();
        let mut voters = voters(&members);
        let before = voters.len();
        voters.retain(|member| member.id != id);
        let removes_voter = voters.len() < before;
        if removes_voter && count_started(&voters) < quorum(voters.len()) {
            return Err(Status::failed_precondition(NOT_ENOUGH_STARTED_MEMBERS));
        }
        Ok(())
    }
}

fn voters(members: &[pb::Member]) -> Vec<&pb::Member> {
    members.iter().filter(|member| !member.is_learner).collect()
}

/// Counts the members that have started at least once, which is when they publish their name.
fn count_started(members: &[&pb::Member]) -> usize {
    members.iter().filter(|member| !member.name.is_empty()).count()
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(feature = "raft")]
fn to_wire(member: MemberInfo) -> pb::Member {
    let MemberInfo { id, name, peer_urls, client_urls, learner } = member;
    pb::Member { id, name, peer_ur_ls: peer_urls, client_ur_ls: client_urls, is_learner: learner }
}

#[cfg(feature = "raft")]
fn from_wire(member: pb::Member) -> MemberInfo {
    let pb::Member { id, name, peer_ur_ls, client_ur_ls, is_learner } = member;
    MemberInfo { id, name, peer_urls: peer_ur_ls, client_urls: client_ur_ls, learner: is_learner }
}

/// Applies a membership change and waits until the local member list reflects it.
#[cfg(feature = "raft")]
async fn change_membership(store: &RaftStore, change: MemberChange) -> Result<(), Status> {
    store.change_members(vec![change.clone()]).await.map_err(convert::status)?;

    // Waiting for the updated member list fails if this member removed itself, but the membership change has
    // then been applied.
    let _ = store.wait_for(|status| is_applied(&change, &status.members)).await;
    Ok(())
}

/// Whether the member list reflects `change`.
#[cfg(feature = "raft")]
fn is_applied(change: &MemberChange, members: &[MemberInfo]) -> bool {
    match change {
        MemberChange::Add(new) => members.iter().any(|member| member.id == new.id),
        MemberChange::Remove(id) => members.iter().all(|member| member.id != *id),
        MemberChange::Promote(id) => members.iter().any(|member| member.id == *id && !member.learner),
        MemberChange::Update(new) => {
            members.iter().any(|member| member.id == new.id && member.peer_urls == new.peer_urls)
        }
    }
}

#[cfg(feature = "raft")]
async fn wait_until_leaderless(store: &RaftStore) {
    let timeout = 3 * store.election_timeout();
    let mut status = store.watch_status();
    // A stopped member also counts as having no leader.
    while status.wait_for(|status| status.leader.is_none()).await.is_ok() {
        let found = status.wait_for(|status| status.leader.is_some());
        if tokio::time::timeout(timeout, found).await.is_err() {
            return;
        }
    }
}

#[cfg(feature = "raft")]
async fn count_leader_changes(
    mut status: tokio::sync::watch::Receiver<crate::raft::RaftStatus>,
    metrics: Arc<EtcdServerMetrics>,
) {
    let mut last_leader = None;
    // Count leader changes until the member stops, which closes the status channel.
    while let Ok(status) =
        status.wait_for(|status| status.leader.is_some() && status.leader != last_leader).await
    {
        last_leader = status.leader;
        metrics.leader_changes.add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_is_majority_and_unnamed_members_count_as_unstarted() {
        let member = |name: &str| pb::Member { name: name.into(), ..Default::default() };
        let all = [member("a"), member("b"), member("")];
        let all: Vec<_> = all.iter().collect();
        assert_eq!((count_started(&all), quorum(all.len())), (2, 2));
        assert_eq!(quorum(4), 3);
    }

    #[cfg(feature = "raft")]
    #[tokio::test(start_paused = true)]
    async fn member_update_on_lagging_member_keeps_newer_attributes() {
        use crate::engine::MemoryEngine;
        use crate::raft::{LocalNetwork, RaftConfig};

        let network = LocalNetwork::default();
        let mut stores = Vec::new();
        for id in 1..=3 {
            let config = RaftConfig::member(id, 3);
            let store =
                RaftStore::open(MemoryEngine::default(), config, network.transport(id)).await.unwrap();
            network.attach(id, store.inbox());
            stores.push(Arc::new(store));
        }
        for store in &stores {
            store.members().await.unwrap();
        }
        stores.sort_by_key(|store| store.leader() != Some(store.id()));
        let [leader, lagging, other] = &stores[..] else { unreachable!() };

        let named = MemberInfo { name: "named".into(), ..MemberInfo::new(other.id()) };
        network.cut_off(&[lagging.id()]);
        leader.change_members(vec![MemberChange::Update(named.clone())]).await.unwrap();
        network.cut_off(&[]);
        assert!(!lagging.raft_status().members.contains(&named));

        let peer_urls = vec!["https://new:2380".to_owned()];
        ClusterMembership::Raft(lagging.clone()).update(other.id(), peer_urls.clone()).await.unwrap();

        let members = leader.members().await.unwrap();
        assert!(members.contains(&MemberInfo { peer_urls, ..named }), "{members:?}");
    }
}
