//! Evicts pods from nodes with `NoExecute` taints that they do not tolerate, or once their `tolerationSeconds` expire.

mod plan;
#[cfg(test)]
mod tests;

use crate::Clock;
use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::Pod;
use crate::objects::pods::{self, BY_NODE};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The controller `taint-eviction-controller`.
#[derive(Debug)]
pub(crate) struct TaintEvictionController {
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    clock: Clock,
    scheduled: Arc<Mutex<HashMap<Key, ScheduledEviction>>>,
}

/// The eviction of a pod, timed on a [monotonic clock](Clock::steady).
#[derive(Clone, Debug)]
struct ScheduledEviction {
    pod: Arc<Pod>,
    /// When the pod's stay became limited. Manually added taints have no `timeAdded`.
    since: Timestamp,
    due: Timestamp,
}

/// A pod on a node with `NoExecute` taints.
#[derive(Debug)]
pub(crate) struct TaintEvictionReconcileInput {
    pod: Arc<Pod>,
    /// The time of the eviction, or `None` if the pod may stay.
    due: Option<Timestamp>,
    /// Whether an eviction that was scheduled for later has been dropped.
    is_cancelled: bool,
}

impl TaintEvictionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_NODE, pods::node_index_keys);
        Self { nodes: informers.get(), pods, clock: config.clock, scheduled: Arc::default() }
    }

    /// Returns the eviction of a pod, or `None` if it may stay or is already gone. The toleration time keeps counting
    /// from the start of the `previous` eviction, unless that was for an earlier pod of the same name.
    fn schedule(
        &self,
        key: &Key,
        previous: Option<&ScheduledEviction>,
        now: Timestamp,
    ) -> Option<ScheduledEviction> {
        // A finished pod runs nothing, and deleting it would lose its logs.
        let pod = self.pods.get(key).filter(|pod| !plan::is_evicted(pod) && !pods::is_terminal(pod))?;
        let previous = previous.filter(|previous| previous.pod.metadata.uid == pod.metadata.uid);
        let Some(node) = self.nodes.get(&Key::cluster(pods::node_name(&pod))) else {
            // A deleted node has not recovered, so the eviction stands.
            return previous.map(|previous| ScheduledEviction { pod, ..*previous });
        };

        let limit = plan::min_toleration_time(&pod, &no_execute_taints(&node))?;
        let since = previous.map_or(now, |previous| previous.since);
        Some(ScheduledEviction { pod, since, due: since.checked_add(limit).ok()? })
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
        let scheduled = self.scheduled.clone();
        wiring.watch::<Pod>(move |change| {
            let Some(pod) = change.latest() else { return Vec::new() };
            let node = nodes.get(&Key::cluster(pods::node_name(pod)));
            let is_at_risk = node.is_some_and(|node| !no_execute_taints(&node).is_empty())
                || scheduled.lock().contains_key(&Key::of(pod.as_ref()));
            if !is_at_risk {
                return Vec::new();
            }

            match (&change.old, &change.new) {
                // The pod's node and tolerations are in its spec, so other updates do not move the eviction.
                (Some(old), Some(new)) if old.metadata.uid == new.metadata.uid && old.spec == new.spec => {
                    Vec::new()
                }
                _ => vec![Key::of(pod.as_ref())],
            }
        });

        let pods = self.pods.clone();
        let scheduled = self.scheduled.clone();
        wiring.watch::<Node>(move |change| {
            let before = change.old.as_ref().map(|node| no_execute_taints(node)).unwrap_or_default();
            let after = change.new.as_ref().map(|node| no_execute_taints(node)).unwrap_or_default();
            // A node that registers again without taints cancels the evictions from before its deletion.
            let may_cancel = change.old.is_none() && !scheduled.lock().is_empty();
            if !may_cancel && before == after {
                return Vec::new();
            }

            let Some(name) = change.latest().and_then(|node| node.metadata.name.as_ref()) else {
                return Vec::new();
            };
            pods.by_index(BY_NODE, name).iter().map(|pod| Key::of(pod.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<TaintEvictionReconcileInput>> {
        let now = self.clock.steady();
        let previous = self.scheduled.lock().get(key).cloned();
        let next = self.schedule(key, previous.as_ref(), now);
        match &next {
            Some(next) => self.scheduled.lock().insert(key.clone(), next.clone()),
            None => self.scheduled.lock().remove(key),
        };

        // An eviction that was planned for later is cancelled both when the pod may stay and when it must go at once.
        let was_pending = previous.as_ref().is_some_and(|previous| previous.due > now);
        let is_pending = next.as_ref().is_some_and(|next| next.due > now);
        let is_cancelled = was_pending && !is_pending;
        let due = next.as_ref().map(|next| self.clock.wall(next.due));

        // Without a new eviction, the previous one still has the pod for the Event about its cancellation.
        let Some(eviction) = next.or(previous) else { return Ok(None) };
        Ok(Some(TaintEvictionReconcileInput { pod: eviction.pod, due, is_cancelled }))
    }

    fn plan(&self, view: &TaintEvictionReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn count(&self, view: &TaintEvictionReconcileInput, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        if summary.steps.deleted == 0 || summary.outcome.is_err() {
            return Vec::new();
        }

        let mut samples = vec![MetricSample::one("taint_eviction_controller_pod_deletions", [])];
        if let Some(due) = view.due {
            let metric = "taint_eviction_controller_pod_deletion_duration_seconds";
            samples.push(MetricSample::of(metric, [], summary.seconds_since(due)));
        }
        samples
    }
}
