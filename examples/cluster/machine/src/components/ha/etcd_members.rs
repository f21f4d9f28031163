//! A client for etcd's membership API on the control plane nodes.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member;
use kube_cluster_programs::etcdctl::EndpointClient;
use kube_node::internal::network::host::HostNetwork;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::peers::{ControlPlanePeer, PeerState};
use super::{EtcdMember, LocalMemberList, retry};
use crate::state::ca_pair::CaPair;
use crate::state::membership::{CLIENT_PORT, ControlPlaneMembership, url};

/// The request timeout. A member without quorum fails sooner, with a more specific error.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a probe that asks whether a member runs at an address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of the periodic health check of a member.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for etcd's membership API that acts on behalf of one control plane node.
pub(crate) struct EtcdMembershipClient {
    membership: ControlPlaneMembership,
    tls: Arc<rustls::ClientConfig>,
}

/// The current etcd member list, and the address of the member that returned it.
pub(crate) struct QuorumMemberList {
    pub(crate) source: IpAddr,
    pub(crate) members: Vec<EtcdMember>,
}

/// The outcome of updating a member's peer URL.
pub(super) enum PeerUrlUpdate {
    /// The member has this node's peer URL.
    Current,
    /// The member was removed from the cluster.
    NoMember,
    /// Another machine runs the member at this address.
    RunsAt(IpAddr),
}

#[derive(Debug, thiserror::Error)]
enum MembershipError {
    #[error(
        "etcd already has a member {name} at {address}: run `etcdctl member remove {id:x}` if that machine is gone"
    )]
    AddressTaken { name: String, address: IpAddr, id: u64 },
    #[error("the etcd member at {peer_url} has not started")]
    NotStarted { peer_url: String },
    #[error("no other etcd member has an IP address")]
    NoCandidates,
    #[error("etcd at {url}: {cause}")]
    Request { url: String, cause: Failure },
    #[error("etcd at {url}: request timed out")]
    TimedOut { url: String },
}

impl EtcdMembershipClient {
    /// Creates a client from the etcd CA in the data directory, without writing any file.
    pub(crate) fn new(dir: &Path, membership: &ControlPlaneMembership) -> Result<Self, Failure> {
        let ca = CaPair::read(&etcd_member::pki_dir(&dir.join("pki")))?;
        Self::with_ca(&ca, membership)
    }

    /// Creates a client that issues its own certificate from the etcd CA.
    pub(crate) fn with_ca(ca: &CaPair, membership: &ControlPlaneMembership) -> Result<Self, Failure> {
        let identity = ca.issue_admin(&membership.node)?;
        let tls = etcd_member::client_tls(Some(&identity), &ca.cert_pem)?;
        Ok(Self { membership: membership.clone(), tls: Arc::new(tls) })
    }

    /// Adds this machine's empty store as a learner, so that quorum is unaffected if it never starts.
    pub(crate) async fn add(&self) -> Result<(), Failure> {
        let Some(sponsor) = self.membership.sponsor else { return Ok(()) };

        match self.find_own_member(sponsor).await? {
            None => {
                // Retry, because etcd allows only one learner at a time.
                let learner = json!({"peerURLs": [self.membership.peer_url()], "isLearner": true});
                retry(|| self.call(sponsor, "add", learner.clone())).await?;
                Ok(())
            }
            // An earlier attempt has added the member.
            Some(own) if !own.has_started() => Ok(()),
            Some(EtcdMember { name, id, .. }) => {
                let address = self.membership.address;
                let id = id.parse::<u64>()?;
                Err(MembershipError::AddressTaken { name, address, id }.into())
            }
        }
    }

    /// Waits until this machine's learner has caught up, then promotes it to a voter.
    pub(crate) async fn promote(&self) -> Result<(), Failure> {
        let endpoint = self.membership.sponsor.unwrap_or(self.membership.address);

        retry(|| async {
            let own = self.find_own_member(endpoint).await?;
            let Some(own) = own.filter(EtcdMember::has_started) else {
                return Err(MembershipError::NotStarted { peer_url: self.membership.peer_url() }.into());
            };

            // etcd refuses the promotion until the learner has caught up.
            if own.is_learner {
                self.call(endpoint, "promote", json!({"ID": own.id})).await?;
            }
            Ok(())
        })
        .await
    }

    /// Removes the member `id` through the member at `endpoint`. Succeeds if it is already gone.
    pub(crate) async fn remove(&self, id: &str, endpoint: IpAddr) -> Result<(), Failure> {
        retry(|| async {
            if self.list(endpoint).await?.iter().any(|member| member.id == id) {
                self.call(endpoint, "remove", json!({"ID": id})).await?;
            }
            Ok(())
        })
        .await
    }

    /// Sets the peer URL of etcd member `id` to this node's peer URL, through one of the `candidates`.
    /// With `may_be_clone`, leaves a member alone that answers at its listed address.
    pub(super) async fn update_peer_url(
        &self,
        id: &str,
        candidates: &[IpAddr],
        may_be_clone: bool,
    ) -> Result<PeerUrlUpdate, Failure> {
        let QuorumMemberList { source, members } = self.quorum_view(candidates).await?;
        let Some(own) = members.iter().find(|member| member.id == id) else {
            return Ok(PeerUrlUpdate::NoMember);
        };

        if let Some(listed) = own.address() {
            if listed == self.membership.address {
                return Ok(PeerUrlUpdate::Current);
            }
            if may_be_clone && self.answers_as(listed, id).await {
                return Ok(PeerUrlUpdate::RunsAt(listed));
            }
        }

        let update = json!({"ID": id, "peerURLs": [self.membership.peer_url()]});
        self.call(source, "update", update).await?;
        Ok(PeerUrlUpdate::Current)
    }

    /// Whether the member `id` runs at an address of another machine.
    pub(super) async fn answers_as(&self, address: IpAddr, id: &str) -> bool {
        let is_local = HostNetwork::read().is_ok_and(|host| host.has(address));
        if is_local {
            return false;
        }

        let response = tokio::time::timeout(PROBE_TIMEOUT, self.call(address, "list", json!({}))).await;
        matches!(response, Ok(Ok(list)) if list["header"]["member_id"] == id)
    }

    /// Returns the member list from the first of the `candidates` that responds with quorum.
    pub(crate) async fn quorum_view(&self, candidates: &[IpAddr]) -> Result<QuorumMemberList, Failure> {
        // `select_ok` panics without any future.
        if candidates.is_empty() {
            return Err(MembershipError::NoCandidates.into());
        }

        let queries: Vec<_> =
            candidates.iter().map(|source| Box::pin(self.quorum_view_of(*source))).collect();
        let (view, _unfinished) = select_ok(queries).await?;
        Ok(view)
    }

    async fn quorum_view_of(&self, source: IpAddr) -> Result<QuorumMemberList, Failure> {
        let members = self.list(source).await?;
        Ok(QuorumMemberList { source, members })
    }

    /// Probes the other voters in the local member's list, whether or not the local member is running.
    pub(crate) async fn probe_peers(&self, dir: &Path) -> Result<Vec<ControlPlanePeer>, Failure> {
        let Some(view) = LocalMemberList::read(dir).await? else { return Ok(Vec::new()) };
        let probes: Vec<_> = view.other_voters().map(|member| self.probe_peer(member)).collect();
        Ok(join_all(probes).await)
    }

    async fn probe_peer(&self, member: &EtcdMember) -> ControlPlanePeer {
        let state = match member.address() {
            Some(address) => self.peer_state(address).await,
            None => PeerState::Unknown("its peer URL has no IP address".into()),
        };
        ControlPlanePeer { name: member.name.clone(), state }
    }

    async fn peer_state(&self, address: IpAddr) -> PeerState {
        // Only a refused connection proves that the member is stopped. After any other error, it may be running.
        match tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect((address, CLIENT_PORT))).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return PeerState::Stopped,
            Ok(Err(error)) => return PeerState::Unknown(error.to_string()),
            Err(_) => return PeerState::Unknown("connection timed out".into()),
        }

        if self.has_quorum(address).await {
            return PeerState::HasQuorum;
        }

        // A member without quorum still answers a request that is not linearizable.
        match self.call(address, "list", json!({})).await {
            Ok(_) => PeerState::Running,
            Err(error) => PeerState::Unknown(error.to_string()),
        }
    }

    pub(crate) async fn has_quorum(&self, address: IpAddr) -> bool {
        self.list(address).await.is_ok()
    }

    /// Whether the etcd member at `address` responds to requests.
    pub(crate) async fn is_reachable(&self, address: IpAddr) -> bool {
        let request = self.call(address, "list", json!({}));
        tokio::time::timeout(REACHABILITY_TIMEOUT, request).await.is_ok_and(|response| response.is_ok())
    }

    async fn find_own_member(&self, endpoint: IpAddr) -> Result<Option<EtcdMember>, Failure> {
        let members = self.list(endpoint).await?;
        Ok(members.into_iter().find(|member| member.address() == Some(self.membership.address)))
    }

    /// Lists the members with a linearizable read, which succeeds only with quorum.
    async fn list(&self, endpoint: IpAddr) -> Result<Vec<EtcdMember>, Failure> {
        let response = self.call(endpoint, "list", json!({"linearizable": true})).await?;
        Ok(Vec::deserialize(&response["members"])?)
    }

    async fn call(&self, endpoint: IpAddr, verb: &str, request: Value) -> Result<Value, Failure> {
        let url = url(endpoint, CLIENT_PORT);
        let method = format!("cluster/member/{verb}");
        let server = EndpointClient::new(&url, Some(&self.tls))?;

        match tokio::time::timeout(TIMEOUT, server.call(&method, &request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(cause)) => Err(MembershipError::Request { url: url.clone(), cause }.into()),
            Err(_) => Err(MembershipError::TimedOut { url: url.clone() }.into()),
        }
    }
}
