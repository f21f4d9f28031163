//! Manages the pods of each StatefulSet: one per ordinal, with a stable name, hostname and PVCs.
//!
//! Pods are created in ordinal order and deleted in reverse, each once its predecessors are available, unless
//! `podManagementPolicy` is `Parallel`. A rolling update replaces them from the highest ordinal down to the partition,
//! at most `maxUnavailable` at a time. A pod of an old revision that is already unavailable is replaced even when that
//! limit is reached. Before 1.37, a `Parallel` set with a limit of 1 waits only for the higher ordinals.

mod claims;
mod events;
mod gauges;
mod member;
mod plan;
mod rollout;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use claims::new_claim;
pub(crate) use member::{new_pod, ordinal_range};

use crate::error::Result;
use crate::metrics::MetricSample;
use crate::objects::pods::Pod;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::workloads::claim::{self, BY_CONTROLLER, ClaimedObjects};
use crate::workloads::revisions::{self, RevisionName};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_ctrl_informer::Field;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The first minor version of Kubernetes in which `maxUnavailable: 1` counts all pods of a `Parallel` set.
const COUNTS_ALL_ORDINALS_SINCE: u32 = 37;

/// The `statefulset-controller`, which runs one pod per ordinal of each StatefulSet.
#[derive(Debug)]
pub(crate) struct StatefulSetController {
    informers: Arc<Informers>,
    sets: Informer<StatefulSet>,
    pods: Informer<Pod>,
    revisions: Informer<ControllerRevision>,
    claims: Informer<PersistentVolumeClaim>,
}

/// The observed state of one StatefulSet.
#[derive(Debug)]
pub(crate) struct StatefulSetReconcileInput {
    set: Arc<StatefulSet>,
    pods: ClaimedObjects<Pod>,
    revisions: ClaimedObjects<ControllerRevision>,
    /// The existing ControllerRevision, if any, whose name collides with that of the next revision.
    conflicting_revision: Option<Arc<ControllerRevision>>,
    /// The PVCs of the StatefulSet's pods, by name.
    claims: HashMap<String, Arc<PersistentVolumeClaim>>,
    /// Whether a rollout of one pod at a time proceeds while lower ordinals are unavailable.
    ignores_lower_ordinals: bool,
}

impl StatefulSetController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods: Informer<Pod> = informers.get();
        let revisions: Informer<ControllerRevision> = informers.get();
        pods.index(BY_CONTROLLER, claim::controller_index_keys);
        revisions.index(BY_CONTROLLER, claim::controller_index_keys);

        Self { informers: informers.clone(), sets: informers.get(), claims: informers.get(), pods, revisions }
    }

    /// Returns the cached PVCs of every existing or desired pod.
    fn claims(
        &self,
        set: &StatefulSet,
        spec: &StatefulSetSpec,
        pods: &ClaimedObjects<Pod>,
    ) -> HashMap<String, Arc<PersistentVolumeClaim>> {
        let members = pods.members();
        let existing = members.iter().filter_map(|pod| member::ordinal(set, pod));
        let ordinals: BTreeSet<i32> = member::ordinals_to_sync(spec, members.len()).chain(existing).collect();
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();

        // A retained PVC has no ownerReference, so PVCs are found by name.
        let mut found = HashMap::new();
        for template in claims::templates(set) {
            for &ordinal in &ordinals {
                let key = Key::new(namespace, claims::name(set, template, ordinal));
                if let Some(claim) = self.claims.get(&key) {
                    found.insert(key.name, claim);
                }
            }
        }
        found
    }
}

impl Reconcile for StatefulSetController {
    type View = StatefulSetReconcileInput;

    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<StatefulSet>();

        let sets = self.sets.clone();
        wiring.watch::<Pod>(move |change| claim::affected_owners(&sets, change));

        let sets = self.sets.clone();
        wiring.watch::<ControllerRevision>(move |change| revisions::owners_of_revision(&sets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<StatefulSetReconcileInput>> {
        let Some(set) = self.sets.get(key) else { return Ok(None) };
        let Some(spec) = set.spec.given() else { return Ok(None) };
        let ignores_lower_ordinals =
            is_parallel(spec) && !self.informers.is_at_least(COUNTS_ALL_ORDINALS_SINCE).await?;

        // A pod belongs to the set only if its name is the set's name with an ordinal, whatever its labels.
        let pods = ClaimedObjects::new(&self.informers, set.as_ref(), &self.pods, |pod| {
            member::ordinal(&set, pod).is_some()
        })
        .await?;
        let revisions = ClaimedObjects::new(&self.informers, set.as_ref(), &self.revisions, |_| true).await?;

        let next_revision = RevisionName::new(set.as_ref(), &spec.template, collision_count(&set));
        let conflicting_revision = self.revisions.get(&Key::new(&key.namespace, next_revision.name));
        let claims = self.claims(&set, spec, &pods);

        Ok(Some(StatefulSetReconcileInput {
            set: set.clone(),
            pods,
            revisions,
            conflicting_revision,
            claims,
            ignores_lower_ordinals,
        }))
    }

    fn plan(&self, view: &StatefulSetReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &StatefulSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        status::report(view, outcome, now)
    }

    fn measure(&self) -> Vec<MetricSample> {
        self.sets.list().iter().flat_map(|set| gauges::availability_gauges(set)).collect()
    }
}

/// Plans a StatefulSet of Kubernetes 1.`minor` without informers, as if it had no PVCs.
pub(crate) fn dry_run(
    set: &Arc<StatefulSet>,
    pods: Vec<Arc<Pod>>,
    revisions: Vec<Arc<ControllerRevision>>,
    minor: u32,
    now: Timestamp,
) -> Plan {
    let view = StatefulSetReconcileInput {
        set: Arc::clone(set),
        pods: ClaimedObjects::all_owned(pods),
        revisions: ClaimedObjects::all_owned(revisions),
        conflicting_revision: None,
        claims: HashMap::new(),
        ignores_lower_ordinals: set.spec.given().is_some_and(is_parallel)
            && minor < COUNTS_ALL_ORDINALS_SINCE,
    };
    plan::plan(&view, now)
}

fn is_parallel(spec: &StatefulSetSpec) -> bool {
    spec.pod_management_policy.as_deref() == Some("Parallel")
}

fn collision_count(set: &StatefulSet) -> Option<i32> {
    set.status.as_ref()?.collision_count
}
