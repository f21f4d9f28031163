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

use super::{Applied, Machine, MeshConfig, Mode, Router};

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
        let mut last = Applied::default();
        // Nobody's nodes are asked for where nothing is to be done with them.
        if self.config.mode == Mode::None {
            loop {
                sleep(self.apply(&BTreeMap::new(), &mut last).await).await;
            }
        }
        let source = Source::all::<Node>(self.client.clone(), seed_for(&self.config.node_name) ^ 6);
        let (mut nodes, mut again) = (Known::of(source, Machine::of), None);
        loop {
            let machines = nodes.changed(again).await;
            self.tell(machines);
            again = Some(self.apply(machines, &mut last).await);
        }
    }

    fn tell(&self, machines: &BTreeMap<String, Machine>) {
        let others = machines.iter().filter(|(name, _)| **name != self.config.node_name);
        let others: Vec<_> = others.map(|(_, machine)| IpAddr::V4(machine.address)).collect();
        self.others.send_if_modified(|known| {
            let changed = *known != others;
            *known = others;
            changed
        });
    }

    /// Applies what is known; how long it is good for.
    async fn apply(&self, machines: &BTreeMap<String, Machine>, last: &mut Applied) -> std::time::Duration {
        let applied = self.router.apply(machines).await;
        self.ready.send_replace(true);
        match applied {
            Ok(applied) => {
                if applied.added + applied.removed > 0 {
                    tracing::info!(
                        applied.added,
                        applied.removed,
                        "updated the routes to other nodes' pod CIDRs"
                    );
                }
                if applied.refused != last.refused {
                    tracing::warn!(ranges = ?applied.refused, "ignoring untrusted pod CIDRs of nodes");
                }
                if applied.foreign != last.foreign {
                    tracing::warn!(ranges = ?applied.foreign, "pod CIDRs of other nodes already have routes from another program");
                }
                *last = applied;
                self.config.audit
            }
            Err(error) => {
                tracing::warn!(%error, "pod route sync failed, retrying");
                self.config.retry
            }
        }
    }
}
