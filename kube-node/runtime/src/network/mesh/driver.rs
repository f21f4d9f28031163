//! Watches Nodes and keeps the routes to their pod CIDRs in sync.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube_ctrl_informer::{Source, WatchedMap, seed_for};
use kube_node_seam::Result;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::machine::MeshPeer;
use super::{MeshConfig, Mode, RouteSyncResult, Router};
use crate::network::family::IpFamily;

/// Each node's routing information per IP family, by node name.
type MeshPeersByNode = BTreeMap<String, [Option<MeshPeer>; 2]>;

/// Maintains the routes from this node to the pods on all other nodes.
pub struct Mesh {
    client: Client,
    config: MeshConfig,
    router: Router,
    ready: watch::Sender<bool>,
    others: watch::Sender<Vec<IpAddr>>,
}

impl fmt::Debug for Mesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mesh").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Mesh {
    /// Creates a mesh that does nothing until it is run. The client must be able to list and watch all Nodes,
    /// which kube-proxy's `system:node-proxier` role allows but a kubelet's permissions do not.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`](kube_node_seam::Error::Invalid) if the configuration is invalid.
    pub fn new(client: Client, config: MeshConfig) -> Result<Self> {
        let router = Router::new(config.clone())?;
        let (ready, others) = (watch::Sender::default(), watch::Sender::default());
        Ok(Self { client, config, router, ready, others })
    }

    /// Returns a receiver that becomes true after the first sync of all nodes, even a partly failed one, so
    /// that a kernel error for one node does not block startup.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Returns a receiver for the IPs of all other nodes.
    #[must_use]
    pub fn others(&self) -> watch::Receiver<Vec<IpAddr>> {
        self.others.subscribe()
    }

    /// Runs until `shutdown`. Kernel errors are logged and retried. The routes remain afterwards, like the
    /// pods; see [`Router::cleanup`].
    ///
    /// # Errors
    /// Never fails. The `Result` matches the signature of other components.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = self.sync_loop() => {}
            }
            Ok(())
        })
    }

    async fn sync_loop(self) {
        let mut last = <[RouteSyncResult; 2]>::default();
        // Do not watch Nodes when routing is disabled.
        if self.config.mode == Mode::None {
            loop {
                sleep(self.sync_routes(&MeshPeersByNode::new(), &mut last).await).await;
            }
        }
        let source = Source::all::<Node>(self.client.clone(), seed_for(&self.config.node_name) ^ 6);
        let peers = |node: &Node| Some(IpFamily::BOTH.map(|family| MeshPeer::from_node(node, family)));
        let (mut nodes, mut resync_after) = (WatchedMap::of(source, peers), None);
        loop {
            let nodes_by_name = nodes.changed(resync_after).await;
            self.publish_node_ips(nodes_by_name);
            resync_after = Some(self.sync_routes(nodes_by_name, &mut last).await);
        }
    }

    fn publish_node_ips(&self, nodes_by_name: &MeshPeersByNode) {
        let others = nodes_by_name.iter().filter(|(name, _)| **name != self.config.node_name);
        let others: Vec<_> = others.flat_map(|(_, peers)| peers).flatten().map(|peer| peer.address).collect();
        self.others.send_if_modified(|current| {
            let changed = *current != others;
            *current = others;
            changed
        });
    }

    /// Syncs the routes for the given nodes, and returns the delay until the next sync.
    async fn sync_routes(
        &self,
        nodes_by_name: &MeshPeersByNode,
        last: &mut [RouteSyncResult; 2],
    ) -> std::time::Duration {
        let mut resync_after = self.config.audit;
        for (family, last) in self.config.families().zip(last) {
            let peers = nodes_by_name
                .iter()
                .filter_map(|(name, peers)| Some((name.clone(), peers[family as usize].clone()?)));
            match self.router.apply_family(family, peers.collect()).await {
                Ok(applied) => log_changes(&applied, &std::mem::replace(last, applied.clone())),
                Err(error) => {
                    tracing::warn!(%error, "pod route sync failed, retrying");
                    resync_after = self.config.retry;
                }
            }
        }
        self.ready.send_replace(true);
        resync_after
    }
}

fn log_changes(applied: &RouteSyncResult, last: &RouteSyncResult) {
    if applied.added + applied.removed > 0 {
        tracing::info!(applied.added, applied.removed, "updated the routes to other nodes' pod CIDRs");
    }
    if applied.refused != last.refused {
        tracing::warn!(ranges = ?applied.refused, "ignoring untrusted pod CIDRs of nodes");
    }
    if (&applied.foreign, &applied.foreign_ipv6) != (&last.foreign, &last.foreign_ipv6) {
        tracing::warn!(ipv4 = ?applied.foreign, ipv6 = ?applied.foreign_ipv6, "pod CIDRs of other nodes already have routes from another program");
    }
}
