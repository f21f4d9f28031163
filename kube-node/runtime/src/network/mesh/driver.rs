//! Follows the cluster's Nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube_ctrl_informer::{Known, Source, seed_for};
use kube_node_seam::Result;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::machine::Peer;
use super::{Applied, MeshConfig, Mode, Router};
use crate::network::family::Family;

/// What each node is in each IP family.
type Machines = BTreeMap<String, [Option<Peer>; 2]>;

/// Keeps the ways from this machine to the pods of all others.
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
    /// One that does nothing until it is run. The client has to list and watch all Nodes, which a service proxy may
    /// (`system:node-proxier`) and a kubelet may not.
    ///
    /// # Errors
    /// [`Error::Invalid`](kube_node_seam::Error::Invalid) for the configuration.
    pub fn new(client: Client, config: MeshConfig) -> Result<Self> {
        let router = Router::new(config.clone())?;
        let (ready, others) = (watch::Sender::default(), watch::Sender::default());
        Ok(Self { client, config, router, ready, others })
    }

    /// Becomes true when all machines that there are have been seen to once, as far as the kernel let that be: what it refuses for one of them
    /// should keep nobody from beginning.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// The addresses of all other machines, as they change.
    #[must_use]
    pub fn others(&self) -> watch::Receiver<Vec<IpAddr>> {
        self.others.subscribe()
    }

    /// Runs until `shutdown`. The ways stay afterwards, as the pods do; see [`Router::cleanup`]. What the kernel refuses is logged and tried again.
    ///
    /// # Errors
    /// None; the signature is that of other parts.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = self.follow() => {}
            }
            Ok(())
        })
    }

    async fn follow(self) {
        let mut last = <[Applied; 2]>::default();
        // Nobody's nodes are asked for where nothing is to be done with them.
        if self.config.mode == Mode::None {
            loop {
                sleep(self.apply(&Machines::new(), &mut last).await).await;
            }
        }
        let source = Source::all::<Node>(self.client.clone(), seed_for(&self.config.node_name) ^ 6);
        let peers = |node: &Node| Some(Family::BOTH.map(|family| Peer::of(node, family)));
        let (mut nodes, mut again) = (Known::of(source, peers), None);
        loop {
            let machines = nodes.changed(again).await;
            self.tell(machines);
            again = Some(self.apply(machines, &mut last).await);
        }
    }

    fn tell(&self, machines: &Machines) {
        let others = machines.iter().filter(|(name, _)| **name != self.config.node_name);
        let others: Vec<_> = others.flat_map(|(_, peers)| peers).flatten().map(|peer| peer.address).collect();
        self.others.send_if_modified(|known| {
            let changed = *known != others;
            *known = others;
            changed
        });
    }

    /// Applies what is known; how long it is good for.
    async fn apply(&self, machines: &Machines, last: &mut [Applied; 2]) -> std::time::Duration {
        let mut good_for = self.config.audit;
        for (family, last) in self.config.families().zip(last) {
            let peers = machines
                .iter()
                .filter_map(|(name, peers)| Some((name.clone(), peers[family as usize].clone()?)));
            match self.router.apply_family(family, peers.collect()).await {
                Ok(applied) => log(&applied, &std::mem::replace(last, applied.clone())),
                Err(error) => {
                    tracing::warn!(%error, "pod route sync failed, retrying");
                    good_for = self.config.retry;
                }
            }
        }
        self.ready.send_replace(true);
        good_for
    }
}

fn log(applied: &Applied, last: &Applied) {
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
