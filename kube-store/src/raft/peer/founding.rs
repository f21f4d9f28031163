//! How the members of a group come to their numbers.

use std::time::Duration;

use futures::future::join_all;
use sha2::{Digest, Sha256};
use tokio::time::timeout;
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

/// Whether `peers` say that member `id` of `cluster` was removed: one does, and those that accept it are no quorum with it. Ask
/// before the member starts: removed members that return together would elect a leader among themselves. Peers that are silent for a
/// second say nothing.
pub async fn was_removed(cluster: u64, id: u64, peers: &[MemberInfo], tls: Option<&PeerTls>) -> bool {
    let ask = async |peer: &MemberInfo| {
        let urls = peer.peer_urls.iter();
        let answers = urls.map(|url| timeout(Duration::from_secs(1), says_removed(url, cluster, id, tls)));
        join_all(answers).await.into_iter().find_map(|answer| answer.ok().flatten())
    };
    let mut asked = Vec::new();
    for peer in peers {
        asked.push(async move { if peer.id == id { Some(false) } else { ask(peer).await } });
    }
    let answers = join_all(asked).await;
    let voters = peers.iter().zip(&answers).filter(|(peer, _)| !peer.learner);
    let accepting = voters.clone().filter(|(_, answer)| **answer == Some(false)).count();
    answers.contains(&Some(true)) && accepting <= voters.count() / 2
}

/// `None` if the peer cannot be reached, or belongs to another cluster.
async fn says_removed(url: &str, cluster: u64, id: u64, tls: Option<&PeerTls>) -> Option<bool> {
    let mut request = Request::new(futures::stream::empty::<pb::Frames>());
    for (name, number) in [(GROUP, cluster), (MEMBER, id)] {
        request.metadata_mut().insert(name, format!("{number:x}").parse().ok()?);
    }
    match PeerClient::new(dial(url, tls).await.ok()?).messages(request).await {
        Ok(_) => Some(false),
        Err(refusal) => {
            (refusal.code() == Code::PermissionDenied && refusal.message() == REMOVED).then_some(true)
        }
    }
}
