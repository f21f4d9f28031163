//! Cluster bootstrap: derives cluster and member IDs, and queries peers for the membership.

use std::time::Duration;

use futures::future::join_all;
use sha2::{Digest, Sha256};
use tokio::time::timeout;
use tonic::{Code, Request};

use super::dial::{PeerTls, dial};
use super::r#gen::messages as pb;
use super::r#gen::messages::peer_client::PeerClient;
use super::service::from_wire;
use super::{CLUSTER_ID_KEY, MEMBER_ID_KEY, MEMBER_REMOVED_MESSAGE};
use crate::raft::MemberInfo;
use crate::{Error, Result};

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
    let member = |(name, mut peer_urls): (String, Vec<String>)| {
        peer_urls.sort();
        let parts: Vec<&[u8]> = peer_urls.iter().map(String::as_bytes).chain([token.as_bytes()]).collect();
        MemberInfo { id: hash_to_id(&parts), name, peer_urls, ..MemberInfo::default() }
    };
    let mut members: Vec<MemberInfo> = members.into_iter().map(member).collect();
    members.sort_by_key(|member| member.id);
    let ids: Vec<[u8; 8]> = members.iter().map(|member| member.id.to_be_bytes()).collect();
    let ids: Vec<&[u8]> = ids.iter().map(<[u8; 8]>::as_slice).collect();
    (hash_to_id(&ids), members)
}

/// Derives a non-zero ID from the first 8 bytes of the SHA-256 hash of `parts`.
fn hash_to_id(parts: &[&[u8]]) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let first = hash.finalize().iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte));
    first.max(1)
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
    let unavailable = |reason: String| Error::Unavailable { reason: format!("{url}: {reason}") };
    let response = client.members(Request::new(pb::MembersRequest {})).await;
    let response = response.map_err(|status| unavailable(status.message().to_owned()))?.into_inner();
    Ok((response.group, response.members.into_iter().map(from_wire).collect()))
}

/// Returns whether member `id` was removed from `cluster`: at least one of `peers` reports that, and those
/// that accept the member form no quorum with it. Call this before starting the member, because removed
/// members that restart together would elect a leader among themselves. Peers that do not respond within a
/// second are ignored.
///
/// Requires the `raft` and `server` features.
pub async fn was_removed(cluster: u64, id: u64, peers: &[MemberInfo], tls: Option<&PeerTls>) -> bool {
    let query = async |peer: &MemberInfo| {
        let urls = peer.peer_urls.iter();
        let responses =
            urls.map(|url| timeout(Duration::from_secs(1), peer_reports_removed(url, cluster, id, tls)));
        join_all(responses).await.into_iter().find_map(|response| response.ok().flatten())
    };
    let mut queries = Vec::new();
    for peer in peers {
        queries.push(async move { if peer.id == id { Some(false) } else { query(peer).await } });
    }
    let responses = join_all(queries).await;
    let voters = peers.iter().zip(&responses).filter(|(peer, _)| !peer.learner);
    let accepting = voters.clone().filter(|(_, response)| **response == Some(false)).count();
    responses.contains(&Some(true)) && accepting <= voters.count() / 2
}

/// Asks one peer whether member `id` was removed. Returns `None` if the peer is unreachable or belongs to
/// another cluster.
async fn peer_reports_removed(url: &str, cluster: u64, id: u64, tls: Option<&PeerTls>) -> Option<bool> {
    let mut request = Request::new(futures::stream::empty::<pb::Frames>());
    for (name, number) in [(CLUSTER_ID_KEY, cluster), (MEMBER_ID_KEY, id)] {
        request.metadata_mut().insert(name, format!("{number:x}").parse().ok()?);
    }
    match PeerClient::new(dial(url, tls).await.ok()?).messages(request).await {
        Ok(_) => Some(false),
        Err(status) => (status.code() == Code::PermissionDenied
            && status.message() == MEMBER_REMOVED_MESSAGE)
            .then_some(true),
    }
}
