//! Monitors node heartbeats, and marks nodes that are unreachable or not ready.

mod eviction_limiter;
mod health;
mod plan;
mod taints;
#[cfg(test)]
mod tests;

use crate::Clock;
use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::nodes;
use crate::objects::pods::Pod;
use crate::objects::pods::{self, BY_NODE};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use eviction_limiter::EvictionLimiter;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";
/// The age up to which a Node that the controller first sees is logged as having joined.
const JOIN_SECONDS: i64 = 10;
/// The first minor version of Kubernetes in which the controller's RBAC role allows it to get a Lease.
const LEASE_GET_MINOR_VERSION: u32 = 37;

/// A node as it was last reconciled, with its last heartbeat.
#[derive(Debug)]
struct MonitoredNode {
    node: Arc<Node>,
    heartbeat: health::ObservedHeartbeat,
}

/// The `node-controller`, which updates node conditions, taints and pod readiness from node heartbeats.
#[derive(Debug)]
pub(crate) struct NodeLifecycleController {
    informers: Arc<Informers>,
    nodes: Informer<Node>,
    leases: Informer<Lease>,
    pods: Informer<Pod>,
    clock: Clock,
    grace: health::HeartbeatGracePeriods,
    period: Duration,
    /// Each node with its last heartbeat, timed on a [monotonic clock](Clock::steady) so that a wall clock jump does
    /// not look like missed heartbeats.
    heartbeats: Arc<Mutex<HashMap<String, MonitoredNode>>>,
    eviction_limiter: Mutex<EvictionLimiter>,
}

/// A node, the time of its last heartbeat, and its pods.
#[derive(Debug)]
pub(crate) struct NodeLifecycleReconcileInput {
    node: Arc<Node>,
    heartbeat: health::ObservedHeartbeat,
    grace: health::HeartbeatGracePeriods,
    pods: Vec<Arc<Pod>>,
    /// Whether pods may be evicted from this node now, given the cluster's health and the zone's rate limit.
    eviction: eviction_limiter::EvictionDecision,
    registration: Registration,
}

/// How the node's existence has changed since the last reconcile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Registration {
    Added,
    Unchanged,
    Removed,
}

impl NodeLifecycleController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_NODE, pods::node_index_keys);
        let nodes: Informer<Node> = informers.get();
        nodes.index(eviction_limiter::BY_HEALTH, eviction_limiter::health_index_keys);
        Self {
            informers: Arc::clone(informers),
            nodes,
            leases: informers.get(),
            pods,
            clock: config.clock,
            grace: health::HeartbeatGracePeriods {
                monitor: config.node_monitor_grace,
                startup: config.node_startup_grace,
            },
            period: config.node_monitor_period,
            heartbeats: Arc::default(),
            eviction_limiter: Mutex::new(EvictionLimiter::new(config.eviction_rates)),
        }
    }

    /// Records a node's latest heartbeat, and returns it on the wall clock, with whether the node is new.
    fn record_heartbeat(&self, node: &Arc<Node>, name: &str) -> (health::ObservedHeartbeat, Registration) {
        // The lock is taken first, so that a renewal that the watch records is not replaced by an older one.
        let mut heartbeats = self.heartbeats.lock();
        let key = Key::new(NODE_LEASE_NAMESPACE, name);
        // A Lease that fails to decode may still have a valid `renewTime`.
        let undecodable = self.leases.unreadable().into_iter().find(|lease| lease.key() == key);
        let renewed = match undecodable {
            Some(lease) => lease.part::<LeaseSpec>("spec").renew_time,
            None => self.leases.get(&key).and_then(|lease| lease.spec.as_ref()?.renew_time.clone()),
        };

        // Heartbeats are stored on the steady clock, but a node's creation time and the plan use the wall clock.
        // `step` is the offset between the two.
        let step = self.clock.step();
        let previous = heartbeats.get(name).map(|monitored| monitored.heartbeat.shifted(step));
        let now = self.clock.steady().saturating_add(step).unwrap_or(Timestamp::MAX);
        let heartbeat = health::observe_heartbeat(previous.as_ref(), node, renewed, now);
        let monitored = MonitoredNode { node: node.clone(), heartbeat: heartbeat.shifted(-step) };
        heartbeats.insert(name.to_owned(), monitored);

        let registration = if previous.is_none() { Registration::Added } else { Registration::Unchanged };
        (heartbeat, registration)
    }

    /// Records the time of each Lease renewal as it arrives, so that ready nodes need not be polled.
    fn watch_leases(&self) {
        let heartbeats = self.heartbeats.clone();
        let clock = self.clock;
        self.leases.on_change(move |change| {
            let Some(key) = change.latest().map(|lease| Key::of(lease.as_ref())) else { return };
            if key.namespace == NODE_LEASE_NAMESPACE
                && let Some(MonitoredNode { node, heartbeat }) = heartbeats.lock().get_mut(&key.name)
            {
                let renewed = change.new.as_ref().and_then(|lease| lease.spec.as_ref()?.renew_time.clone());
                *heartbeat = health::observe_heartbeat(Some(heartbeat), node, renewed, clock.steady());
            }
        });
    }

    fn forget_node(&self, name: &str) -> Option<NodeLifecycleReconcileInput> {
        let MonitoredNode { node, heartbeat } = self.heartbeats.lock().remove(name)?;
        Some(NodeLifecycleReconcileInput {
            node,
            heartbeat,
            grace: self.grace,
            pods: Vec::new(),
            eviction: eviction_limiter::EvictionDecision::Disabled,
            registration: Registration::Removed,
        })
    }

    /// Reads a node's Lease from the API server, since the cache may lag when the control plane is busy.
    async fn refresh_lease(&self, name: &str) -> Result<()> {
        if self.informers.is_at_least(LEASE_GET_MINOR_VERSION).await? {
            let leases: Api<Lease> = Api::namespaced(self.informers.client(), NODE_LEASE_NAMESPACE);
            self.leases.absorb(leases.get(name).await?);
        }
        Ok(())
    }

    /// Reads a Node from the API server before its pods are marked not ready. After an outage, the cache may not
    /// show yet that the node has recovered.
    async fn confirm_unreachable(&self, key: &Key) -> Result<()> {
        let is_down = self.nodes.get(key).is_some_and(|node| health::is_unreachable(&node));
        let has_ready_pod = || self.pods.by_index(BY_NODE, &key.name).iter().any(|pod| pods::is_ready(pod));

        if is_down
            && has_ready_pod()
            && let Some(node) = Api::all(self.informers.client()).get_opt(&key.name).await?
        {
            self.nodes.absorb(node);
        }
        Ok(())
    }
}

impl Reconcile for NodeLifecycleController {
    type View = NodeLifecycleReconcileInput;

    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        // Pods are checked once a period. Reacting to each change would be a hot loop with a live kubelet, which
        // restores the Ready condition at once.
        wiring.primary::<Node>();
        self.watch_leases();
    }

    async fn observe(&self, key: &Key) -> Result<Option<NodeLifecycleReconcileInput>> {
        self.confirm_unreachable(key).await?;
        let Some(node) = self.nodes.get(key) else {
            return Ok(self.forget_node(&key.name));
        };
        let (mut heartbeat, registration) = self.record_heartbeat(&node, &key.name);

        // Every node is new to a controller that has just started, so only a young Node has really joined.
        let age = node.metadata.creation_timestamp.as_ref().map(|at| self.clock.now().duration_since(at.0));
        if registration == Registration::Added && age.is_some_and(|age| age.as_secs() < JOIN_SECONDS) {
            tracing::info!(node = key.name, "node joined");
        }

        // A lagging Lease cache must not get a healthy node marked as unreachable.
        let is_overdue = nodes::is_ready(&node)
            && health::is_heartbeat_expired(&node, &heartbeat, self.grace, self.clock.now());
        if is_overdue {
            match self.refresh_lease(&key.name).await {
                Ok(()) => (heartbeat, _) = self.record_heartbeat(&node, &key.name),
                Err(error) => {
                    tracing::debug!(node = key.name, %error, "failed to get the node's Lease, using the cached one")
                }
            }
        }

        let count = |index_key: &str| self.nodes.count_by_index(eviction_limiter::BY_HEALTH, index_key);
        let eviction = self.eviction_limiter.lock().allow(&node, count, self.clock.steady());

        // The plan changes no pod of a ready node.
        let pods = if nodes::is_ready(&node) { Vec::new() } else { self.pods.by_index(BY_NODE, &key.name) };
        Ok(Some(NodeLifecycleReconcileInput {
            node,
            heartbeat,
            grace: self.grace,
            pods,
            eviction,
            registration,
        }))
    }

    fn plan(&self, view: &NodeLifecycleReconcileInput, now: Timestamp) -> Plan {
        let quiet = health::remaining_ready_time(&view.node, &view.heartbeat, view.grace, now);
        plan::plan(view, now).again_after(quiet.saturating_add(self.period))
    }

    fn count(
        &self,
        _: &NodeLifecycleReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        let seconds = reconciliation.took.as_secs_f64();
        vec![MetricSample::of("node_collector_update_node_health_duration_seconds", [], seconds)]
    }
}
