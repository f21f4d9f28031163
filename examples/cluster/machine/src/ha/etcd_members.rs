//! How a machine's store gets into the group, and out of it.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member;
use kube_cluster_programs::etcdctl::Server;
use kube_store::raft::{MemberInfo, RaftStore};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::membership::{CLIENTS, url};
use super::peers::{Peer, PeerState};
use super::{Membership, retry};
use crate::maintenance::store;

/// A member gives up on its group before that, and says why.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The members of the store, as the machine with a seat asks them.
pub(crate) struct EtcdMembers {
    membership: Membership,
    tls: Arc<rustls::ClientConfig>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Member {
    #[serde(rename = "ID")]
    id: String,
    /// Empty until it has run.
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    is_learner: bool,
}

impl From<MemberInfo> for Member {
    fn from(MemberInfo { id, name, peer_urls, learner, .. }: MemberInfo) -> Self {
        Self { id: id.to_string(), name, peer_urls, is_learner: learner }
    }
}

impl Member {
    fn address(&self) -> Option<IpAddr> {
        Some(self.peer_urls.first()?.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip())
    }
}

impl EtcdMembers {
    pub(crate) fn new(dir: &Path, membership: &Membership) -> Result<Self, Failure> {
        let (identity, ca) = etcd_member::identity(&dir.join("pki"), &membership.node, membership.address)?;
        Ok(Self {
            membership: membership.clone(),
            tls: Arc::new(etcd_member::client_tls(Some(&identity), &ca)?),
        })
    }

    /// Lets the group expect this machine's empty store. As a learner it costs no majority if it never comes.
    pub(crate) async fn add(&self) -> Result<(), Failure> {
        let Some(sponsor) = self.membership.sponsor else { return Ok(()) };
        let learner = json!({"peerURLs": [self.membership.peer_url()], "isLearner": true});
        match self.own(sponsor).await? {
            // One learns at a time.
            None => retry(|| self.call(sponsor, "add", learner.clone())).await.map(drop),
            Some(own) if own.name.is_empty() => Ok(()),
            Some(Member { name, id, .. }) => {
                let (address, id) = (self.membership.address, id.parse::<u64>()?);
                Err(format!("etcd already has a member {name} at {address}: run `etcdctl member remove {id:x}` if that machine is gone").into())
            }
        }
    }

    /// Waits until this machine's member has caught up, and gives it its vote.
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

    /// Another machine that answers, if enough of them do to go on without this one.
    pub(crate) async fn successor(&self) -> Result<IpAddr, Failure> {
        let members = match (self.list(self.membership.address).await, self.membership.sponsor) {
            (Err(_), Some(sponsor)) => self.list(sponsor).await?,
            (members, _) => members?,
        };
        let voters = members.iter().filter(|member| !member.is_learner).filter_map(Member::address);
        let others = voters.filter(|at| *at != self.membership.address);
        let asked = others.map(|at| async move { self.list(at).await.ok().map(|_| at) });
        Ok(of_majority(&futures::future::join_all(asked).await)?)
    }

    /// Has another machine take this one's member out, if it is in.
    pub(crate) async fn remove(&self, successor: IpAddr) -> Result<(), Failure> {
        retry(|| async {
            // One that could not join because its address is taken must not take out the one that has it.
            let is_own = |own: &Member| own.name.is_empty() || own.name == self.membership.node;
            let Some(own) = self.own(successor).await?.filter(is_own) else { return Ok(()) };
            self.call(successor, "remove", json!({"ID": own.id})).await.map(drop)
        })
        .await
    }

    /// Asks the other voters that this machine's member knows of, whether that member runs or not.
    pub(crate) async fn survey(&self, dir: &Path) -> Result<Vec<Peer>, Failure> {
        let members = match store::call(dir, "cluster/member/list", json!({})).await {
            Ok(list) => Vec::deserialize(&list["members"])?,
            Err(_) => {
                RaftStore::stored_members(&store::open(dir).await?)?.into_iter().map(Member::from).collect()
            }
        };
        let others = members
            .iter()
            .filter(|member| !member.is_learner && member.address() != Some(self.membership.address));
        let ask = async |member: &Member| {
            let state = match member.address() {
                Some(address) => self.state_of(address).await,
                None => PeerState::Unknown("its peer URL has no IP address".into()),
            };
            Peer { name: member.name.clone(), state }
        };
        Ok(futures::future::join_all(others.map(ask)).await)
    }

    async fn state_of(&self, address: IpAddr) -> PeerState {
        match tokio::time::timeout(TIMEOUT / 2, TcpStream::connect((address, CLIENTS))).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return PeerState::Stopped,
            Ok(Err(error)) => return PeerState::Unknown(error.to_string()),
            Err(_) => return PeerState::Unknown("connection timed out".into()),
        }
        if self.list(address).await.is_ok() {
            return PeerState::HasQuorum;
        }
        let answer = self.call(address, "list", json!({})).await;
        answer.map_or_else(|error| PeerState::Unknown(error.to_string()), |_| PeerState::Running)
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
        let (url, method) = (url(at, CLIENTS), format!("cluster/member/{verb}"));
        let server = Server::new(&url, Some(&self.tls))?;
        let answer = tokio::time::timeout(TIMEOUT, server.call(&method, &request)).await;
        let answer = answer.unwrap_or_else(|_| Err("request timed out".into()));
        Ok(answer.map_err(|error| format!("etcd at {url}: {error}"))?)
    }
}

/// One of those that have answered, if most have.
fn of_majority(others: &[Option<IpAddr>]) -> Result<IpAddr, String> {
    let (all, there) = (others.len(), others.iter().flatten().count());
    others.iter().flatten().next().copied().filter(|_| there > all / 2).ok_or_else(|| match all {
        0 => "it is the last control plane node".to_owned(),
        _ => format!("etcd would lose quorum: only {there} of its {all} other members are reachable"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_goes_only_if_the_rest_can_decide() {
        let up = Some(IpAddr::from([192, 0, 2, 1]));
        for (others, goes) in [(&[][..], None), (&[up], up), (&[up, None], None), (&[None, up, up], up)] {
            assert_eq!(of_majority(others).ok(), goes, "{others:?}");
        }
    }
}
