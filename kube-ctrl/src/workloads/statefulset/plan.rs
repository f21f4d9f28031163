//! Plans the actions for one StatefulSet.

use super::events::{self, CREATE, DELETE, UPDATE};
use super::rollout::RolloutState;
use super::{StatefulSetReconcileInput, claims, member};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSetSpec;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The requeue delay while a pod waits for its old PVC to be deleted.
const CLAIM_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The working state while the actions for a StatefulSet are planned.
#[derive(Debug)]
pub(super) struct StatefulSetPlanner<'a> {
    pub(super) view: &'a StatefulSetReconcileInput,
    pub(super) rollout: RolloutState<'a>,
    /// The desired ordinals, each with its pod if the pod exists.
    pub(super) replicas: Vec<(i32, Option<Arc<Pod>>)>,
    /// The pods outside the desired ordinal range, highest ordinal first.
    condemned: Vec<(i32, Arc<Pod>)>,
    spec: &'a StatefulSetSpec,
    now: Timestamp,
    ordered: bool,
}

/// The actions for one pod, and whether later pods must wait for it.
struct OrdinalPodActions {
    actions: Vec<Action>,
    wait: bool,
}

/// Plans the next actions for a StatefulSet.
pub(super) fn plan(view: &StatefulSetReconcileInput, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.pods.actions(set);
    actions.extend(view.revisions.actions(set));
    let Some(spec) = set.spec.given().filter(|_| set.metadata.deletion_timestamp.is_none()) else {
        return Plan::of(actions);
    };
    let planner = StatefulSetPlanner::new(view, spec, now);
    actions.extend(planner.rollout.revisions.write.clone());
    actions.extend(planner.pod_actions());
    actions.extend(planner.rollout.truncate(view, spec));
    let plan = Plan::of(actions);
    if planner.waits_for_claims() { plan.again_after(CLAIM_RETRY_DELAY) } else { plan }
}

impl<'a> StatefulSetPlanner<'a> {
    pub(super) fn new(
        view: &'a StatefulSetReconcileInput,
        spec: &'a StatefulSetSpec,
        now: Timestamp,
    ) -> Self {
        let members = view.pods.members().into_iter();
        let mut pods: BTreeMap<i32, Arc<Pod>> =
            members.filter_map(|pod| Some((member::ordinal(&view.set, &pod)?, pod))).collect();
        let replicas = member::ordinals_to_sync(spec, pods.len())
            .map(|ordinal| (ordinal, pods.remove(&ordinal)))
            .collect();
        let desired = member::ordinal_range(spec);
        let condemned = pods.into_iter().rev().filter(|(ordinal, _)| !desired.contains(ordinal)).collect();
        let ordered = spec.pod_management_policy.as_deref() != Some("Parallel");
        Self { view, rollout: RolloutState::new(view, spec), replicas, condemned, spec, now, ordered }
    }

    fn pod_actions(&self) -> Vec<Action> {
        let steps = self.replicas.iter().map(|(ordinal, pod)| self.process_replica(*ordinal, pod.as_deref()));
        let (mut actions, waits) = self.combine(steps);
        if waits {
            return actions;
        }
        actions.extend(
            self.condemned
                .iter()
                .flat_map(|(ordinal, pod)| claims::update_owner_refs(self.view, pod, *ordinal)),
        );
        // Among the pods to scale down that are unavailable, the one with the lowest ordinal may be deleted
        // without waiting for it to become available.
        let first = self.condemned.iter().rev().find(|(_, pod)| !self.is_available(pod)).map(|(at, _)| *at);
        let steps =
            self.condemned.iter().map(|(ordinal, pod)| self.process_condemned(pod, first == Some(*ordinal)));
        actions.extend(self.combine(steps).0);

        let outdated = self.pods_to_replace().into_iter().filter(|pod| !pods::is_terminal(pod));
        actions.extend(outdated.flat_map(|pod| self.delete(pod)));
        actions
    }

    /// Whether the pod management policy lets a rolling update take its next step.
    pub(super) fn may_roll(&self) -> bool {
        let mut pods = self.replicas.iter().map(|(_, pod)| pod.as_deref());
        !self.ordered
            || (self.condemned.is_empty() && pods.all(|pod| pod.is_some_and(|pod| self.is_available(pod))))
    }

    /// Combines the actions of all pods: in order up to the first pod that must be waited for with
    /// `OrderedReady`, or all of them in slow-start batches with `Parallel`.
    fn combine(&self, steps: impl Iterator<Item = OrdinalPodActions>) -> (Vec<Action>, bool) {
        if !self.ordered {
            let all = steps.map(|step| step.actions).filter(|actions| !actions.is_empty());
            let all: Vec<Action> = all.map(Action::InOrder).collect();
            return (if all.is_empty() { all } else { vec![Action::SlowStart(all)] }, false);
        }
        let mut actions = Vec::new();
        for step in steps {
            actions.extend(step.actions);
            if step.wait {
                return (actions, true);
            }
        }
        (actions, false)
    }

    /// Whether a pod is running, available and not terminating.
    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        let ready = self.spec.min_ready_seconds.unwrap_or(0);
        pods::phase(pod) == "Running"
            && pods::is_available(pod, ready, self.now)
            && !pods::is_terminating(pod)
    }

    fn process_replica(&self, ordinal: i32, pod: Option<&Pod>) -> OrdinalPodActions {
        let Some(pod) = pod else { return OrdinalPodActions { actions: self.create(ordinal), wait: true } };
        if pods::is_terminal(pod) {
            let actions = if pods::is_terminating(pod) { Vec::new() } else { self.delete(pod) };
            return OrdinalPodActions { actions, wait: true };
        }

        let is_pending = pods::phase(pod) == "Pending";
        let mut actions = Vec::new();
        if is_pending {
            actions.extend(claims::create_missing(self.view, ordinal).unwrap_or_default());
            actions.extend(claims::update_owner_refs(self.view, pod, ordinal));
        }
        if self.ordered && !self.is_available(pod) {
            return OrdinalPodActions { actions, wait: true };
        }

        let mut updates = Vec::from_iter(self.update_identity(ordinal, pod));
        if !is_pending {
            updates.extend(claims::update_owner_refs(self.view, pod, ordinal));
        }
        if !updates.is_empty() {
            let name = member::name(&self.view.set, ordinal);
            let failure = Box::new(events::failure(&self.view.set, UPDATE, &name));
            actions.push(Action::Announced(Box::new(Action::InOrder(updates)), failure));
            actions.push(events::success(&self.view.set, UPDATE, &name));
        }
        OrdinalPodActions { actions, wait: false }
    }

    fn waits_for_claims(&self) -> bool {
        let unstarted = self
            .replicas
            .iter()
            .filter(|(_, pod)| pod.as_ref().is_none_or(|pod| pods::phase(pod) == "Pending"));
        unstarted.map(|(ordinal, _)| *ordinal).any(|ordinal| {
            claims::is_stale(self.view, ordinal) || claims::create_missing(self.view, ordinal).is_err()
        })
    }

    fn create(&self, ordinal: i32) -> Vec<Action> {
        let set = self.view.set.as_ref();
        let name = member::name(&self.view.set, ordinal);
        if claims::is_stale(self.view, ordinal) {
            return Vec::new();
        }
        let mut actions = match claims::create_missing(self.view, ordinal) {
            Ok(actions) => actions,
            Err(cause) => return vec![events::creation_blocked(set, &name, &cause)],
        };
        let (revision, template) = self.rollout.revision_for_new_pod(self.view, self.spec, ordinal);
        let pod = member::new_pod(set, &template, &revision, ordinal);
        let announce = Box::new(events::failure(set, CREATE, &name));
        actions.extend([Action::Create(pod.into(), Some(announce)), events::success(set, CREATE, &name)]);
        actions
    }

    /// Returns the actions that delete a pod and record the event.
    fn delete(&self, pod: &Pod) -> Vec<Action> {
        let set = self.view.set.as_ref();
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let announce = Some(events::failure(set, DELETE, name));
        let delete = Delete { announce, ..Delete::of(Target::of(pod)) };
        vec![delete.into(), events::success(set, DELETE, name)]
    }

    /// Adds the identity labels to a pod that lacks them, such as an adopted pod.
    fn update_identity(&self, ordinal: i32, pod: &Pod) -> Option<Action> {
        if member::has_identity(pod) {
            return None;
        }
        let labels: serde_json::Map<_, _> = member::identity_labels(&self.view.set, ordinal)
            .map(|(label, value)| (label.to_owned(), value.into()))
            .into_iter()
            .collect();
        let body = json!({"metadata": {"labels": labels}});
        Some(Patch { target: Target::of(pod), subresource: None, body }.into())
    }

    fn process_condemned(&self, pod: &Pod, first_unavailable: bool) -> OrdinalPodActions {
        if pods::is_terminating(pod) || (self.ordered && !first_unavailable && !self.is_available(pod)) {
            return OrdinalPodActions { actions: Vec::new(), wait: true };
        }
        OrdinalPodActions { actions: self.delete(pod), wait: true }
    }
}
