//! Deletes objects whose owners are gone, and carries out foreground and orphan cascading deletion.
//!
//! The ownership graph is not a separate structure: it is two indexes on each resource's cache, by UID and by owner.
//! Keys are UIDs. An owner that is in no cache is looked up on the API server before its dependents are touched.

mod graph;
mod node;
mod notice;
mod plan;
mod view;

use crate::Result;
use crate::metrics::{Metrics, Tally};
use crate::runner::{Informers, Key, Plan, Queue, Reconcile, Wiring};
use graph::Graph;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
pub use view::View;

/// How often resources are discovered anew.
const REDISCOVER: Duration = Duration::from_secs(30);
/// How often discovery is tried until it has succeeded once.
const FIRST_TRY: Duration = Duration::from_millis(100);

/// The controller `garbage-collector-controller`.
#[derive(Clone, Debug)]
pub struct GarbageCollector {
    informers: Arc<Informers>,
    graph: Arc<Graph>,
    queue: Arc<Mutex<Option<Arc<Queue>>>>,
    metrics: Metrics,
}

impl GarbageCollector {
    /// Creates a garbage collector for every resource of the client's API server.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let (graph, queue, metrics) = (Arc::default(), Arc::default(), Metrics::default());
        Self { informers: informers.clone(), graph, queue, metrics }
    }

    /// Counts what goes wrong.
    #[must_use]
    pub(crate) fn counting(self, metrics: Metrics) -> Self {
        Self { metrics, ..self }
    }

    /// Syncs the set of watched resources with API discovery, until `shutdown`.
    pub async fn watch_resources(self, tasks: TaskTracker, shutdown: CancellationToken) {
        let mut pause = FIRST_TRY;
        loop {
            let queue = self.queue.lock().clone();
            if let Some(queue) = queue {
                match self.graph.rediscover(&self.informers, &queue, &tasks, &shutdown).await {
                    Ok(()) => pause = REDISCOVER,
                    Err(error) => {
                        self.metrics.add(Tally::one("garbagecollector_controller_resources_sync_error", []));
                        tracing::debug!(%error, "garbage collector API discovery failed");
                    }
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

impl Reconcile for GarbageCollector {
    type View = View;

    fn name(&self) -> &'static str {
        "garbage-collector-controller"
    }

    fn workers(&self) -> usize {
        20
    }

    fn wire(&self, wiring: &Wiring) {
        *self.queue.lock() = Some(wiring.queue());
        let graph = self.graph.clone();
        // What has lost an owner is looked at itself then.
        wiring.found(move || graph.unsettled());
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        view::observe(&self.graph, &self.informers, &key.name).await
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        plan::plan(view)
    }
}
