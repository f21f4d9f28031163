//! How the members of a group come to their numbers.

use std::time::Duration;

use sha2::{Digest, Sha256};
use tonic::{Code, Request};

use super::dial::{PeerTls, dial};
use super::r#gen::messages as pb;
use super::r#gen::messages::peer_client::PeerClient;
use super::service::from_wire;
use super::{GROUP, MEMBER, REMOVED};
use crate::raft::MemberInfo;
use crate::{Error, Result};

/// Derives the cluster ID and the initial members' IDs of a new group. They depend only on the token and the members'
/// URLs, so every initial member computes the same IDs, and a different token gives a different group with the same
/// members.
#[doc(alias("bootstrap", "initial-cluster"))]
pub fn found(
    token: &str,
    members: impl IntoIterator<Item = (String, Vec<String>)>,
) -> (u64, Vec<MemberInfo>) {
    let member = |(name, mut peer_urls): (String, Vec<String>)| {
        peer_urls.sort();
        let parts: Vec<&[u8]> = peer_urls.iter().map(String::as_bytes).chain([token.as_bytes()]).collect();
        MemberInfo { id: number(&parts), name, peer_urls, ..MemberInfo::default() }
    };
    let mut members: Vec<MemberInfo> = members.into_iter().map(member).collect();
    members.sort_by_key(|member| member.id);
    let ids: Vec<[u8; 8]> = members.iter().map(|member| member.id.to_be_bytes()).collect();
    let ids: Vec<&[u8]> = ids.iter().map(<[u8; 8]>::as_slice).collect();
    (number(&ids), members)
}

/// A number that is not 0, from the first bytes of a hash.
fn number(parts: &[&[u8]]) -> u64 {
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
/// # Errors
/// [`Error::Unavailable`] if no peer responds.
pub async fn ask_for_members(urls: &[String], tls: Option<&PeerTls>) -> Result<(u64, Vec<MemberInfo>)> {
    let mut last = Error::Unavailable { reason: "no peer URLs to fetch the member list from".into() };
    for url in urls {
        match ask(url, tls).await {
            Ok((_, members)) if members.is_empty() => {}
            Ok(answer) => return Ok(answer),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn ask(url: &str, tls: Option<&PeerTls>) -> Result<(u64, Vec<MemberInfo>)> {
    let mut client = PeerClient::new(dial(url, tls).await?);
    let unavailable = |reason: String| Error::Unavailable { reason: format!("{url}: {reason}") };
    let answer = client.members(Request::new(pb::MembersRequest {})).await;
    let answer = answer.map_err(|status| unavailable(status.message().to_owned()))?.into_inner();
    Ok((answer.group, answer.members.into_iter().map(from_wire).collect()))
}

/// Whether one of `peers` says that member `id` of `cluster` was removed. Ask before the member starts: removed members that
/// return together would elect a leader among themselves until they hear of it. Peers that are silent for a second say nothing.
pub async fn was_removed(cluster: u64, id: u64, peers: &[MemberInfo], tls: Option<&PeerTls>) -> bool {
    let says_so = async |url: &String| {
        let mut request = Request::new(futures::stream::empty::<pb::Frames>());
        for (name, number) in [(GROUP, cluster), (MEMBER, id)] {
            request.metadata_mut().insert(name, format!("{number:x}").parse().ok()?);
        }
        let refusal = PeerClient::new(dial(url, tls).await.ok()?).messages(request).await.err()?;
        Some(refusal.code() == Code::PermissionDenied && refusal.message() == REMOVED)
    };
    let mut asked = Vec::new();
    for url in peers.iter().filter(|peer| peer.id != id).flat_map(|peer| &peer.peer_urls) {
        asked.push(tokio::time::timeout(Duration::from_secs(1), says_so(url)));
    }
    futures::future::join_all(asked).await.contains(&Ok(Some(true)))
}
