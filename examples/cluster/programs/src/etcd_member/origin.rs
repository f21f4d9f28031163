//! How a member comes into its group.

use std::collections::{BTreeMap, BTreeSet};

use kube_cluster_compose::Failure;
use kube_store::engine::Engine;
use kube_store::raft::{MemberInfo, PeerTls, RaftStore, Start, ask_for_members, found};

/// What etcd's flags `--initial-…` say. It counts until the disk holds a member.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Origin {
    /// What this member is called.
    pub name: String,
    /// Where the others reach it.
    pub peer_urls: Vec<String>,
    /// The members as `NAME=URL`; none stands for this one alone.
    pub members: Vec<String>,
    /// What tells a new group from others of the same members.
    pub token: String,
    /// Whether the group exists, and has added this member.
    pub exists: bool,
}

/// Who a member is, and whom it knows.
pub(super) struct Identity {
    pub(super) cluster: u64,
    pub(super) id: u64,
    pub(super) start: Start,
    pub(super) known: Vec<MemberInfo>,
}

impl Origin {
    /// The members that are named, with their URLs; this one is among them.
    ///
    /// # Errors
    /// If it is not, or with other URLs than its own.
    pub fn named(&self) -> Result<BTreeMap<String, Vec<String>>, String> {
        let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &self.members {
            let (name, url) = member.split_once('=').ok_or("--initial-cluster: expected NAME=URL")?;
            members.entry(name.to_owned()).or_default().push(url.to_owned());
        }
        if members.is_empty() {
            members.insert(self.name.clone(), self.peer_urls.clone());
        }
        let own = members.get(&self.name).ok_or_else(|| {
            format!("couldn't find local name {:?} in the initial cluster configuration", self.name)
        })?;
        let own_set: BTreeSet<&String> = own.iter().collect();
        if own_set != self.peer_urls.iter().collect() {
            return Err(format!(
                "--initial-cluster has {}={} but missing from --initial-advertise-peer-urls={}",
                self.name,
                own.join(","),
                self.peer_urls.join(",")
            ));
        }
        Ok(members)
    }

    pub(super) async fn identity(
        &self,
        engine: &dyn Engine,
        tls: Option<&PeerTls>,
    ) -> Result<Identity, Failure> {
        if let Some((cluster, id)) = RaftStore::identity(engine)? {
            return Ok(Identity { cluster, id, start: Start::Join, known: Vec::new() });
        }
        let others = self.named()?.into_iter().filter(|(name, _)| *name != self.name);
        let others: Vec<String> = others.flat_map(|(_, urls)| urls).collect();
        if self.exists && others.is_empty() {
            return Err(
                "the data directory holds no member, and --initial-cluster-state=existing names no other \
                member: its data is lost"
                    .into(),
            );
        }
        if self.exists {
            return self.join(&others, tls).await;
        }
        if !others.is_empty() && !is_empty(engine) {
            return Err(
                "the data directory holds a store that the other members do not have: start it as the only member \
                and add the others"
                    .into(),
            );
        }
        self.found(&others, tls).await
    }

    async fn found(&self, others: &[String], tls: Option<&PeerTls>) -> Result<Identity, Failure> {
        let (cluster, known) = found(&self.token, self.named()?);
        let own = known.iter().find(|member| member.name == self.name);
        let id = own.ok_or("--initial-cluster does not name this member")?.id;
        if let Ok((asked, members)) = ask_for_members(others, tls).await
            && asked == cluster
        {
            members.iter().filter(|member| member.id == id).try_for_each(refuse_started)?;
        }
        Ok(Identity { cluster, id, start: Start::New(known.clone()), known })
    }

    /// The number under which the group has added this member.
    async fn join(&self, others: &[String], tls: Option<&PeerTls>) -> Result<Identity, Failure> {
        let (cluster, known) = ask_for_members(others, tls).await?;
        let own = known.iter().find(|member| member.peer_urls.iter().any(|url| self.peer_urls.contains(url)));
        let own =
            own.ok_or_else(|| format!("the cluster has no member at {:?}: add it first", self.peer_urls))?;
        refuse_started(own)?;
        Ok(Identity { cluster, id: own.id, start: Start::Join, known })
    }
}

/// A member that lost its disk may have voted, so it must not begin anew.
fn refuse_started(own: &MemberInfo) -> Result<(), Failure> {
    if own.client_urls.is_empty() {
        return Ok(());
    }
    Err(format!("member {:x} has already been bootstrapped: remove it and add another", own.id).into())
}

fn is_empty(engine: &dyn Engine) -> bool {
    engine.scan(&[], &mut |_, _| Err(std::io::ErrorKind::AlreadyExists.into())).is_ok()
}
