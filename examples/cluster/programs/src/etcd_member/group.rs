//! The life of a member of a group.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_store::engine::Engine;
use kube_store::raft::{
    MemberChange, MemberInfo, PeerConfig, PeerNetwork, PeerServer, PeerTls, RaftConfig, RaftStore,
    was_removed,
};
use kube_store::{EtcdServer, Member, ServerConfig};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::origin::Identity;
use super::{Origin, Place, Removed};

/// How long a member that stops waits for another to lead.
const HAND_OVER: Duration = Duration::from_secs(2);

/// A member of a group that replicates a store.
#[derive(Debug)]
pub struct GroupMember {
    store: Arc<RaftStore>,
    network: PeerNetwork,
}

impl GroupMember {
    /// Starts the member that `engine` holds, or is to hold; of `config` only times and limits count. A store that was alone becomes a
    /// group of one, with all that it has.
    ///
    /// # Errors
    /// Those of the disk; if the group does not answer, or does not expect this member.
    pub async fn open(
        engine: impl Engine,
        origin: &Origin,
        config: RaftConfig,
        tls: Option<PeerTls>,
    ) -> Result<Self, Failure> {
        let Identity { cluster, id, start, known } = origin.identity(&engine, tls.as_ref()).await?;
        let peers = RaftStore::stored_members(&engine)?;
        if was_removed(cluster, id, &peers, tls.as_ref()).await {
            return Err(Removed.into());
        }
        tracing::info!(cluster = %format_args!("{cluster:x}"), member = %format_args!("{id:x}"), "starting");
        let network = PeerNetwork::new(PeerConfig { tls, ..PeerConfig::new(cluster, id, known) });
        let config = RaftConfig { id, cluster, start, ..config };
        let store = Arc::new(RaftStore::open(engine, config, Arc::new(network.clone())).await?);
        network.attach(store.inbox());
        Ok(Self { store, network })
    }

    /// Tells whether the member has been removed, also after it has stopped.
    pub(crate) fn removal(&self) -> impl Fn() -> bool + use<> {
        let status = self.store.watch_status();
        move || {
            let status = status.borrow();
            status.removed.contains(&status.id)
        }
    }

    /// Answers the other members at `peers` for as long as `clients` are served, or until it is removed.
    ///
    /// # Errors
    /// Those of the listeners; if the member stops by itself.
    pub async fn run<F: Future<Output = Result<(), Failure>>>(
        self,
        config: ServerConfig,
        peers: Vec<Place>,
        clients: impl FnOnce(EtcdServer) -> F,
    ) -> Result<(), Failure> {
        let (Self { store, network }, stop) = (self, CancellationToken::new());
        let _stop = stop.clone().drop_guard();
        let serve =
            |at: Place| PeerServer::new(&store).counting(&network).serve(at.listener, at.tls, stop.clone());
        let mut peers: JoinSet<_> = peers.into_iter().map(serve).collect();
        let publish = publish(&store, config.member.clone());
        let config = ServerConfig { peers: Some(network.metrics()), ..config };
        tokio::select! {
            served = clients(EtcdServer::of_group(store.clone(), config)) => served?,
            // Publishing ends; its end must not end the others.
            () = async { publish.await; std::future::pending().await } => {}
            _ = store.wait_for(|_| false) => return ended(&store),
        }
        hand_over(&store).await;
        stop.cancel();
        while let Some(ended) = peers.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// What a member ends with that was not asked to: as etcd's, one that was removed has done what it had to.
fn ended(store: &RaftStore) -> Result<(), Failure> {
    let status = store.raft_status();
    let is_member = status.members.iter().any(|member| member.id == status.id);
    if is_member && !status.removed.contains(&status.id) {
        return Err("this member has stopped".into());
    }
    tracing::warn!("this member was removed from the cluster");
    Ok(())
}

/// Tells the group this member's name and where clients reach it.
async fn publish(store: &RaftStore, said: Member) {
    /// How long to wait after the group could not be told.
    const PAUSE: Duration = Duration::from_millis(500);
    loop {
        let known = |members: &[MemberInfo]| members.iter().find(|member| member.id == store.id()).cloned();
        let Ok(status) = store.wait_for(|s| s.leader.is_some() && known(&s.members).is_some()).await else {
            return;
        };
        let Some(own) = known(&status.members) else { continue };
        let wanted =
            MemberInfo { name: said.name.clone(), client_urls: said.client_urls.clone(), ..own.clone() };
        if own == wanted {
            return;
        }
        if let Err(error) = store.change_members(vec![MemberChange::Update(wanted)]).await {
            tracing::warn!(%error, "failed to publish this member's URLs to the cluster");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Lets another member lead, if this one does: the others need not wait until they miss it.
async fn hand_over(store: &RaftStore) {
    let status = store.raft_status();
    let other = status.members.iter().find(|member| member.id != status.id && !member.learner);
    if let (true, Some(other)) = (status.leader == Some(status.id), other) {
        let _ = tokio::time::timeout(HAND_OVER, store.transfer_leader(other.id)).await;
    }
}
