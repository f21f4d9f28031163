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

pub(super) enum PeerUrlUpdate {
    Current,
    NoMember,
    /// Another machine runs the member at this address.
    RunsAt(IpAddr),
}

impl EtcdMembershipClient {
    /// Creates a client from the etcd CA in the data directory, without writing any file.
    pub(crate) fn new(dir: &Path, membership: &ControlPlaneMembership) -> Result<Self, Failure> {
        Self::with_ca(&CaPair::read(&etcd_member::pki_dir(&dir.join("pki")))?, membership)
    }

    pub(crate) fn with_ca(ca: &CaPair, membership: &ControlPlaneMembership) -> Result<Self, Failure> {
        let tls = etcd_member::client_tls(Some(&ca.issue_admin(&membership.node)?), &ca.cert_pem)?;
        Ok(Self { membership: membership.clone(), tls: Arc::new(tls) })
    }

    /// Adds this machine's empty store as a learner, so that quorum is unaffected if it never starts.
    pub(crate) async fn add(&self) -> Result<(), Failure> {
        let Some(sponsor) = self.membership.sponsor else { return Ok(()) };
        let learner = json!({"peerURLs": [self.membership.peer_url()], "isLearner": true});

        match self.find_own_member(sponsor).await? {
            // Retry, because etcd allows only one learner at a time.
            None => retry(|| self.call(sponsor, "add", learner.clone())).await.map(drop),
            Some(own) if own.name.is_empty() => Ok(()),
            Some(EtcdMember { name, id, .. }) => {
                let address = self.membership.address;
                let id = id.parse::<u64>()?;
                Err(format!("etcd already has a member {name} at {address}: run `etcdctl member remove {id:x}` if that machine is gone").into())
            }
        }
    }

    /// Waits until this machine's learner has caught up, then promotes it to a voter.
    pub(crate) async fn promote(&self) -> Result<(), Failure> {
        let endpoint = self.membership.sponsor.unwrap_or(self.membership.address);
        let own_url = self.membership.peer_url();

        retry(|| async {
            match self.find_own_member(endpoint).await?.filter(|own| !own.name.is_empty()) {
                None => Err(format!("the etcd member at {own_url} has not started").into()),
                Some(own) if own.is_learner => {
                    self.call(endpoint, "promote", json!({"ID": own.id})).await.map(drop)
                }
                Some(_) => Ok(()),
            }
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

        match own.address() {
            Some(listed) if listed == self.membership.address => {}
            Some(listed) if may_be_clone && self.answers_as(listed, id).await => {
                return Ok(PeerUrlUpdate::RunsAt(listed));
            }
            _ => {
                _ = self
                    .call(source, "update", json!({"ID": id, "peerURLs": [self.membership.peer_url()]}))
                    .await?
            }
        }
        Ok(PeerUrlUpdate::Current)
    }

    /// Whether the member `id` runs at an address of another machine.
    pub(super) async fn answers_as(&self, address: IpAddr, id: &str) -> bool {
        let is_local = HostNetwork::read().is_ok_and(|host| host.has(address));
        let answer = tokio::time::timeout(TIMEOUT / 2, self.call(address, "list", json!({})));
        !is_local && matches!(answer.await, Ok(Ok(list)) if list["header"]["member_id"] == id)
    }

    /// Returns the member list from the first of the `candidates` that responds with quorum.
    pub(crate) async fn quorum_view(&self, candidates: &[IpAddr]) -> Result<QuorumMemberList, Failure> {
        if candidates.is_empty() {
            return Err("no other etcd member has an IP address".into());
        }
        let query =
            async |source| Ok::<_, Failure>(QuorumMemberList { source, members: self.list(source).await? });
        Ok(select_ok(candidates.iter().map(|source| Box::pin(query(*source)))).await?.0)
    }

    /// Probes the other voters in the local member's list, whether or not the local member is running.
    pub(crate) async fn probe_peers(&self, dir: &Path) -> Result<Vec<ControlPlanePeer>, Failure> {
        let Some(view) = LocalMemberList::read(dir).await? else { return Ok(Vec::new()) };

        let probe = async |member: &EtcdMember| {
            let state = match member.address() {
                Some(address) => self.probe_peer(address).await,
                None => PeerState::Unknown("its peer URL has no IP address".into()),
            };
            ControlPlanePeer { name: member.name.clone(), state }
        };

        Ok(join_all(view.other_voters().map(probe)).await)
    }

    async fn probe_peer(&self, address: IpAddr) -> PeerState {
        match tokio::time::timeout(TIMEOUT / 2, TcpStream::connect((address, CLIENT_PORT))).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return PeerState::Stopped,
            Ok(Err(error)) => return PeerState::Unknown(error.to_string()),
            Err(_) => return PeerState::Unknown("connection timed out".into()),
        }
        if self.has_quorum(address).await {
            return PeerState::HasQuorum;
        }

        let response = self.call(address, "list", json!({})).await;
        response.map_or_else(|error| PeerState::Unknown(error.to_string()), |_| PeerState::Running)
    }

    pub(crate) async fn has_quorum(&self, address: IpAddr) -> bool {
        self.list(address).await.is_ok()
    }

    /// Whether the etcd member at `address` responds to requests.
    pub(crate) async fn is_reachable(&self, address: IpAddr) -> bool {
        let request = self.call(address, "list", json!({}));
        tokio::time::timeout(TIMEOUT / 5, request).await.is_ok_and(|response| response.is_ok())
    }

    async fn find_own_member(&self, endpoint: IpAddr) -> Result<Option<EtcdMember>, Failure> {
        let is_own = |member: &EtcdMember| member.address() == Some(self.membership.address);
        Ok(self.list(endpoint).await?.into_iter().find(is_own))
    }

    async fn list(&self, endpoint: IpAddr) -> Result<Vec<EtcdMember>, Failure> {
        Ok(Vec::deserialize(&self.call(endpoint, "list", json!({"linearizable": true})).await?["members"])?)
    }

    async fn call(&self, endpoint: IpAddr, verb: &str, request: Value) -> Result<Value, Failure> {
        let url = url(endpoint, CLIENT_PORT);
        let method = format!("cluster/member/{verb}");
        let server = EndpointClient::new(&url, Some(&self.tls))?;
        let response = tokio::time::timeout(TIMEOUT, server.call(&method, &request)).await;
        let response = response.unwrap_or_else(|_| Err("request timed out".into()));
        Ok(response.map_err(|error| format!("etcd at {url}: {error}"))?)
    }
}
