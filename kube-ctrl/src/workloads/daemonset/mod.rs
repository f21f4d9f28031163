//! Runs a pod of each DaemonSet on every eligible node.
//!
//! Each pod is pinned to its node by node affinity and bound by the scheduler. The pods tolerate the node condition
//! taints.
//!
//! A reconcile first gives each eligible node one pod and deletes the surplus (`manage`). Once that leaves nothing to
//! do, it replaces the pods of old revisions (`rollout`).

mod backoff;
mod history;
mod manage;
mod node;
mod plan;
mod pod;
mod rollout;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use pod::new_pod;

use crate::error::Result;
use crate::objects::nodes;
use crate::objects::pods::{self, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::workloads::claim::{self, BY_CONTROLLER, ClaimedObjects};
use crate::workloads::revisions::{self, RevisionName};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::Field;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The `daemonset-controller`, which runs one pod of each DaemonSet per eligible node.
#[derive(Debug)]
pub(crate) struct DaemonSetController {
    informers: Arc<Informers>,
    sets: Informer<DaemonSet>,
    pods: Informer<Pod>,
    revisions: Informer<ControllerRevision>,
    nodes: Informer<Node>,
    backoff: backoff::FailedPodBackoff,
}

/// The observed state of one DaemonSet.
#[derive(Debug)]
pub(crate) struct DaemonSetReconcileInput {
    set: Arc<DaemonSet>,
    pods: ClaimedObjects<Pod>,
    revisions: ClaimedObjects<ControllerRevision>,
    /// The existing ControllerRevision with the name that a new revision would get, used to detect hash collisions.
    same_name_revision: Option<Arc<ControllerRevision>>,
    nodes: Vec<Arc<Node>>,
    /// The remaining backoff before each failed pod is replaced, by pod UID.
    remaining_backoff: HashMap<String, Duration>,
}

impl DaemonSetController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let pods: Informer<Pod> = informers.get();
        let revisions: Informer<ControllerRevision> = informers.get();
        pods.index(BY_CONTROLLER, claim::controller_index_keys);
        revisions.index(BY_CONTROLLER, claim::controller_index_keys);

        Self {
            sets: informers.get(),
            nodes: informers.get(),
            informers: informers.clone(),
            backoff: backoff::FailedPodBackoff::default(),
            pods,
            revisions,
        }
    }

    /// Records the DaemonSet's failed pods, and returns the remaining backoff of each by pod UID.
    fn failed_pod_backoffs(&self, set: &DaemonSet, claim: &ClaimedObjects<Pod>) -> HashMap<String, Duration> {
        // An edit of the DaemonSet may have removed the cause of the failures, so it resets the backoff.
        let set_uid = set.metadata.uid.as_deref().unwrap_or_default();
        let set_version = format!("{set_uid}/{}", set.metadata.generation.unwrap_or(0));

        let mut backoffs = HashMap::new();
        for pod in claim.members() {
            if pods::phase(&pod) == "Failed"
                && !pods::is_terminating(&pod)
                && let Some(uid) = &pod.metadata.uid
                && let Some(node) = pod::target_node(&pod)
            {
                let remaining = self.backoff.remaining(&set_version, node, uid);
                backoffs.insert(uid.clone(), remaining);
            }
        }
        backoffs
    }
}

impl Reconcile for DaemonSetController {
    type View = DaemonSetReconcileInput;

    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<DaemonSet>();

        let sets = self.sets.clone();
        wiring.watch::<Pod>(move |change| claim::affected_owners(&sets, change));

        let sets = self.sets.clone();
        wiring.watch::<ControllerRevision>(move |change| revisions::owners_of_revision(&sets, change));

        let sets = self.sets.clone();
        wiring.watch::<Node>(move |change| affected_daemon_sets(&sets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<DaemonSetReconcileInput>> {
        let Some(set) = self.sets.get(key) else { return Ok(None) };
        let Some(spec) = set.spec.given() else { return Ok(None) };
        let pods = ClaimedObjects::new(&self.informers, set.as_ref(), &self.pods, |_| true).await?;
        let revisions = ClaimedObjects::new(&self.informers, set.as_ref(), &self.revisions, |_| true).await?;

        let next_revision = RevisionName::new(set.as_ref(), &spec.template, collision_count(&set));
        let same_name_revision = self.revisions.get(&Key::new(&key.namespace, next_revision.name));

        let remaining_backoff = self.failed_pod_backoffs(&set, &pods);
        let nodes = self.nodes.list();
        Ok(Some(DaemonSetReconcileInput {
            set,
            pods,
            revisions,
            same_name_revision,
            nodes,
            remaining_backoff,
        }))
    }

    fn plan(&self, view: &DaemonSetReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &DaemonSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        status::report(view, outcome, now)
    }
}

fn collision_count(set: &DaemonSet) -> Option<i32> {
    set.status.as_ref()?.collision_count
}

/// Returns the DaemonSets for which a node's eligibility changed, or all of them if the node was added or deleted.
fn affected_daemon_sets(sets: &Informer<DaemonSet>, change: &Change<Node>) -> Vec<Key> {
    let (Some(old), Some(new)) = (&change.old, &change.new) else {
        return sets.list().iter().map(|set| Key::of(set.as_ref())).collect();
    };

    // Only labels and taints affect eligibility, so the frequent node status updates are ignored.
    if old.metadata.labels == new.metadata.labels && nodes::taints(old) == nodes::taints(new) {
        return Vec::new();
    }

    let mut keys = Vec::new();
    for set in sets.list() {
        let constraints = node::DaemonPodNodeConstraints::new(&set);
        if constraints.eligibility(old) != constraints.eligibility(new) {
            keys.push(Key::of(set.as_ref()));
        }
    }
    keys
}
