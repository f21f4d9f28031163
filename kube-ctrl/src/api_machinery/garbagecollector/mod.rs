//! Deletes objects whose owners are gone, and carries out foreground and orphan cascading deletion.
//!
//! The ownership graph is not a separate structure: it is two indexes on each resource's cache, by UID and by owner.
//! A key is a namespace and a UID. An owner that is in no cache is looked up on the API server before its dependents
//! are touched.

mod enqueue;
mod graph;
mod node;
mod plan;
mod view;

use crate::error::Result;
use crate::metrics::{MetricSample, Metrics};
use crate::runner::{Informers, Key, Plan, Queue, Reconcile, Wiring};
use graph::DependencyGraph;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
pub(crate) use view::GarbageCollectorReconcileInput;

/// The interval between API discovery runs.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// The retry interval of API discovery until its first success.
const INITIAL_DISCOVERY_RETRY: Duration = Duration::from_millis(100);

/// The `garbage-collector-controller`, which deletes objects whose owners no longer exist.
#[derive(Clone, Debug)]
pub(crate) struct GarbageCollector {
    informers: Arc<Informers>,
    graph: Arc<DependencyGraph>,
    queue: Arc<Mutex<Option<Arc<Queue>>>>,
    metrics: Metrics,
}

impl GarbageCollector {
    /// Creates a garbage collector for every resource of the client's API server.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let graph = Arc::default();
        let queue = Arc::default();
        let metrics = Metrics::default();
        Self { informers: informers.clone(), graph, queue, metrics }
    }

    /// Sets the metrics in which discovery errors are counted.
    #[must_use]
    pub(crate) fn with_metrics(self, metrics: Metrics) -> Self {
        Self { metrics, ..self }
    }

    /// Syncs the set of watched resources with API discovery, until `shutdown`.
    pub(crate) async fn watch_resources(self, tasks: TaskTracker, shutdown: CancellationToken) {
        let mut interval = INITIAL_DISCOVERY_RETRY;
        loop {
            let queue = self.queue.lock().clone();
            if let Some(queue) = queue {
                match self.graph.sync_monitors(&self.informers, &queue, &tasks, &shutdown).await {
                    Ok(()) => interval = DISCOVERY_INTERVAL,
                    Err(error) => {
                        self.metrics.record(MetricSample::one(
                            "garbagecollector_controller_resources_sync_error",
                            [],
                        ));
                        tracing::debug!(%error, "garbage collector API discovery failed");
                    }
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(interval) => {}
            }
        }
    }
}

impl Reconcile for GarbageCollector {
    type View = GarbageCollectorReconcileInput;

    fn name(&self) -> &'static str {
        "garbage-collector-controller"
    }

    fn workers(&self) -> usize {
        20
    }

    fn wire(&self, wiring: &Wiring) {
        *self.queue.lock() = Some(wiring.queue());
        let graph = self.graph.clone();
        // After a queue overflow, enqueue every candidate object, which also covers the dependents of deleted
        // owners.
        wiring.add_key_source(move || graph.candidate_keys());
    }

    async fn observe(&self, key: &Key) -> Result<Option<GarbageCollectorReconcileInput>> {
        view::observe(&self.graph, &self.informers, &key.name).await
    }

    fn plan(&self, view: &GarbageCollectorReconcileInput, _: Timestamp) -> Plan {
        plan::plan(view)
    }

    fn report(&self, view: &GarbageCollectorReconcileInput, outcome: &Result<()>, _: Timestamp) -> Plan {
        // An owner without the finalizer counts as alive, so a transient failure is retried first. A dependent that
        // cannot be deleted must not block the owner.
        match outcome {
            Err(error) if error.is_transient() => Plan::nothing(),
            _ => plan::finish_foreground_deletion(view),
        }
    }
}
