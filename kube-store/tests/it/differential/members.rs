//! Membership and leadership requests for the differential tests.

use tonic::{Response, Status};

use super::server_client::{NormalizedResponse, NormalizingEtcdClient, answer, header};
use super::traffic::BackingStoreKind;
use kube_store::internal::wire::etcdserverpb as pb;

/// The member whose ID a request refers to.
#[derive(Debug, Clone, Copy)]
pub(super) enum TargetMember {
    /// The member that serves the request.
    Local,
    /// The most recently added learner, which may have been removed since.
    Learner,
    Unknown,
}

/// A membership request. No second voter is ever added, because it would not run and the quorum would be lost.
#[derive(Debug, Clone)]
pub(super) enum MembershipOp {
    List {
        linearizable: bool,
    },
    AddLearner(Vec<String>),
    /// Adds a voter with the first member's peer URLs, which must be rejected.
    AddDuplicateVoter,
    Update(TargetMember, Vec<String>),
    /// Updates this member to the peer URLs of the most recently added learner.
    UpdateToDuplicateUrls,
    Remove(TargetMember),
    Promote(TargetMember),
    MoveLeader(TargetMember),
}

/// Invalid peer URLs.
const INVALID_URLS: [&str; 6] =
    ["", "127.0.0.1:1", "http://127.0.0.1", "http://127.0.0.1:1/path", "ftp://127.0.0.1:1", "http://"];

/// A member ID that belongs to no member.
const UNKNOWN_MEMBER_ID: u64 = 4711;

impl MembershipOp {
    /// Returns a random membership request that this kind of server supports.
    pub(super) fn random(rng: &mut fastrand::Rng, kind: BackingStoreKind) -> Self {
        match (rng.u32(0..12), kind) {
            (0, _) => Self::List { linearizable: rng.bool() },
            (1, _) => Self::AddDuplicateVoter,
            (2..4, _) => Self::MoveLeader(random_target(rng, kind)),
            (4, BackingStoreKind::Raft) if rng.bool() => Self::AddLearner(invalid_urls(rng)),
            (..5, _) => Self::Promote(random_target(rng, kind)),
            (5.., BackingStoreKind::Standalone) => Self::Remove(random_target(rng, kind)),
            (5.., BackingStoreKind::Raft) => Self::random_change(rng),
        }
    }

    /// Returns a random membership change, which requires root when auth is enabled.
    pub(super) fn random_change(rng: &mut fastrand::Rng) -> Self {
        match rng.u32(0..8) {
            0..2 => Self::AddLearner(random_urls(rng)),
            // Never update a learner, because etcd then drops its learner flag.
            2..4 => Self::Update(random_target(rng, BackingStoreKind::Standalone), random_urls(rng)),
            4..6 => Self::Remove(random_target(rng, BackingStoreKind::Raft)),
            6 => Self::UpdateToDuplicateUrls,
            _ => Self::Promote(random_target(rng, BackingStoreKind::Raft)),
        }
    }
}

fn random_target(rng: &mut fastrand::Rng, kind: BackingStoreKind) -> TargetMember {
    match (rng.u32(0..4), kind) {
        (0, _) => TargetMember::Local,
        (1, _) | (_, BackingStoreKind::Standalone) => TargetMember::Unknown,
        _ => TargetMember::Learner,
    }
}

/// Returns random unused peer URLs. They must rarely repeat, since etcd derives a member ID from them and the
/// time in seconds.
fn random_urls(rng: &mut fastrand::Rng) -> Vec<String> {
    let url = |rng: &mut fastrand::Rng| {
        let scheme = ["http", "https"][rng.usize(0..2)];
        let host = ["127.0.0.1", "[::1]"][rng.usize(0..2)];
        format!("{scheme}://{host}:{}", rng.u16(1..1024))
    };
    (0..rng.usize(1..3)).map(|_| url(rng)).collect()
}

/// Returns a URL list that is empty or has at least one invalid URL.
fn invalid_urls(rng: &mut fastrand::Rng) -> Vec<String> {
    if rng.u32(0..4) == 0 {
        return Vec::new();
    }
    let mut urls = random_urls(rng);
    urls.push(INVALID_URLS[rng.usize(0..INVALID_URLS.len())].to_owned());
    urls
}

/// The member IDs and peer URLs of one server, which differ between the two servers.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberIds {
    own: u64,
    learner: Option<u64>,
    learner_urls: Vec<String>,
    /// The member's initial peer URL.
    url: String,
}

impl MemberIds {
    /// Reads the IDs from the member list of a single-member cluster.
    pub(super) fn from_member_list(list: pb::MemberListResponse) -> Self {
        let own = list.header.unwrap().member_id;
        let urls = list.members.into_iter().flat_map(|member| member.peer_ur_ls);
        Self { own, url: urls.last().unwrap_or_default(), ..Self::default() }
    }

    fn id_of(&self, target: TargetMember) -> u64 {
        match target {
            TargetMember::Local => self.own,
            TargetMember::Learner => self.learner.unwrap_or(UNKNOWN_MEMBER_ID),
            TargetMember::Unknown => UNKNOWN_MEMBER_ID,
        }
    }

    fn normalize(&self, member: &mut pb::Member) {
        member.id = if member.id == self.own { 1 } else { 2 };
        // A member publishes its client URLs itself once it has started, so ignore them.
        member.client_ur_ls.clear();
        for url in member.peer_ur_ls.iter_mut().filter(|url| **url == self.url) {
            *url = "the first".into();
        }
    }

    fn normalize_all(&self, members: &mut [pb::Member]) {
        for member in members.iter_mut() {
            self.normalize(member);
        }
        // The server sorted the members by their random IDs, so sort again.
        members.sort_by_key(|member| member.id);
    }
}

/// Sends a Cluster service request, and normalizes the members and the header of its response.
macro_rules! ask {
    ($side:ident, $method:ident, $request:expr) => {{
        let names = $side.names.clone();
        let found = $side.cluster.$method($request).await;
        answer(found, |m| {
            names.normalize_all(&mut m.members);
            header(&mut m.header).filter(|revision| *revision > 0)
        })
    }};
}

impl NormalizingEtcdClient {
    pub(super) async fn membership(&mut self, call: MembershipOp) -> NormalizedResponse {
        match call {
            MembershipOp::List { linearizable } => {
                ask!(self, member_list, pb::MemberListRequest { linearizable })
            }
            MembershipOp::AddLearner(urls) => self.add_member(urls, true).await,
            MembershipOp::AddDuplicateVoter => {
                let list = self.cluster.member_list(pb::MemberListRequest::default()).await;
                let mut members = list.unwrap().into_inner().members;
                members.sort_by_key(|member| member.is_learner);
                self.add_member(members.swap_remove(0).peer_ur_ls, false).await
            }
            MembershipOp::Update(target, urls) => {
                let id = self.names.id_of(target);
                ask!(self, member_update, pb::MemberUpdateRequest { id, peer_ur_ls: urls })
            }
            MembershipOp::UpdateToDuplicateUrls => {
                let id = self.names.own;
                let peer_ur_ls = self.names.learner_urls.clone();
                if peer_ur_ls.is_empty() {
                    return NormalizedResponse { revision: None, result: Ok(String::new()) };
                }
                ask!(self, member_update, pb::MemberUpdateRequest { id, peer_ur_ls })
            }
            MembershipOp::Remove(target) => {
                let request = pb::MemberRemoveRequest { id: self.names.id_of(target) };
                let mut outcome = ask!(self, member_remove, request);
                if let Err(error) = &mut outcome.result
                    && error.ends_with("not enough started members")
                {
                    // Normalize the error for removing a member that the quorum needs, because etcd 3.5
                    // returns a different status code for it.
                    *error = "too few would be left".into();
                }
                outcome
            }
            MembershipOp::Promote(target) => {
                ask!(self, member_promote, pb::MemberPromoteRequest { id: self.names.id_of(target) })
            }
            MembershipOp::MoveLeader(target) => {
                let request = pb::MoveLeaderRequest { target_id: self.names.id_of(target) };
                answer(self.maintenance.move_leader(request).await, |m| header(&mut m.header))
            }
        }
    }

    async fn add_member(&mut self, peer_ur_ls: Vec<String>, is_learner: bool) -> NormalizedResponse {
        let request = pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner };
        let added: Result<Response<pb::MemberAddResponse>, Status> = self.cluster.member_add(request).await;
        if let Ok(added) = &added {
            assert!(is_learner, "a second voter was added");
            self.names.learner_urls = peer_ur_ls;
            self.names.learner = added.get_ref().member.as_ref().map(|member| member.id);
        }
        answer(added, |m| {
            m.member.iter_mut().for_each(|member| self.names.normalize(member));
            self.names.normalize_all(&mut m.members);
            header(&mut m.header).filter(|revision| *revision > 0)
        })
    }
}
