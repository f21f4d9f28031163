//! Evicts pods from nodes with `NoExecute` taints that they do not tolerate, or once their `tolerationSeconds` expire.

mod plan;
#[cfg(test)]
mod tests;

use crate::metrics::MetricSample;
use crate::pods::Pod;
use crate::pods::{self, BY_NODE};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use crate::{Clock, Config, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) use plan::tolerates;

/// The controller `taint-eviction-controller`.
#[derive(Debug)]
pub struct TaintEvictionController {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    clock: Clock,
    /// The UID of each pod on a tainted node, and the [monotonic](Clock::steady) time at which its toleration
    /// period began. The controller tracks this time because manually added taints have no `timeAdded`.
    tainted_since: Arc<Mutex<HashMap<Key, (String, Timestamp)>>>,
}

/// A pod on a node with `NoExecute` taints.
#[derive(Debug)]
pub struct TaintEvictionReconcileInput {
    pod: Arc<Pod>,
    taints: Vec<Taint>,
    tainted_since: Timestamp,
}

#[doc(hidden)]
#[deprecated(note = "renamed to `TaintEvictionReconcileInput`")]
pub type View = TaintEvictionReconcileInput;

impl TaintEvictionController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_NODE, pods::node_index_keys);
        Self { nodes: informers.get(), pods, clock: config.clock, tainted_since: Arc::default() }
    }

    fn tainted_since(&self, key: &Key, pod: &Pod) -> Timestamp {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let mut since = self.tainted_since.lock();
        match since.get(key) {
            Some((known, at)) if *known == uid => *at,
            _ => {
                let now = self.clock.steady();
                since.insert(key.clone(), (uid, now));
                now
            }
        }
    }
}

fn no_execute_taints(node: &Node) -> Vec<Taint> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.filter(|taint| taint.effect == "NoExecute").cloned().collect()
}

impl Reconcile for TaintEvictionController {
    type View = TaintEvictionReconcileInput;

    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        let nodes = self.nodes.clone();
        let since = self.tainted_since.clone();
        wiring.watch::<Pod>(move |change| {
            let Some(pod) = change.latest() else { return Vec::new() };
            let node = nodes.get(&Key::cluster(pods::node_name(pod)));
            let is_at_risk = node.is_some_and(|node| !no_execute_taints(&node).is_empty())
                || since.lock().contains_key(&Key::of(pod.as_ref()));
            let is_same = |(old, new): (&Arc<Pod>, &Arc<Pod>)| {
                old.metadata.uid == new.metadata.uid && old.spec == new.spec
            };
            let should_enqueue =
                is_at_risk && !change.old.as_ref().zip(change.new.as_ref()).is_some_and(is_same);
            should_enqueue.then(|| Key::of(pod.as_ref())).into_iter().collect()
        });
        let pods = self.pods.clone();
        wiring.watch::<Node>(move |change| {
            let before = change.old.as_ref().map(|node| no_execute_taints(node)).unwrap_or_default();
            let after = change.new.as_ref().map(|node| no_execute_taints(node)).unwrap_or_default();
            let name =
                change.latest().and_then(|node| node.metadata.name.clone()).filter(|_| before != after);
            let affected = name.map(|name| pods.by_index(BY_NODE, &name)).unwrap_or_default();
            affected.iter().map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<TaintEvictionReconcileInput>> {
        let is_active = |pod: &Arc<Pod>| !pods::is_terminating(pod) && !pods::is_terminal(pod);
        let pod = self.pods.get(key).filter(is_active);
        let node = pod.as_ref().and_then(|pod| self.nodes.get(&Key::cluster(pods::node_name(pod))));
        let taints = node.map(|node| no_execute_taints(&node)).unwrap_or_default();
        match pod.filter(|_| !taints.is_empty()) {
            Some(pod) => Ok(Some(TaintEvictionReconcileInput {
                tainted_since: self.clock.wall(self.tainted_since(key, &pod)),
                pod,
                taints,
            })),
            None => {
                self.tainted_since.lock().remove(key);
                Ok(None)
            }
        }
    }

    fn plan(&self, view: &TaintEvictionReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(&self, view: &TaintEvictionReconcileInput, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        if summary.steps.deleted == 0 || summary.outcome.is_err() {
            return Vec::new();
        }
        let latency = plan::eviction_time(view).map(|at| {
            MetricSample::of(
                "taint_eviction_controller_pod_deletion_duration_seconds",
                [],
                summary.seconds_since(at),
            )
        });
        [MetricSample::one("taint_eviction_controller_pod_deletions", [])]
            .into_iter()
            .chain(latency)
            .collect()
    }
}
