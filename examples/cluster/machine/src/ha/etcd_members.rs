//! A client of etcd's membership API on the control plane nodes.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_ok};
use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member;
use kube_cluster_programs::etcdctl::Server;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::membership::{CLIENT_PORT, url};
use super::peers::{Peer, PeerState};
use super::{CaPair, LocalView, Member, Membership, retry};

/// A member without a quorum gives up before that, and says why.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The etcd members, as the machine with this membership asks them.
pub(crate) struct EtcdMembers {
    membership: Membership,
    tls: Arc<rustls::ClientConfig>,
}

/// The current member list, and the member that answered with it.
pub(crate) struct QuorumView {
    pub(crate) source: IpAddr,
    pub(crate) members: Vec<Member>,
}

impl EtcdMembers {
    /// Writes nothing.
    pub(crate) fn new(dir: &Path, membership: &Membership) -> Result<Self, Failure> {
        Self::with_ca(&CaPair::read(&etcd_member::pki_dir(&dir.join("pki")))?, membership)
    }

    pub(crate) fn with_ca(ca: &CaPair, membership: &Membership) -> Result<Self, Failure> {
        let tls = etcd_member::client_tls(Some(&ca.admin(&membership.node)?), &ca.cert_pem)?;
        Ok(Self { membership: membership.clone(), tls: Arc::new(tls) })
    }

    /// Adds this machine's empty store as a learner, which does not count for the quorum if it never starts.
    pub(crate) async fn add(&self) -> Result<(), Failure> {
        let Some(sponsor) = self.membership.sponsor else { return Ok(()) };
        let learner = json!({"peerURLs": [self.membership.peer_url()], "isLearner": true});
        match self.own(sponsor).await? {
            // etcd takes one learner at a time.
            None => retry(|| self.call(sponsor, "add", learner.clone())).await.map(drop),
            Some(own) if own.name.is_empty() => Ok(()),
            Some(Member { name, id, .. }) => {
                let (address, id) = (self.membership.address, id.parse::<u64>()?);
                Err(format!("etcd already has a member {name} at {address}: run `etcdctl member remove {id:x}` if that machine is gone").into())
            }
        }
    }

    /// Waits until this machine's member has caught up, and makes it a voter.
    pub(crate) async fn promote(&self) -> Result<(), Failure> {
        let (at, own_url) =
            (self.membership.sponsor.unwrap_or(self.membership.address), self.membership.peer_url());
        retry(|| async {
            match self.own(at).await?.filter(|own| !own.name.is_empty()) {
                None => Err(format!("the etcd member at {own_url} has not started").into()),
                Some(own) if own.is_learner => {
                    self.call(at, "promote", json!({"ID": own.id})).await.map(drop)
                }
                Some(_) => Ok(()),
            }
        })
        .await
    }

    /// Has the member at `through` remove the member `id`, unless it is gone already.
    pub(crate) async fn remove(&self, id: &str, through: IpAddr) -> Result<(), Failure> {
        retry(|| async {
            if self.list(through).await?.iter().any(|member| member.id == id) {
                self.call(through, "remove", json!({"ID": id})).await?;
            }
            Ok(())
        })
        .await
    }

    /// Gives the member `id` this membership's peer URL, through one of the `candidates`. Returns false if there is no such member.
    pub(super) async fn update_peer_url(&self, id: &str, candidates: &[IpAddr]) -> Result<bool, Failure> {
        let QuorumView { source, members } = self.quorum_view(candidates).await?;
        let Some(own) = members.iter().find(|member| member.id == id) else { return Ok(false) };
        if own.address() != Some(self.membership.address) {
            self.call(source, "update", json!({"ID": id, "peerURLs": [self.membership.peer_url()]})).await?;
        }
        Ok(true)
    }

    /// The answer of the first of the `candidates` that has a quorum.
    pub(crate) async fn quorum_view(&self, candidates: &[IpAddr]) -> Result<QuorumView, Failure> {
        if candidates.is_empty() {
            return Err("no other etcd member has an IP address".into());
        }
        let ask = async |source| Ok::<_, Failure>(QuorumView { source, members: self.list(source).await? });
        Ok(select_ok(candidates.iter().map(|source| Box::pin(ask(*source)))).await?.0)
    }

    /// Asks the other voters that this machine's member knows of, whether that member runs or not.
    pub(crate) async fn survey(&self, dir: &Path) -> Result<Vec<Peer>, Failure> {
        let Some(view) = LocalView::read(dir).await? else { return Ok(Vec::new()) };
        let ask = async |member: &Member| {
            let state = match member.address() {
                Some(address) => self.state_of(address).await,
                None => PeerState::Unknown("its peer URL has no IP address".into()),
            };
            Peer { name: member.name.clone(), state }
        };
        Ok(join_all(view.other_voters().map(ask)).await)
    }

    async fn state_of(&self, address: IpAddr) -> PeerState {
        match tokio::time::timeout(TIMEOUT / 2, TcpStream::connect((address, CLIENT_PORT))).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return PeerState::Stopped,
            Ok(Err(error)) => return PeerState::Unknown(error.to_string()),
            Err(_) => return PeerState::Unknown("connection timed out".into()),
        }
        if self.has_quorum(address).await {
            return PeerState::HasQuorum;
        }
        let answer = self.call(address, "list", json!({})).await;
        answer.map_or_else(|error| PeerState::Unknown(error.to_string()), |_| PeerState::Running)
    }

    pub(crate) async fn has_quorum(&self, address: IpAddr) -> bool {
        self.list(address).await.is_ok()
    }

    /// Whether the member at `address` answers.
    pub(crate) async fn is_reachable(&self, address: IpAddr) -> bool {
        let asked = self.call(address, "list", json!({}));
        tokio::time::timeout(TIMEOUT / 5, asked).await.is_ok_and(|answer| answer.is_ok())
    }

    async fn own(&self, at: IpAddr) -> Result<Option<Member>, Failure> {
        let is_own = |member: &Member| member.address() == Some(self.membership.address);
        Ok(self.list(at).await?.into_iter().find(is_own))
    }

    async fn list(&self, at: IpAddr) -> Result<Vec<Member>, Failure> {
        Ok(Vec::deserialize(&self.call(at, "list", json!({"linearizable": true})).await?["members"])?)
    }

    async fn call(&self, at: IpAddr, verb: &str, request: Value) -> Result<Value, Failure> {
        let (url, method) = (url(at, CLIENT_PORT), format!("cluster/member/{verb}"));
        let server = Server::new(&url, Some(&self.tls))?;
        let answer = tokio::time::timeout(TIMEOUT, server.call(&method, &request)).await;
        let answer = answer.unwrap_or_else(|_| Err("request timed out".into()));
        Ok(answer.map_err(|error| format!("etcd at {url}: {error}"))?)
    }
}
