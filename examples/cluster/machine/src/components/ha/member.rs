//! An etcd member list entry, and the local member's view of that list.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_store::raft::{MemberInfo, RaftStore};
use serde::Deserialize;
use serde_json::json;
use tokio::net::TcpStream;

use crate::components::store::local_store;
use crate::state::membership::{CLIENT_PORT, PEER_PORT};
use crate::state::store;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct EtcdMember {
    /// The member ID in decimal, as in etcd's JSON API.
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// The member's node name. Empty until the member has started once.
    pub(crate) name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    pub(crate) is_learner: bool,
}

impl From<MemberInfo> for EtcdMember {
    fn from(MemberInfo { id, name, peer_urls, learner, .. }: MemberInfo) -> Self {
        Self { id: id.to_string(), name, peer_urls, is_learner: learner }
    }
}

impl EtcdMember {
    /// Whether the member has ever run. etcd learns a member's name only at its first start.
    pub(super) fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Returns the IP address in the member's peer URL, if it has one.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        let authority = self.peer_urls.first()?.strip_prefix("https://")?;
        let address: SocketAddr = authority.parse().ok()?;
        Some(address.ip())
    }

    /// Whether either of etcd's ports accepts connections. A member without an IP address cannot be probed, and
    /// counts as listening.
    pub(crate) async fn is_listening(&self) -> bool {
        let Some(address) = self.address() else { return true };
        let (clients, peers) =
            tokio::join!(accepts_connections(address, CLIENT_PORT), accepts_connections(address, PEER_PORT));
        clients || peers
    }
}

pub(super) async fn accepts_connections(address: IpAddr, port: u16) -> bool {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await;
    connected.is_ok_and(|stream| stream.is_ok())
}

/// The member list as the local etcd member sees it. Reading it needs no quorum, so it may be stale.
pub(crate) struct LocalMemberList {
    pub(crate) own_id: String,
    pub(crate) members: Vec<EtcdMember>,
}

impl LocalMemberList {
    /// Queries the local member if it is running, and otherwise reads its store files. Returns `None` if the
    /// data directory holds no member.
    pub(crate) async fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        if let Ok(view) = Self::from_running_member(dir).await {
            return Ok(Some(view));
        }
        if !store::exists(dir) {
            return Ok(None);
        }

        let engine = store::open(dir).await?;
        let members = RaftStore::stored_members(&engine)?.into_iter().map(EtcdMember::from).collect();
        Ok(RaftStore::identity(&engine)?.map(|(_, id)| Self { own_id: id.to_string(), members }))
    }

    /// Queries the running local member. Never opens the store, because a starting member needs its lock.
    pub(super) async fn from_running_member(dir: &Path) -> Result<Self, Failure> {
        let list = local_store::call(dir, "cluster/member/list", json!({})).await?;
        Ok(Self {
            own_id: String::deserialize(&list["header"]["member_id"])?,
            members: Vec::deserialize(&list["members"])?,
        })
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = &EtcdMember> {
        self.members.iter().filter(|member| !member.is_learner && member.id != self.own_id)
    }
}
