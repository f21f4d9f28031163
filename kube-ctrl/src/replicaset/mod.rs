//! Keeps the number of pods of each ReplicaSet at `spec.replicas`.

mod caches;
mod plan;
mod rank;
mod replicating;
mod status;
#[cfg(test)]
mod tests;

use crate::Result;
use crate::claim::Claim;
use crate::pods::Pod;
use crate::runner::{Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) use caches::Caches;
pub(crate) use plan::{announce, delete, plan, pod_from_template};
pub(crate) use rank::least_wanted;
pub(crate) use status::report;

/// The controller `replicaset-controller`.
#[derive(Debug)]
pub struct ReplicaSetController {
    caches: Caches<ReplicaSet>,
}

/// The observed state of one set.
#[derive(Debug)]
pub struct View<S = ReplicaSet> {
    set: Arc<S>,
    claim: Claim<Pod>,
    /// Pods of this set that nobody has ever been able to read.
    unreadable: usize,
    /// Per node, the active pods of this set and of its siblings under the same owner.
    crowd: HashMap<String, usize>,
}

impl ReplicaSetController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { caches: Caches::new(informers) }
    }
}

impl Reconcile for ReplicaSetController {
    type View = View;

    fn name(&self) -> &'static str {
        "replicaset-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        self.caches.wire(wiring);
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        self.caches.observe(key).await
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        report(view, outcome, now)
    }
}
