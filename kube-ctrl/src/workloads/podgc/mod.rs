//! Garbage-collects pods: terminated pods above a threshold, and pods without a node.

mod plan;

use crate::Clock;
use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::{self, BY_NODE, Pod};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// The interval between pod garbage collection runs.
const GC_PERIOD: Duration = Duration::from_secs(20);
/// How long a node must be missing before its pods are deleted, which allows for a lagging cache.
const QUARANTINE: SignedDuration = SignedDuration::from_secs(40);

/// The `pod-garbage-collector`, which force-deletes terminated, orphaned and unscheduled terminating pods.
#[derive(Debug)]
pub(crate) struct PodGcController {
    informers: Arc<Informers>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    clock: Clock,
    threshold: usize,
    missing_since: Mutex<HashMap<String, Timestamp>>,
}

/// All pods, and the names of deleted and out-of-service nodes.
#[derive(Debug)]
pub(crate) struct PodGcReconcileInput {
    pods: Vec<Arc<Pod>>,
    threshold: usize,
    /// The nodes that pods are bound to and that the API server confirms do not exist.
    deleted_nodes: BTreeSet<String>,
    /// The nodes that have the `out-of-service` taint and are not ready.
    out_of_service: BTreeSet<String>,
}

impl PodGcController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        informers.get::<Pod>().index(BY_NODE, pods::node_index_keys);
        Self {
            informers: informers.clone(),
            pods: informers.get(),
            nodes: informers.get(),
            clock: config.clock,
            threshold: config.terminated_pod_threshold,
            missing_since: Mutex::default(),
        }
    }

    /// Returns the nodes of bound pods that have been absent from the cache for the whole quarantine period.
    fn nodes_past_quarantine(&self) -> Vec<String> {
        let now = self.clock.steady();
        let one_per_node = self.pods.first_per_index_key(BY_NODE, |_| true);
        let undecodable: BTreeSet<Key> = self.nodes.unreadable().iter().map(|node| node.key()).collect();
        let is_absent = |key: Key| self.nodes.get(&key).is_none() && !undecodable.contains(&key);
        let absent =
            one_per_node.iter().map(|pod| pods::node_name(pod)).filter(|node| is_absent(Key::cluster(*node)));
        let mut missing = self.missing_since.lock();
        let before = std::mem::take(&mut *missing);
        for node in absent {
            missing.insert(node.to_owned(), before.get(node).copied().unwrap_or(now));
        }
        let overdue = missing.iter().filter(|(_, since)| now.duration_since(**since) >= QUARANTINE);
        overdue.map(|(node, _)| node.clone()).collect()
    }

    async fn find_deleted_nodes(&self) -> Result<BTreeSet<String>> {
        let nodes: Api<Node> = Api::all(self.informers.client());
        let mut deleted_nodes = BTreeSet::new();
        for name in self.nodes_past_quarantine() {
            if nodes.get_metadata_opt(&name).await?.is_none() {
                deleted_nodes.insert(name);
            }
        }
        Ok(deleted_nodes)
    }
}

impl Reconcile for PodGcController {
    type View = PodGcReconcileInput;

    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.once(Key::default());
    }

    async fn observe(&self, _: &Key) -> Result<Option<PodGcReconcileInput>> {
        let pods = self.pods.list();
        let deleted_nodes = self.find_deleted_nodes().await?;
        let out =
            |node: &Arc<Node>| plan::is_out_of_service(node).then(|| node.metadata.name.clone()).flatten();
        let out_of_service = self.nodes.list().iter().filter_map(out).collect();
        Ok(Some(PodGcReconcileInput { pods, threshold: self.threshold, deleted_nodes, out_of_service }))
    }

    fn plan(&self, view: &PodGcReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now).again_after(GC_PERIOD)
    }

    fn count(&self, view: &PodGcReconcileInput, reconciliation: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        let deleted = if reconciliation.steps.deleted > 0 { plan::pods_to_delete(view) } else { Vec::new() };
        let to_sample = |(pod, reason): &(Arc<Pod>, plan::PodGcReason)| {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            MetricSample::one(
                "pod_gc_collector_force_delete_pods",
                [("namespace", namespace), ("reason", reason.metric_label())],
            )
        };
        deleted.iter().map(to_sample).collect()
    }
}
