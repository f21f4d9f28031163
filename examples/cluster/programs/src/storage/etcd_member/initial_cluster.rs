//! Bootstraps a new etcd cluster or joins an existing one.

use std::collections::{BTreeMap, BTreeSet};

use kube_cluster_compose::Failure;
use kube_store::engine::Engine;
use kube_store::internal::{PeerTls, ask_for_members, derive_cluster_ids};
use kube_store::raft::{BootstrapMode, MemberInfo, RaftStore};

/// The values of etcd's `--initial-*` flags. They are ignored once the data directory holds a member.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct InitialClusterConfig {
    /// This member's name.
    pub name: String,
    /// The peer URLs that this member advertises.
    pub peer_urls: Vec<String>,
    /// The initial members as `NAME=URL`. Empty means only this member.
    pub members: Vec<String>,
    /// The token that distinguishes a new cluster from others with the same members.
    pub token: String,
    /// Whether the cluster already exists and has added this member.
    pub exists: bool,
}

/// A member's cluster ID, member ID, start mode and known peers.
pub(super) struct MemberIdentity {
    pub(super) cluster: u64,
    pub(super) id: u64,
    pub(super) start: BootstrapMode,
    pub(super) members: Vec<MemberInfo>,
}

/// An invalid value of `--initial-cluster`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitialClusterError {
    #[error("--initial-cluster: expected NAME=URL")]
    MalformedMember,
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NotListed(String),
    #[error(
        "--initial-cluster has {name}={listed} but missing from --initial-advertise-peer-urls={advertised}"
    )]
    PeerUrlMismatch { name: String, listed: String, advertised: String },
}

/// The reason why a data directory without a member cannot become one.
#[derive(Debug, thiserror::Error)]
enum MembershipError {
    #[error(
        "the data directory holds no member, and --initial-cluster-state=existing names no other member: its data \
         is lost"
    )]
    DataLost,
    #[error(
        "the data directory holds a store that the other members do not have: start it as the only member and add \
         the others"
    )]
    UnreplicatedStore,
    #[error("--initial-cluster does not name this member")]
    NotInitialMember,
    #[error("the cluster has no member at {peer_urls:?}: add it first")]
    NotAdded { peer_urls: Vec<String> },
    #[error("member {id:x} has already been bootstrapped: remove it and add another")]
    AlreadyStarted { id: u64 },
}

impl InitialClusterConfig {
    /// Returns the peer URLs of each initial member by name, including this member.
    ///
    /// # Errors
    /// Fails if an entry is malformed, or if this member is not listed with its own URLs.
    pub(crate) fn named(&self) -> Result<BTreeMap<String, Vec<String>>, InitialClusterError> {
        let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &self.members {
            let (name, url) = member.split_once('=').ok_or(InitialClusterError::MalformedMember)?;
            members.entry(name.to_owned()).or_default().push(url.to_owned());
        }
        if members.is_empty() {
            members.insert(self.name.clone(), self.peer_urls.clone());
        }

        let Some(listed_urls) = members.get(&self.name) else {
            return Err(InitialClusterError::NotListed(self.name.clone()));
        };
        let listed: BTreeSet<&String> = listed_urls.iter().collect();
        let advertised: BTreeSet<&String> = self.peer_urls.iter().collect();
        if listed != advertised {
            return Err(InitialClusterError::PeerUrlMismatch {
                name: self.name.clone(),
                listed: listed_urls.join(","),
                advertised: self.peer_urls.join(","),
            });
        }
        Ok(members)
    }

    /// Returns the identity stored in `engine`, or else obtains one by joining or bootstrapping the cluster.
    pub(super) async fn identity(
        &self,
        engine: &dyn Engine,
        tls: Option<&PeerTls>,
    ) -> Result<MemberIdentity, Failure> {
        if let Some((cluster, id)) = RaftStore::identity(engine)? {
            return Ok(MemberIdentity { cluster, id, start: BootstrapMode::Join, members: Vec::new() });
        }

        let others = self.named()?.into_iter().filter(|(name, _)| *name != self.name);
        let others: Vec<String> = others.flat_map(|(_, urls)| urls).collect();
        if self.exists && others.is_empty() {
            return Err(MembershipError::DataLost.into());
        }
        if self.exists {
            return self.join(&others, tls).await;
        }
        if !others.is_empty() && !is_empty(engine) {
            return Err(MembershipError::UnreplicatedStore.into());
        }
        self.bootstrap(&others, tls).await
    }

    async fn bootstrap(&self, others: &[String], tls: Option<&PeerTls>) -> Result<MemberIdentity, Failure> {
        let (cluster, known) = derive_cluster_ids(&self.token, self.named()?);
        let this_member = known.iter().find(|member| member.name == self.name);
        let id = this_member.ok_or(MembershipError::NotInitialMember)?.id;

        // The other members of a new cluster need not be up yet, so a failed request is no error.
        if let Ok((peer_cluster, members)) = ask_for_members(others, tls).await
            && peer_cluster == cluster
        {
            for member in members.iter().filter(|member| member.id == id) {
                reject_if_started(member)?;
            }
        }
        Ok(MemberIdentity { cluster, id, start: BootstrapMode::New(known.clone()), members: known })
    }

    /// Looks up the ID under which the existing cluster has added this member.
    async fn join(&self, others: &[String], tls: Option<&PeerTls>) -> Result<MemberIdentity, Failure> {
        let (cluster, members) = ask_for_members(others, tls).await?;
        let this_member =
            members.iter().find(|member| member.peer_urls.iter().any(|url| self.peer_urls.contains(url)));
        let this_member =
            this_member.ok_or_else(|| MembershipError::NotAdded { peer_urls: self.peer_urls.clone() })?;
        reject_if_started(this_member)?;
        Ok(MemberIdentity { cluster, id: this_member.id, start: BootstrapMode::Join, members })
    }
}

/// Rejects a member that has started before: it may have voted before losing its disk, so it must not restart
/// empty.
fn reject_if_started(this_member: &MemberInfo) -> Result<(), MembershipError> {
    // A member publishes its client URLs once it runs.
    let has_started = !this_member.client_urls.is_empty();
    if has_started {
        return Err(MembershipError::AlreadyStarted { id: this_member.id });
    }
    Ok(())
}

fn is_empty(engine: &dyn Engine) -> bool {
    // The error ends the scan at the first key.
    engine.scan(&[], &mut |_, _| Err(std::io::ErrorKind::AlreadyExists.into())).is_ok()
}
