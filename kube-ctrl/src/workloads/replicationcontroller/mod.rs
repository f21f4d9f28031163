//! Keeps the number of pods of each ReplicationController at `spec.replicas`, as if it were a ReplicaSet.

use crate::error::Result;
use crate::runner::{Informers, Key, Plan, Reconcile, Wiring};
use crate::workloads::replicaset::{self, ReplicaSetInformers, ReplicaSetReconcileInput};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ReplicationController;
use std::sync::Arc;

/// The `replicationcontroller-controller`, which reuses the ReplicaSet controller's logic for
/// ReplicationControllers.
#[derive(Debug)]
pub(crate) struct ReplicationControllerController {
    caches: ReplicaSetInformers<ReplicationController>,
}

impl ReplicationControllerController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { caches: ReplicaSetInformers::new(informers) }
    }
}

impl Reconcile for ReplicationControllerController {
    type View = ReplicaSetReconcileInput<ReplicationController>;

    fn name(&self) -> &'static str {
        "replication-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        self.caches.wire(wiring);
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        self.caches.observe(key).await
    }

    fn plan(&self, view: &Self::View, now: Timestamp) -> Plan {
        replicaset::plan(view, now)
    }

    fn report(&self, view: &Self::View, outcome: &Result<()>, now: Timestamp) -> Plan {
        replicaset::report(view, outcome, now)
    }
}
