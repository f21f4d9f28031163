//! Cluster bootstrap: derives cluster and member IDs, and queries peers for the membership.

use std::time::Duration;

use futures::future::join_all;
use sha2::{Digest, Sha256};
use tokio::time::timeout;
use tonic::Request;

use super::dial::{PeerTls, dial};
use super::r#gen::messages as pb;
use super::r#gen::messages::peer_client::PeerClient;
use super::service::from_wire;
use super::{identified_request, is_removal_notice};
use crate::raft::MemberInfo;
use crate::{Error, Result};

/// How long [`was_removed`] waits for a peer.
const REMOVAL_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Derives the cluster ID and the initial members' IDs of a new group. They depend only on the token and the members'
/// URLs, so every initial member computes the same IDs, and a different token gives a different group with the same
/// members.
///
/// Requires the `raft` and `server` features.
#[doc(alias("bootstrap", "initial-cluster"))]
pub fn derive_cluster_ids(
    token: &str,
    members: impl IntoIterator<Item = (String, Vec<String>)>,
) -> (u64, Vec<MemberInfo>) {
    let mut infos = Vec::new();
    for (name, mut peer_urls) in members {
        peer_urls.sort();
        let id = hash_to_id(peer_urls.iter().map(String::as_str).chain([token]));
        infos.push(MemberInfo { id, name, peer_urls, ..MemberInfo::default() });
    }

    infos.sort_by_key(|member| member.id);
    let cluster = hash_to_id(infos.iter().map(|member| member.id.to_be_bytes()));
    (cluster, infos)
}

/// Derives a non-zero ID from the first 8 bytes of the SHA-256 hash of `parts`.
fn hash_to_id(parts: impl Iterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        let part = part.as_ref();
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }

    let mut id = [0; 8];
    id.copy_from_slice(&hash.finalize()[..8]);
    u64::from_be_bytes(id).max(1)
}

/// Fetches the cluster ID and member list, trying the peers at `urls` in turn.
///
/// Requires the `raft` and `server` features.
///
/// # Errors
/// [`Error::Unavailable`] if no peer responds.
pub async fn ask_for_members(urls: &[String], tls: Option<&PeerTls>) -> Result<(u64, Vec<MemberInfo>)> {
    let mut last_error = Error::Unavailable { reason: "no peer URLs to fetch the member list from".into() };
    for url in urls {
        match fetch_members_from(url, tls).await {
            Ok((_, members)) if members.is_empty() => {}
            Ok(response) => return Ok(response),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn fetch_members_from(url: &str, tls: Option<&PeerTls>) -> Result<(u64, Vec<MemberInfo>)> {
    let mut client = PeerClient::new(dial(url, tls).await?);
    let response = match client.members(Request::new(pb::MembersRequest {})).await {
        Ok(response) => response.into_inner(),
        Err(status) => return Err(Error::Unavailable { reason: format!("{url}: {}", status.message()) }),
    };
    Ok((response.group, response.members.into_iter().map(from_wire).collect()))
}

/// Returns whether member `id` was removed from `cluster`: at least one of `peers` reports that, and those
/// that accept the member form no quorum with it. Call this before starting the member, because removed
/// members that restart together would elect a leader among themselves. Peers that do not respond within a
/// second are ignored.
///
/// Requires the `raft` and `server` features.
pub async fn was_removed(cluster: u64, id: u64, peers: &[MemberInfo], tls: Option<&PeerTls>) -> bool {
    let mut queries = Vec::new();
    for peer in peers {
        queries.push(ask_peer(peer, cluster, id, tls));
    }
    let answers = join_all(queries).await;

    let mut voters = 0;
    let mut accepting = 0;
    for (peer, answer) in peers.iter().zip(&answers) {
        if !peer.learner {
            voters += 1;
            if *answer == Some(MembershipAnswer::Accepted) {
                accepting += 1;
            }
        }
    }
    answers.contains(&Some(MembershipAnswer::Removed)) && accepting <= voters / 2
}

/// A peer's answer to whether a member still belongs to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MembershipAnswer {
    Accepted,
    Removed,
}

/// Asks a peer at all its URLs whether member `id` was removed. Returns `None` if none of them answers.
async fn ask_peer(
    peer: &MemberInfo,
    cluster: u64,
    id: u64,
    tls: Option<&PeerTls>,
) -> Option<MembershipAnswer> {
    // The member itself counts towards the quorum that accepts it.
    if peer.id == id {
        return Some(MembershipAnswer::Accepted);
    }
    let mut queries = Vec::new();
    for url in &peer.peer_urls {
        queries.push(timeout(REMOVAL_QUERY_TIMEOUT, ask_url(url, cluster, id, tls)));
    }
    join_all(queries).await.into_iter().find_map(|answer| answer.ok().flatten())
}

/// Asks the peer at `url` whether member `id` was removed. Returns `None` if the peer is unreachable or belongs to
/// another cluster.
async fn ask_url(url: &str, cluster: u64, id: u64, tls: Option<&PeerTls>) -> Option<MembershipAnswer> {
    let channel = match dial(url, tls).await {
        Ok(channel) => channel,
        Err(error) => {
            tracing::debug!(url, %error, "ignoring an unreachable peer in the check for this member's removal");
            return None;
        }
    };

    // A peer checks the sender before it reads any frame, so an empty stream is enough.
    let request = identified_request(futures::stream::empty::<pb::Frames>(), cluster, id);
    match PeerClient::new(channel).messages(request).await {
        Ok(_) => Some(MembershipAnswer::Accepted),
        Err(status) if is_removal_notice(&status) => Some(MembershipAnswer::Removed),
        Err(status) => {
            tracing::debug!(url, %status, "ignoring a peer's error in the check for this member's removal");
            None
        }
    }
}
