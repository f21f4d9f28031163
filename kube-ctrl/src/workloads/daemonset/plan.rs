//! Plans the actions for one DaemonSet.

use super::node::{DaemonPodNodeConstraints, NodeEligibility};
use super::{DaemonSetReconcileInput, collision_count, pod};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Plan, burst_size};
use crate::workloads::claim;
use crate::workloads::replicaset::{create_pod, delete_pod};
use crate::workloads::revisions::{self, ControllerRevisionHistory, REVISION_HASH_LABEL};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of pod creations, and of pod deletions, in one reconcile.
const BURST_REPLICAS: usize = 250;

/// Plans one reconcile of a DaemonSet.
pub(super) fn plan(view: &DaemonSetReconcileInput, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.pods.actions(set);
    actions.extend(view.revisions.actions(set));

    // The pods of a deleted DaemonSet are left to the garbage collector.
    if set.metadata.deletion_timestamp.is_some() {
        return Plan::of(actions);
    }
    let Some(spec) = set.spec.given() else { return Plan::of(actions) };
    if !claim::has_requirements(&spec.selector) {
        let message = "This daemon set is selecting all pods. A non-empty selector is required.";
        return Plan::of(vec![EventToRecord::warning(set, "SelectingAll", message).into()]);
    }

    // The revision is written before any pod that carries its hash.
    let planner = DaemonSetPlanner::new(view, spec, now);
    actions.extend(planner.revision_writes());

    // The rolling update works from the observed pods, so it waits while any are being created or deleted.
    let mut changes = planner.manage();
    if changes.create.is_empty() && changes.delete.is_empty() {
        let update = planner.rolling_update();
        changes.create = update.create;
        changes.delete = update.delete;
    }

    let requeue = changes.requeue_after;
    actions.extend(planner.pod_actions(changes));
    actions.extend(planner.truncate_history());
    Plan { actions, requeue }
}

/// The derived state of a DaemonSet, used to plan one reconcile.
#[derive(Debug)]
pub(super) struct DaemonSetPlanner<'a> {
    pub(super) view: &'a DaemonSetReconcileInput,
    pub(super) spec: &'a DaemonSetSpec,
    pub(super) revisions: ControllerRevisionHistory,
    /// The `controller-revision-hash` label value of up-to-date pods.
    pub(super) revision_hash: String,
    /// The hashes of other revisions with the same template, whose pods are up to date too.
    duplicate_hashes: Vec<String>,
    now: Timestamp,
    /// Each node's eligibility for the DaemonSet, by node name.
    pub(super) nodes: BTreeMap<&'a str, NodeEligibility>,
    /// The pods by node name, sorted with bound pods first and then by age, oldest first.
    pub(super) pods: BTreeMap<String, Vec<Arc<Pod>>>,
}

/// The nodes that need a new pod, and the pods to delete.
#[derive(Debug, Default)]
pub(super) struct DaemonPodChanges {
    /// The names of the nodes to create a pod on.
    pub(super) create: Vec<String>,
    pub(super) delete: Vec<Arc<Pod>>,
    pub(super) events: Vec<Action>,
    /// The shortest remaining backoff of a failed pod.
    pub(super) requeue_after: Option<Duration>,
}

impl<'a> DaemonSetPlanner<'a> {
    pub(super) fn new(view: &'a DaemonSetReconcileInput, spec: &'a DaemonSetSpec, now: Timestamp) -> Self {
        let set = view.set.as_ref();
        let revisions = ControllerRevisionHistory::new(
            set,
            &view.revisions,
            &spec.template,
            collision_count(set),
            REVISION_HASH_LABEL,
        );
        let revision_hash = revisions::revision_hash(revisions.newest()).unwrap_or_default().to_owned();
        let duplicate_hashes = revisions
            .duplicates()
            .filter_map(|revision| revisions::revision_hash(revision))
            .map(str::to_owned)
            .collect();

        let constraints = DaemonPodNodeConstraints::new(set);
        let nodes = view
            .nodes
            .iter()
            .filter_map(|node| Some((node.metadata.name.as_deref()?, constraints.eligibility(node))))
            .collect();

        let pods = group_by_node(view.pods.members());
        Self { view, spec, revisions, revision_hash, duplicate_hashes, now, nodes, pods }
    }

    /// Whether a pod was created from the current pod template.
    pub(super) fn is_current(&self, pod: &Pod) -> bool {
        let hash = revisions::pod_revision(pod);
        hash == Some(self.revision_hash.as_str())
            || self.duplicate_hashes.iter().any(|duplicate| hash == Some(duplicate.as_str()))
            || pod::has_current_generation(&self.view.set, pod)
    }

    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        pods::is_available(pod, self.spec.min_ready_seconds.unwrap_or(0), self.now)
    }

    /// Turns pod changes into actions, up to the limit of one reconcile.
    fn pod_actions(&self, changes: DaemonPodChanges) -> Vec<Action> {
        let set = self.view.set.as_ref();
        let mut writes: Vec<Action> =
            changes.delete.iter().take(BURST_REPLICAS).map(|pod| delete_pod(set, pod)).collect();

        let burst = burst_size(changes.create.len().min(BURST_REPLICAS), &self.spec.template);
        let creates: Vec<Action> = changes
            .create
            .iter()
            .take(burst)
            .map(|node| create_pod(set, pod::new_pod(set, &self.revision_hash, node)))
            .collect();
        if !creates.is_empty() {
            writes.push(Action::SlowStart(creates));
        }

        // A pod that cannot be deleted must not keep other nodes from getting theirs.
        let mut actions = changes.events;
        if !writes.is_empty() {
            actions.push(Action::Together(writes));
        }
        actions
    }
}

/// Groups pods by their target node. The first pod of each node is the one to keep.
fn group_by_node(mut members: Vec<Arc<Pod>>) -> BTreeMap<String, Vec<Arc<Pod>>> {
    // A pod that has stopped and is being deleted does not hold up its replacement.
    members.retain(|pod| !(pods::is_terminal(pod) && pods::is_terminating(pod)));
    members.sort_by_key(|pod| {
        let is_unbound = pods::node_name(pod).is_empty();
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (is_unbound, created, pod.metadata.name.clone())
    });

    let mut by_node: BTreeMap<String, Vec<Arc<Pod>>> = BTreeMap::new();
    for pod in members {
        if let Some(node) = pod::target_node(&pod) {
            by_node.entry(node.to_owned()).or_default().push(pod.clone());
        }
    }
    by_node
}
