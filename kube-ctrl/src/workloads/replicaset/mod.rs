//! Keeps the number of pods of each ReplicaSet at `spec.replicas`.
//!
//! A reconcile claims the pods that match the selector (`caches`), creates the missing ones or deletes the surplus
//! (`plan`, `rank`), and then updates the status (`status`). The ReplicationController controller runs the same code
//! through the trait in `replicating`.

mod batching;
mod caches;
mod plan;
mod rank;
mod replicating;
mod status;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::runner::{Informers, Key, Plan, Reconcile, Wiring};
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) use caches::ReplicaSetInformers;
pub(crate) use plan::{create_pod, delete_pod, plan, pod_from_template};
pub(crate) use rank::{sidecar_statuses, sort_by_work_done};
pub(crate) use status::report;

/// The `replicaset-controller`, which creates and deletes pods to match `spec.replicas`.
#[derive(Debug)]
pub(crate) struct ReplicaSetController {
    caches: ReplicaSetInformers<ReplicaSet>,
}

/// The observed state of one ReplicaSet or ReplicationController.
#[derive(Debug)]
pub(crate) struct ReplicaSetReconcileInput<S = ReplicaSet> {
    set: Arc<S>,
    claim: ClaimedObjects<Pod>,
    /// The number of owned pods that have never been decoded successfully.
    unreadable: usize,
    /// The number of active pods per node, over this ReplicaSet and the others with the same owner.
    pods_per_node: HashMap<String, usize>,
}

impl<S> ReplicaSetReconcileInput<S> {
    /// Returns the active pods, which count as replicas.
    fn active_pods(&self) -> Vec<Arc<Pod>> {
        let mut members = self.claim.members();
        members.retain(|pod| pods::is_active(pod));
        members
    }
}

/// Plans a set that has `active` pods, without informers. The pods are placeholders, so deletions have no names.
pub(crate) fn dry_run<S: replicating::ReplicaSetLike>(set: &Arc<S>, active: usize, now: Timestamp) -> Plan {
    let view = ReplicaSetReconcileInput {
        set: Arc::clone(set),
        claim: ClaimedObjects::all_owned(vec![Arc::default(); active]),
        unreadable: 0,
        pods_per_node: HashMap::new(),
    };
    plan(&view, now)
}

impl ReplicaSetController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { caches: ReplicaSetInformers::new(informers) }
    }
}

impl Reconcile for ReplicaSetController {
    type View = ReplicaSetReconcileInput;

    fn name(&self) -> &'static str {
        "replicaset-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        self.caches.wire(wiring);
    }

    async fn observe(&self, key: &Key) -> Result<Option<ReplicaSetReconcileInput>> {
        self.caches.observe(key).await
    }

    fn plan(&self, view: &ReplicaSetReconcileInput, now: Timestamp) -> Plan {
        plan(view, now)
    }

    fn report(&self, view: &ReplicaSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        report(view, outcome, now)
    }
}
