//! Watches Nodes and keeps the routes to their pod CIDRs in sync.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use kube_ctrl_informer::outage::{self, Outage};
use kube_ctrl_informer::{Source, WatchedMap, seed_for};
use kube_node_seam::Result;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::machine::MeshPeer;
use super::probe::{self, Probe};
use super::publish::{Condition, NodeAnnotations, Published, removal_patch};
use super::reconcile::SyncOutcome;
use super::{MeshConfig, Mode, RouteSyncResult, Router};
use crate::network::family::IpFamily;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest delay of a node's routes while many nodes change.
const MAX_SYNC_PAUSE: Duration = Duration::from_secs(1);
/// An arbitrary number that gives this watch another jitter than the other watches seeded with the node's name.
const JITTER_SALT: u64 = 6;

/// The fields of a Node that the mesh watches.
#[derive(Clone, Debug, PartialEq)]
struct WatchedNode {
    ipv4: Option<MeshPeer>,
    ipv6: Option<MeshPeer>,
    published: Published,
}

impl WatchedNode {
    fn of(node: &Node) -> Self {
        Self {
            ipv4: MeshPeer::from_node(node, IpFamily::V4),
            ipv6: MeshPeer::from_node(node, IpFamily::V6),
            published: Published::of(node),
        }
    }

    /// Returns the node's routing information, if it has an IP and a pod CIDR in this IP family.
    fn peer(&self, family: IpFamily) -> Option<&MeshPeer> {
        match family {
            IpFamily::V4 => self.ipv4.as_ref(),
            IpFamily::V6 => self.ipv6.as_ref(),
        }
    }

    fn peers(&self) -> impl Iterator<Item = &MeshPeer> {
        IpFamily::BOTH.into_iter().filter_map(move |family| self.peer(family))
    }
}

type NodesByName = BTreeMap<String, WatchedNode>;

/// The outcome of the last sync of each IP family, with the results of the probes since then.
#[derive(Default)]
struct MeshState {
    ipv4: SyncOutcome,
    ipv6: SyncOutcome,
}

impl MeshState {
    fn outcomes(&self) -> [&SyncOutcome; 2] {
        [&self.ipv4, &self.ipv6]
    }

    fn outcome_mut(&mut self, family: IpFamily) -> &mut SyncOutcome {
        match family {
            IpFamily::V4 => &mut self.ipv4,
            IpFamily::V6 => &mut self.ipv6,
        }
    }

    fn probes(&self) -> Vec<Probe> {
        self.outcomes().into_iter().flat_map(|outcome| &outcome.plan.probes).cloned().collect()
    }

    /// Records a round of probes, and returns whether the routes or the condition may have to change.
    fn record(&mut self, answered: &BTreeSet<IpAddr>) -> bool {
        let mut has_changed = false;
        for family in IpFamily::BOTH {
            let plan = &mut self.outcome_mut(family).plan;
            for probe in &plan.probes {
                let Some(health) = plan.health.get_mut(&probe.node) else { continue };
                let before = health.verdict();
                health.record(probe.path, answered.contains(&probe.to));
                has_changed |= health.verdict() != before;
            }
        }
        has_changed
    }

    /// Returns whether the state of any path is about to change.
    fn is_changing(&self) -> bool {
        self.outcomes().into_iter().any(|SyncOutcome { plan, .. }| {
            plan.probes.iter().any(|probe| {
                plan.health.get(&probe.node).is_some_and(|health| health.is_changing(probe.path))
            })
        })
    }
}

/// Maintains the routes from this node to the pods on all other nodes.
pub struct Mesh {
    client: Client,
    node_client: Option<Client>,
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
        let ready = watch::Sender::default();
        let others = watch::Sender::default();
        Ok(Self { client, node_client: None, config, router, ready, others })
    }

    /// Lets the mesh publish its mode, its WireGuard key and the [`DEGRADED_CONDITION`](super::DEGRADED_CONDITION)
    /// on the local Node. Nodes that do so probe the paths between them. The client must be able to patch that
    /// Node's status, as the kubelet's can.
    #[must_use]
    pub fn with_node_client(self, client: Client) -> Self {
        Self { node_client: Some(client), ..self }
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
            // The Node is patched concurrently, so that a slow API server does not delay a fallback.
            let (patches, pending) = watch::channel(None);
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = self.sync_loop(&patches) => {}
                () = self.patch_loop(pending) => {}
            }
            Ok(())
        })
    }

    async fn sync_loop(&self, patches: &watch::Sender<Option<Value>>) {
        // Do not watch Nodes when routing is disabled.
        if self.config.mode == Mode::None {
            return self.disabled_loop().await;
        }

        let source = Source::all::<Node>(self.client.clone(), seed_for(&self.config.node_name) ^ JITTER_SALT);
        let mut watched =
            WatchedMap::of(source, |node: &Node| Some(WatchedNode::of(node))).paced(MAX_SYNC_PAUSE);

        // A round of probes outlives the syncs that leave its probes unchanged, so that frequent Node updates
        // cannot keep it from finishing.
        let mut state = MeshState::default();
        let mut resync_at = Instant::now();
        let mut round = Box::pin(self.probe_round(&state));
        loop {
            tokio::select! {
                nodes = watched.changed(Some(resync_at.saturating_duration_since(Instant::now()))) => {
                    let probes = state.probes();
                    self.publish_node_ips(nodes);
                    let delay = self.sync_routes(nodes, &mut state).await;
                    resync_at = Instant::now() + delay;
                    patches.send_replace(self.node_patch(nodes, &state));
                    if state.probes() != probes {
                        round.set(self.probe_round(&state));
                    }
                }
                answered = &mut round => {
                    if state.record(&answered) {
                        resync_at = Instant::now();
                    }
                    round.set(self.probe_round(&state));
                }
            }
        }
    }

    /// Removes the routes, annotations and condition that an earlier mode has left.
    async fn disabled_loop(&self) {
        let mut state = MeshState::default();
        let mut is_unpublished = false;
        loop {
            let delay = self.sync_routes(&NodesByName::new(), &mut state).await;
            if !is_unpublished {
                match self.patch_node(&removal_patch()).await {
                    Ok(()) => is_unpublished = true,
                    Err(error) => {
                        tracing::debug!(%error, "failed to remove the pod network's state from the Node, retrying");
                    }
                }
            }
            sleep(delay).await;
        }
    }

    fn probe_round<'a>(&'a self, state: &MeshState) -> impl Future<Output = BTreeSet<IpAddr>> + use<'a> {
        let delay = if state.is_changing() { Duration::ZERO } else { self.config.probe_interval };
        probe::round(&self.config, state.probes(), delay)
    }

    /// Returns the patch that publishes `state` on the local Node, if one is due.
    fn node_patch(&self, nodes: &NodesByName, state: &MeshState) -> Option<Value> {
        let own = nodes.get(&self.config.node_name)?;
        // Wait for the kubelet's first status. New conditions are prepended, and scripts expect `Ready` to be the last.
        if own.ipv4.is_none() && own.ipv6.is_none() {
            return None;
        }

        let current = &own.published;
        let outcomes = state.outcomes();
        let mut public_key = outcomes.iter().find_map(|outcome| outcome.public_key);
        // A failed sync does not withdraw the key, which would end the sessions that still work.
        if public_key.is_none() && self.config.mode == Mode::WireGuard {
            public_key = current.annotations.public_key;
        }
        let mode = if self.config.is_probing() { Some(self.config.mode) } else { None };

        let desired = Published {
            annotations: NodeAnnotations { mode, public_key },
            condition: Condition::summarize(&outcomes),
        };
        current.patch_to(&desired, Timestamp::now())
    }

    /// Applies the latest patch. One that fails is sent again by the next sync.
    async fn patch_loop(&self, mut pending: watch::Receiver<Option<Value>>) {
        let mut outage = Outage::default();
        while pending.changed().await.is_ok() {
            let patch = pending.borrow_and_update().clone();
            if let Some(patch) = patch {
                let patched = self.patch_node(&patch).await;
                outage::record(&mut outage, "publish the state of the pod network", &patched);
            }
        }
    }

    async fn patch_node(&self, patch: &Value) -> kube::Result<()> {
        let Some(client) = self.node_client.clone() else { return Ok(()) };
        let nodes = Api::<Node>::all(client);
        let params = PatchParams::default();
        let patch = Patch::Strategic(patch);
        let patched =
            timeout(REQUEST_TIMEOUT, nodes.patch_status(&self.config.node_name, &params, &patch)).await;
        patched.map_err(|expired| kube::Error::Service(expired.into()))?.map(drop)
    }

    fn publish_node_ips(&self, nodes_by_name: &NodesByName) {
        let others = nodes_by_name.iter().filter(|(name, _)| **name != self.config.node_name);
        let others: Vec<_> = others.flat_map(|(_, node)| node.peers()).map(|peer| peer.address).collect();
        self.others.send_if_modified(|current| {
            let changed = *current != others;
            *current = others;
            changed
        });
    }

    /// Syncs the routes for the given nodes, and returns the delay until the next sync.
    async fn sync_routes(&self, nodes: &NodesByName, state: &mut MeshState) -> Duration {
        for family in self.config.families() {
            let last = state.outcome_mut(family);
            let peers =
                nodes.iter().filter_map(|(name, node)| Some((name.clone(), node.peer(family)?.clone())));
            let synced = self.router.apply_family(family, peers.collect(), last.plan.health.clone()).await;
            // The last plan keeps the probes going, and with them the health of the paths.
            let outcome = synced.unwrap_or_else(|error| SyncOutcome {
                plan: last.plan.clone(),
                failure: Some(error),
                ..SyncOutcome::default()
            });
            log_changes(&outcome.result, &last.result);
            log_problems(&outcome, last);
            *last = outcome;
        }

        self.ready.send_replace(true);
        if state.outcomes().iter().any(|outcome| outcome.failure.is_some()) {
            self.config.retry
        } else {
            self.config.audit
        }
    }
}

/// Logs only what has changed, since a problem shows up in every sync for as long as it lasts.
fn log_problems(outcome: &SyncOutcome, last: &SyncOutcome) {
    if let Some(error) = &outcome.failure
        && last.failure.as_ref().is_none_or(|last| last.to_string() != error.to_string())
    {
        tracing::warn!(%error, "pod route sync failed, retrying");
    }

    let logged: BTreeSet<_> = last.plan.unreachable.iter().collect();
    for problem in outcome.plan.unreachable.iter().filter(|problem| !logged.contains(problem)) {
        tracing::warn!("pods are unreachable: {problem}");
    }
    if outcome.plan.unreachable.is_empty() && !last.plan.unreachable.is_empty() {
        tracing::info!("the pods of all nodes are reachable again");
    }
}

fn log_changes(applied: &RouteSyncResult, last: &RouteSyncResult) {
    if applied.added + applied.removed > 0 {
        tracing::debug!(applied.added, applied.removed, "updated the routes to other nodes' pod CIDRs");
    }
    if applied.refused != last.refused {
        tracing::warn!(ranges = ?applied.refused, "ignoring untrusted pod CIDRs of nodes");
    }
    if applied.foreign != last.foreign || applied.foreign_ipv6 != last.foreign_ipv6 {
        tracing::warn!(ipv4 = ?applied.foreign, ipv6 = ?applied.foreign_ipv6, "pod CIDRs of other nodes already have routes from another program");
    }
}
