//! The lifecycle of an etcd cluster member.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_store::engine::Engine;
use kube_store::internal::{PeerConfig, PeerNetwork, PeerServer, PeerTls, was_removed};
use kube_store::raft::{MemberChange, MemberInfo, RaftConfig, RaftStore};
use kube_store::{EtcdServer, Member, ServerConfig, Store};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::initial_cluster::MemberIdentity;
use super::{BoundListener, InitialClusterConfig, MemberRemovedError};

/// How long a stopping leader waits for the leadership transfer.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// A member of the Raft cluster that replicates a store.
#[derive(Debug)]
pub struct GroupMember {
    store: Arc<RaftStore>,
    network: PeerNetwork,
}

impl GroupMember {
    /// Starts the member stored in `engine`, initializing it if needed. Only the timeouts and limits in
    /// `config` are used. A standalone store becomes a single-member cluster and keeps its data.
    ///
    /// # Errors
    /// Fails on a disk error, or if the cluster is unreachable or does not expect this member.
    pub async fn open(
        engine: impl Engine,
        origin: &InitialClusterConfig,
        config: RaftConfig,
        tls: Option<PeerTls>,
    ) -> Result<Self, Failure> {
        let MemberIdentity { cluster, id, start, members: known } =
            origin.identity(&engine, tls.as_ref()).await?;
        let peers = RaftStore::stored_members(&engine)?;
        if was_removed(cluster, id, &peers, tls.as_ref()).await {
            return Err(MemberRemovedError.into());
        }
        tracing::info!(cluster = %format_args!("{cluster:x}"), member = %format_args!("{id:x}"), "starting the Raft member");
        let network = PeerNetwork::new(PeerConfig { tls, ..PeerConfig::new(cluster, id, known) });
        let config = RaftConfig { id, cluster, bootstrap: start, ..config };
        let store = Arc::new(RaftStore::open(engine, config, Arc::new(network.clone())).await?);
        network.attach(store.inbox());
        Ok(Self { store, network })
    }

    /// Returns a function that reports whether this member was removed. It still works after the member has
    /// stopped.
    pub(crate) fn removal_check(&self) -> impl Fn() -> bool + use<> {
        let status = self.store.watch_status();
        move || {
            let status = status.borrow();
            status.removed.contains(&status.id)
        }
    }

    /// Serves peer traffic on `peers` until the `clients` future completes or this member is removed.
    ///
    /// # Errors
    /// Fails if a listener fails or the member stops unexpectedly.
    pub async fn run<F: Future<Output = Result<(), Failure>>>(
        self,
        config: ServerConfig,
        peers: Vec<BoundListener>,
        clients: impl FnOnce(EtcdServer) -> F,
    ) -> Result<(), Failure> {
        let Self { store, network } = self;
        let stop = CancellationToken::new();
        let _stop = stop.clone().drop_guard();

        let mut peer_servers = JoinSet::new();
        for bound in peers {
            let server = PeerServer::new(&store).counting(&network);
            peer_servers.spawn(server.serve(bound.listener, bound.tls, stop.clone()));
        }

        let publish = publish(&store, config.member.clone());
        let config = ServerConfig { peers: Some(network.metrics()), ..config };
        tokio::select! {
            served = clients(EtcdServer::of_group(store.clone(), config)) => served?,
            // This branch stays pending after the member's attributes are published, so that the `select!`
            // does not cancel the other branches.
            () = async { publish.await; std::future::pending().await } => {}
            error = store.failed() => return exit_result(&store, error),
        }

        // The transfer needs the peer servers, so they stop after it.
        transfer_leadership(&store).await;
        stop.cancel();
        while let Some(result) = peer_servers.join_next().await {
            result??;
        }
        Ok(())
    }
}

/// Returns the result for a member that stopped without a shutdown request. As in etcd, removal from the
/// cluster is a clean exit.
fn exit_result(store: &RaftStore, error: kube_store::Error) -> Result<(), Failure> {
    let status = store.raft_status();
    let is_member = status.members.iter().any(|member| member.id == status.id);
    if is_member && !status.removed.contains(&status.id) {
        return Err(error.into());
    }
    tracing::warn!("this member was removed from the cluster");
    Ok(())
}

/// Publishes this member's name and client URLs to the cluster.
async fn publish(store: &RaftStore, attributes: Member) {
    /// The delay between attempts to publish.
    const RETRY_DELAY: Duration = Duration::from_millis(500);

    let is_member = |members: &[MemberInfo]| members.iter().any(|member| member.id == store.id());
    while store.wait_for(|status| status.leader.is_some() && is_member(&status.members)).await.is_ok() {
        match update_attributes(store, &attributes).await {
            Ok(()) => return,
            Err(error) => tracing::warn!(%error, "failed to publish this member's URLs to the cluster"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn update_attributes(store: &RaftStore, attributes: &Member) -> kube_store::Result<()> {
    // An update replaces the whole record, so a stale read would bring back old peer URLs.
    let members = store.members().await?;
    let Some(current) = members.into_iter().find(|member| member.id == store.id()) else { return Ok(()) };

    let desired = MemberInfo {
        name: attributes.name.clone(),
        client_urls: attributes.client_urls.clone(),
        ..current.clone()
    };
    if current == desired {
        return Ok(());
    }
    store.change_members(vec![MemberChange::Update(desired)]).await
}

/// Transfers leadership if this member is the leader, so that the others need not wait for an election timeout.
async fn transfer_leadership(store: &RaftStore) {
    let status = store.raft_status();
    if status.leader == Some(status.id)
        && let Some(other) = status.members.iter().find(|member| member.id != status.id && !member.learner)
    {
        // If the transfer fails, the others elect a leader after their timeout.
        let _ = tokio::time::timeout(LEADER_TRANSFER_TIMEOUT, store.transfer_leader(other.id)).await;
    }
}

#[cfg(test)]
mod tests {
    use kube_store::internal::MemoryEngine;
    use kube_store::raft::LocalNetwork;

    use super::*;

    async fn open(network: &LocalNetwork, id: u64) -> RaftStore {
        let config = RaftConfig::member(id, 3);
        let store = RaftStore::open(MemoryEngine::default(), config, network.transport(id)).await.unwrap();
        network.attach(id, store.inbox());
        store
    }

    #[tokio::test(start_paused = true)]
    async fn publish_from_lagging_log_keeps_new_peer_url() {
        let network = LocalNetwork::default();
        let mut stores = futures::future::join_all((1..=3).map(|id| open(&network, id))).await;
        for store in &stores {
            store.members().await.unwrap();
        }
        stores.sort_by_key(|store| store.leader() != Some(store.id()));
        let [leader, lagging, _] = &stores[..] else { unreachable!() };

        let moved =
            MemberInfo { peer_urls: vec!["https://new:2380".into()], ..MemberInfo::new(lagging.id()) };
        network.cut_off(&[lagging.id()]);
        leader.change_members(vec![MemberChange::Update(moved.clone())]).await.unwrap();
        network.cut_off(&[]);
        assert!(!lagging.raft_status().members.contains(&moved));

        let client_urls = vec!["https://new:2379".to_owned()];
        publish(lagging, Member { client_urls: client_urls.clone(), ..Member::default() }).await;

        let members = leader.members().await.unwrap();
        assert!(members.contains(&MemberInfo { client_urls, ..moved }), "{members:?}");
    }
}
