//! An entry of etcd's member list, and that list as this machine's own member has it.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_store::raft::{MemberInfo, RaftStore};
use serde::Deserialize;
use serde_json::json;
use tokio::net::TcpStream;

use super::membership::{CLIENT_PORT, PEER_PORT};
use crate::maintenance::store;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Member {
    /// In decimal, as etcd's JSON has it.
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// The name of its node; empty until it has run.
    pub(crate) name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    pub(crate) is_learner: bool,
}

impl From<MemberInfo> for Member {
    fn from(MemberInfo { id, name, peer_urls, learner, .. }: MemberInfo) -> Self {
        Self { id: id.to_string(), name, peer_urls, is_learner: learner }
    }
}

impl Member {
    pub(crate) fn address(&self) -> Option<IpAddr> {
        Some(self.peer_urls.first()?.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip())
    }

    /// Whether either of etcd's ports accepts connections. A member without an IP address cannot be probed, and counts as listening.
    pub(crate) async fn is_listening(&self) -> bool {
        let Some(address) = self.address() else { return true };
        let (clients, peers) = tokio::join!(accepts(address, CLIENT_PORT), accepts(address, PEER_PORT));
        clients || peers
    }
}

pub(super) async fn accepts(address: IpAddr, port: u16) -> bool {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await;
    connected.is_ok_and(|stream| stream.is_ok())
}

/// The member list of this machine's own member. It needs no quorum, and may be stale.
pub(crate) struct LocalView {
    pub(crate) own_id: String,
    pub(crate) members: Vec<Member>,
}

impl LocalView {
    /// Asks the running member, or reads the files of a stopped one. `None` if the data directory holds no member.
    pub(crate) async fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        if let Ok(view) = Self::of_running(dir).await {
            return Ok(Some(view));
        }
        if !store::exists(dir) {
            return Ok(None);
        }
        let engine = store::open(dir).await?;
        let members = RaftStore::stored_members(&engine)?.into_iter().map(Member::from).collect();
        Ok(RaftStore::identity(&engine)?.map(|(_, id)| Self { own_id: id.to_string(), members }))
    }

    /// Never opens the store, whose lock a starting member needs.
    pub(super) async fn of_running(dir: &Path) -> Result<Self, Failure> {
        let list = store::call(dir, "cluster/member/list", json!({})).await?;
        Ok(Self {
            own_id: String::deserialize(&list["header"]["member_id"])?,
            members: Vec::deserialize(&list["members"])?,
        })
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner && member.id != self.own_id)
    }
}
