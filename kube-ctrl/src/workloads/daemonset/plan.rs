//! Plans the actions for one DaemonSet.

use super::node::{DaemonPodNodeConstraints, NodeEligibility};
use super::{DaemonSetReconcileInput, pod};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Patch, Plan, Target, burst_size};
use crate::workloads::claim;
use crate::workloads::replicaset::{delete_pod, pod_create_events};
use crate::workloads::revisions::{self, ControllerRevisionHistory, REVISION_HASH_LABEL};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSetSpec};
use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of pod creations, and of pod deletions, in one reconcile.
const BURST_REPLICAS: usize = 250;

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
    pub(super) now: Timestamp,
    /// Each node's eligibility for the DaemonSet, by node name.
    pub(super) nodes: BTreeMap<&'a str, NodeEligibility>,
    /// The pods by node name, sorted with bound pods first and then by age, oldest first.
    pub(super) pods: BTreeMap<String, Vec<Arc<Pod>>>,
}

/// The nodes that need a new pod, and the pods to delete.
#[derive(Debug, Default)]
pub(super) struct DaemonPodChanges {
    pub(super) create: Vec<String>,
    pub(super) delete: Vec<Arc<Pod>>,
    pub(super) events: Vec<Action>,
    pub(super) requeue_after: Option<Duration>,
}

/// Plans one reconcile of a DaemonSet.
pub(super) fn plan(view: &DaemonSetReconcileInput, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.pods.actions(set);
    actions.extend(view.revisions.actions(set));
    let Some(spec) = set.spec.given().filter(|_| set.metadata.deletion_timestamp.is_none()) else {
        return Plan::of(actions);
    };
    if !claim::has_requirements(&spec.selector) {
        let message = "This daemon set is selecting all pods. A non-empty selector is required.";
        return Plan::of(vec![EventToRecord::warning(set, "SelectingAll", message).into()]);
    }
    let planner = DaemonSetPlanner::new(view, spec, now);
    actions.extend(planner.revisions.write.clone());
    actions.extend(view.revisions.owned.iter().filter_map(|revision| add_missing_hash_label(revision)));
    actions.extend(planner.dedup_revisions());
    let mut changes = planner.manage();
    if changes.create.is_empty() && changes.delete.is_empty() {
        let rolled = planner.rolling_update();
        changes = DaemonPodChanges { create: rolled.create, delete: rolled.delete, ..changes };
    }
    let requeue_after = changes.requeue_after;
    actions.extend(planner.pod_actions(changes));
    actions.extend(planner.truncate_history());
    let plan = Plan::of(actions);
    requeue_after.into_iter().fold(plan, Plan::again_after)
}

impl<'a> DaemonSetPlanner<'a> {
    pub(super) fn new(view: &'a DaemonSetReconcileInput, spec: &'a DaemonSetSpec, now: Timestamp) -> Self {
        let set = view.set.as_ref();
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let revisions = ControllerRevisionHistory::new(
            set,
            &view.revisions,
            &spec.template,
            collisions,
            REVISION_HASH_LABEL,
        );
        let version = revisions::revision_hash(revisions.newest()).unwrap_or_default().to_owned();
        let duplicate_hashes = revisions
            .duplicates()
            .filter_map(|revision| revisions::revision_hash(revision))
            .map(str::to_owned)
            .collect();
        let requirements = DaemonPodNodeConstraints::new(set);
        let name =
            |node: &'a Arc<Node>| Some((node.metadata.name.as_deref()?, requirements.eligibility(node)));
        let nodes = view.nodes.iter().filter_map(name).collect();
        let mut pods: BTreeMap<String, Vec<Arc<Pod>>> = BTreeMap::new();
        let mut members = view.pods.members();
        members.retain(|pod| !(pods::is_terminal(pod) && pods::is_terminating(pod)));
        members.sort_by_key(|pod| {
            let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (pods::node_name(pod).is_empty(), created, pod.metadata.name.clone())
        });
        for pod in members {
            if let Some(node) = pod::target_node(&pod) {
                pods.entry(node.to_owned()).or_default().push(pod.clone());
            }
        }
        Self { view, spec, revisions, revision_hash: version, duplicate_hashes, now, nodes, pods }
    }

    pub(super) fn is_current(&self, pod: &Pod) -> bool {
        let hash = pod_revision_hash(pod);
        hash == Some(&self.revision_hash)
            || self.duplicate_hashes.iter().any(|duplicate| hash == Some(duplicate))
            || pod::has_current_generation(&self.view.set, pod)
    }

    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        pods::is_available(pod, self.spec.min_ready_seconds.unwrap_or(0), self.now)
    }

    /// Deletes unused revisions. Unlike a StatefulSet's, the old revisions in use count towards the limit.
    fn truncate_history(&self) -> Vec<Action> {
        let members = self.view.pods.members();
        let hashes: BTreeSet<_> = members.iter().map(|pod| pod_revision_hash(pod)).collect();
        let is_in_use = |revision: &ControllerRevision| hashes.contains(&revisions::revision_hash(revision));

        let in_use = self.revisions.old().filter(|revision| is_in_use(revision)).count();
        let in_use = i32::try_from(in_use).unwrap_or(i32::MAX);
        let limit = self.spec.revision_history_limit.map(|limit| limit.saturating_sub(in_use).max(0));
        self.revisions.truncate(limit, is_in_use)
    }

    /// Deletes ControllerRevisions that are exact copies of the newest, after relabelling their pods with the
    /// current revision hash.
    fn dedup_revisions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for duplicate in self.revisions.old().filter(|revision| revision.data == self.revisions.newest().data)
        {
            let members = self.view.pods.members();
            let to_relabel =
                members.iter().filter(|pod| pod_revision_hash(pod) == revisions::revision_hash(duplicate));
            let body = json!({"metadata": {"labels": {REVISION_HASH_LABEL: self.revision_hash}}});
            actions.extend(to_relabel.map(|pod| {
                let target = Target::of(pod.as_ref());
                Action::from(Patch { target, subresource: None, body: body.clone() })
            }));
            actions.push(revisions::delete(duplicate));
        }
        actions
    }

    /// Plans a pod for each eligible node that has none, and the deletion of surplus pods.
    fn manage(&self) -> DaemonPodChanges {
        let mut changes = DaemonPodChanges::default();
        for (node, eligibility) in &self.nodes {
            match (eligibility, self.pods.get(*node)) {
                (NodeEligibility::ShouldRun, None) => changes.create.push((*node).to_owned()),
                (_, None) => {}
                (NodeEligibility::Ineligible, Some(pods)) => {
                    changes.delete.extend(pods.iter().filter(|pod| !pods::is_terminating(pod)).cloned());
                }
                (eligibility, Some(pods)) => self.manage_node(node, *eligibility, pods, &mut changes),
            }
        }
        // Delete unbound pods that target a deleted node, since they can never be scheduled.
        let on_deleted_nodes = self.pods.iter().filter(|(node, _)| !self.nodes.contains_key(node.as_str()));
        changes.delete.extend(
            on_deleted_nodes
                .flat_map(|(_, pods)| pods)
                .filter(|pod| pods::node_name(pod).is_empty() && !pods::is_terminating(pod))
                .cloned(),
        );
        changes.create.truncate(changes.create.len().saturating_sub(self.count_pods_without_node()));
        changes
    }

    /// Counts the active daemon pods that target no node because their node affinity was mutated on creation.
    /// That many fewer pods are created, since such pods would otherwise be created without bound.
    fn count_pods_without_node(&self) -> usize {
        let members = self.view.pods.members();
        members.iter().filter(|pod| pods::is_active(pod) && pod::target_node(pod).is_none()).count()
    }

    fn manage_node(
        &self,
        node: &str,
        eligibility: NodeEligibility,
        pods: &[Arc<Pod>],
        changes: &mut DaemonPodChanges,
    ) {
        let mut running = Vec::new();
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
            if !pods::is_terminal(pod) {
                running.push(pod.clone());
            } else if let Some(remaining) = self.remaining_backoff(pod) {
                changes.requeue_after =
                    Some(changes.requeue_after.map_or(remaining, |earliest| earliest.min(remaining)));
            } else {
                changes.events.push(self.terminal_pod_event(pod, node));
                changes.delete.push(pod.clone());
            }
        }
        if self.max_surge(1) == 0 {
            changes.delete.extend(running.into_iter().skip(1));
        } else if running.is_empty() && eligibility == NodeEligibility::ShouldRun {
            changes.create.push(node.to_owned());
        } else if running.len() > 1 {
            changes.delete.extend(self.surplus_surge_pods(running));
        }
    }

    fn remaining_backoff(&self, pod: &Pod) -> Option<Duration> {
        let remaining = self.view.remaining_backoff.get(pod.metadata.uid.as_deref()?)?;
        Some(*remaining).filter(|remaining| !remaining.is_zero())
    }

    fn terminal_pod_event(&self, pod: &Pod, node: &str) -> Action {
        let meta = &pod.metadata;
        let name = [&meta.namespace, &meta.name].map(|part| part.as_deref().unwrap_or_default()).join("/");
        let set = self.view.set.as_ref();
        if pods::phase(pod) == "Failed" {
            let message = format!("Found failed daemon pod {name} on node {node}, will try to kill it");
            return EventToRecord::warning(set, "FailedDaemonPod", message).into();
        }
        let message = format!("Found succeeded daemon pod {name} on node {node}, will try to delete it");
        EventToRecord::normal(set, "SucceededDaemonPod", message).into()
    }

    fn pod_actions(&self, changes: DaemonPodChanges) -> Vec<Action> {
        let set = self.view.set.as_ref();
        let mut actions = changes.events;
        let mut writes: Vec<Action> =
            changes.delete.iter().take(BURST_REPLICAS).map(|pod| delete_pod(set, pod)).collect();

        let create = |node: &String| {
            Action::Create(
                pod::new_pod(set, &self.revision_hash, node).into(),
                Some(Box::new(pod_create_events(set))),
            )
        };
        let burst = burst_size(changes.create.len().min(BURST_REPLICAS), &self.spec.template);
        let creates: Vec<Action> = changes.create.iter().take(burst).map(create).collect();
        if !creates.is_empty() {
            writes.push(Action::SlowStart(creates));
        }

        // A pod that cannot be deleted must not keep other nodes from getting theirs.
        if !writes.is_empty() {
            actions.push(Action::Together(writes));
        }
        actions
    }
}

fn add_missing_hash_label(revision: &ControllerRevision) -> Option<Action> {
    if revision.metadata.labels.as_ref()?.contains_key(REVISION_HASH_LABEL) {
        return None;
    }

    let body = json!({"metadata": {"labels": {REVISION_HASH_LABEL: revision.metadata.name}}});
    Some(Patch { target: Target::of(revision), subresource: None, body }.into())
}

fn pod_revision_hash(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(REVISION_HASH_LABEL).map(String::as_str)
}
