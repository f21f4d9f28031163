//! Monitors node heartbeats, and marks nodes that are unreachable or not ready.

mod health;
mod pace;
mod plan;
mod taints;
#[cfg(test)]
mod tests;

pub(crate) use health::is_ready;
pub use pace::EvictionRates;
pub(crate) use pace::{REGION, ZONE, zone_key};
pub(crate) use taints::taints;

use crate::metrics::Tally;
use crate::pods::Pod;
use crate::pods::{self, BY_NODE};
use crate::runner::{Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use crate::{Clock, Config, Result};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use pace::Pace;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

const LEASES: &str = "kube-node-lease";

/// The controller `node-controller`: conditions, taints and the readiness of pods follow a node's heartbeats.
#[derive(Debug)]
pub struct NodeLifecycleController {
    informers: Arc<Informers>,
    nodes: Informer<Node>,
    leases: Informer<Lease>,
    pods: Informer<Pod>,
    clock: Clock,
    grace: health::Grace,
    period: Duration,
    /// In [steady](Clock::steady) time: a step of the clock is no silence.
    memory: Mutex<HashMap<String, health::Probe>>,
    pace: Mutex<Pace>,
}

/// A node, the time of its last heartbeat, and its pods.
#[derive(Debug)]
pub struct View {
    node: Arc<Node>,
    probe: health::Probe,
    grace: health::Grace,
    pods: Vec<Arc<Pod>>,
    /// Whether pods may be evicted from nodes now: not when everything seems to be down, and not too many at once.
    eviction: pace::Eviction,
    /// Whether the node has not been seen before.
    first: bool,
}

impl NodeLifecycleController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_NODE, pods::node_words);
        let nodes: Informer<Node> = informers.get();
        nodes.index(pace::BY_HEALTH, pace::health_words);
        Self {
            informers: Arc::clone(informers),
            nodes,
            leases: informers.get(),
            pods,
            clock: config.clock,
            grace: health::Grace { usual: config.node_monitor_grace, startup: config.node_startup_grace },
            period: config.node_monitor_period,
            memory: Mutex::default(),
            pace: Mutex::default(),
        }
    }

    /// Sets the node eviction rates.
    #[must_use]
    pub fn evicting(self, rates: EvictionRates) -> Self {
        Self { pace: Mutex::new(Pace::new(rates)), ..self }
    }

    /// The node's probe, and whether this is the first one.
    fn probe(&self, node: &Node, name: &str) -> (health::Probe, bool) {
        let key = Key::new(LEASES, name);
        // A lease that makes no sense elsewhere still tells when it was renewed.
        let odd = self.leases.unreadable().into_iter().find(|lease| lease.key() == key);
        let renewed = match odd {
            Some(lease) => lease.part::<LeaseSpec>("spec").renew_time,
            None => self.leases.get(&key).and_then(|lease| lease.spec.as_ref()?.renew_time.clone()),
        };
        let mut memory = self.memory.lock();
        let step = self.clock.step();
        let known = memory.get(name).map(|known| known.shifted(step));
        let now = self.clock.steady().saturating_add(step).unwrap_or(Timestamp::MAX);
        let probe = health::probe(known.as_ref(), node, renewed, now);
        let first = memory.insert(name.to_owned(), probe.shifted(-step)).is_none();
        (probe, first)
    }

    /// Reads a Lease past the cache, which may lag when the control plane is busy. The controller's role permits that since 1.37.
    async fn refresh_lease(&self, name: &str) -> Result<()> {
        if self.informers.is_at_least(37).await? {
            self.leases.absorb(Api::namespaced(self.informers.client(), LEASES).get(name).await?);
        }
        Ok(())
    }
}

impl Reconcile for NodeLifecycleController {
    type View = View;

    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Node>();
        // A pod that turns ready on a node that is not must not stay so.
        let nodes = self.nodes.clone();
        wiring.watch::<Pod>(move |change| {
            let ready = change.new.as_ref().filter(|pod| pods::is_ready(pod));
            let node = ready.map(|pod| Key::cluster(pods::node(pod)));
            let down = |key: &Key| nodes.get(key).is_some_and(|node| !health::is_ready(&node));
            node.filter(down).into_iter().collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(node) = self.nodes.get(key) else {
            self.memory.lock().remove(&key.name);
            return Ok(None);
        };
        let (mut probe, first) = self.probe(&node, &key.name);
        let is_overdue =
            health::is_ready(&node) && health::is_silent(&node, &probe, self.grace, self.clock.now());
        if is_overdue {
            match self.refresh_lease(&key.name).await {
                Ok(()) => (probe, _) = self.probe(&node, &key.name),
                Err(error) => {
                    tracing::info!(node = key.name, %error, "failed to get the node's Lease, using the cached one")
                }
            }
        }
        let count = |word: &str| self.nodes.count_by_index(pace::BY_HEALTH, word);
        let eviction = self.pace.lock().allow(&node, count, self.clock.steady());
        let pods = if health::is_ready(&node) { Vec::new() } else { self.pods.by_index(BY_NODE, &key.name) };
        Ok(Some(View { node, probe, grace: self.grace, pods, eviction, first }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now).again_after(self.period)
    }

    fn count(&self, _: &View, look: &Look<'_>) -> Vec<Tally> {
        let took = look.took.as_secs_f64();
        vec![Tally::of("node_collector_update_node_health_duration_seconds", [], took)]
    }
}
