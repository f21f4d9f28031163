//! Garbage-collects pods: terminated pods above a threshold, and pods that no kubelet will clean up.
//!
//! The controller watches nothing. It has a single key, and looks at all pods every 20 seconds.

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
use std::num::NonZeroUsize;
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
    threshold: Option<NonZeroUsize>,
    /// The time at which each node that has pods was first missing from the cache, by node name.
    missing_since: Mutex<HashMap<String, Timestamp>>,
}

/// All pods, and the names of deleted and out-of-service nodes.
#[derive(Debug)]
pub(crate) struct PodGcReconcileInput {
    pods: Vec<Arc<Pod>>,
    /// The number of terminated pods to keep, or `None` to keep all.
    threshold: Option<NonZeroUsize>,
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
            threshold: NonZeroUsize::new(config.terminated_pod_threshold),
            missing_since: Mutex::default(),
        }
    }

    async fn find_deleted_nodes(&self) -> Result<BTreeSet<String>> {
        // A force deletion cannot be undone, so the API server has to confirm what the cache suggests.
        let nodes: Api<Node> = Api::all(self.informers.client());
        let mut deleted_nodes = BTreeSet::new();
        for name in self.nodes_past_quarantine() {
            if nodes.get_metadata_opt(&name).await?.is_none() {
                tracing::debug!(node = name.as_str(), "node does not exist, deleting its pods");
                deleted_nodes.insert(name);
            }
        }
        Ok(deleted_nodes)
    }

    /// Returns the nodes of bound pods that have been absent from the cache for the whole quarantine period.
    fn nodes_past_quarantine(&self) -> Vec<String> {
        // Steady time keeps a jump of the wall clock from cutting the quarantine short.
        let now = self.clock.steady();
        let one_pod_per_node = self.pods.first_per_index_key(BY_NODE, |_| true);
        // A node that cannot be decoded is absent from the cache, although it exists.
        let undecodable: BTreeSet<Key> = self.nodes.unreadable().iter().map(|node| node.key()).collect();

        // The map is rebuilt, to forget the nodes that have come back or have no pods left.
        let mut missing_since = self.missing_since.lock();
        let previous = std::mem::take(&mut *missing_since);
        for pod in &one_pod_per_node {
            let key = Key::cluster(pods::node_name(pod));
            if self.nodes.get(&key).is_none() && !undecodable.contains(&key) {
                let since = previous.get(&key.name).copied().unwrap_or(now);
                missing_since.insert(key.name, since);
            }
        }

        missing_since
            .iter()
            .filter(|(_, since)| now.duration_since(**since) >= QUARANTINE)
            .map(|(node, _)| node.clone())
            .collect()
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
        let out_of_service = self
            .nodes
            .list()
            .iter()
            .filter(|node| plan::is_out_of_service(node))
            .filter_map(|node| node.metadata.name.clone())
            .collect();

        Ok(Some(PodGcReconcileInput { pods, threshold: self.threshold, deleted_nodes, out_of_service }))
    }

    fn plan(&self, view: &PodGcReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now).again_after(GC_PERIOD)
    }

    fn count(&self, view: &PodGcReconcileInput, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        // Selecting the pods again takes a pass over all of them, which most runs can skip.
        if summary.steps.deleted == 0 {
            return Vec::new();
        }

        let mut samples = Vec::new();
        for (pod, reason) in plan::pods_to_delete(view) {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let labels = [("namespace", namespace), ("reason", reason.metric_label())];
            samples.push(MetricSample::one("pod_gc_collector_force_delete_pods", labels));
        }
        samples
    }
}
