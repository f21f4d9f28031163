//! Plans the actions for one StatefulSet.
//!
//! A plan has three phases: it brings up the desired ordinals, deletes the pods outside their range, and replaces
//! outdated pods. With `OrderedReady`, a phase starts only when the one before it has nothing to wait for.

use super::events::{self, CREATE, DELETE, UPDATE};
use super::rollout::RolloutState;
use super::{StatefulSetReconcileInput, claims, is_parallel, member};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, Key, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSetSpec;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The requeue delay while a pod waits for its old PVC to be deleted.
const CLAIM_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Plans the next actions for a StatefulSet.
pub(super) fn plan(view: &StatefulSetReconcileInput, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.pods.actions(set);
    actions.extend(view.revisions.actions(set));

    // The pods of a deleted StatefulSet are left to the garbage collector.
    if set.metadata.deletion_timestamp.is_some() {
        return Plan::of(actions);
    }
    let Some(spec) = set.spec.given() else { return Plan::of(actions) };

    // The revision is written before any pod that refers to it.
    let planner = StatefulSetPlanner::new(view, spec, now);
    if let Some(write) = &planner.rollout.revisions.write {
        actions.push(write.clone());
    }
    actions.extend(planner.pod_actions());
    actions.extend(planner.rollout.truncate(view, spec));

    // Changes of PVCs enqueue nothing, so their deletion has to be polled for.
    if planner.waits_for_claims() {
        tracing::debug!(set = %Key::of(set), "a pod is waiting for its previous PVC to be deleted");
        return Plan::of(actions).again_after(CLAIM_RETRY_DELAY);
    }
    Plan::of(actions)
}

/// The working state while the actions for a StatefulSet are planned.
#[derive(Debug)]
pub(super) struct StatefulSetPlanner<'a> {
    pub(super) view: &'a StatefulSetReconcileInput,
    pub(super) rollout: RolloutState<'a>,
    /// The desired ordinals, lowest first.
    pub(super) replicas: Vec<Replica>,
    /// The pods outside the desired ordinal range, highest ordinal first.
    condemned: Vec<CondemnedPod>,
    spec: &'a StatefulSetSpec,
    now: Timestamp,
    /// Whether the pod management policy is `OrderedReady`.
    is_ordered: bool,
}

/// A desired ordinal, with its pod if that exists.
#[derive(Debug)]
pub(super) struct Replica {
    ordinal: i32,
    pub(super) pod: Option<Arc<Pod>>,
}

/// A pod that a scale-down deletes.
#[derive(Debug)]
struct CondemnedPod {
    ordinal: i32,
    pod: Arc<Pod>,
}

/// The actions for one or more pods.
struct Step {
    actions: Vec<Action>,
    /// Whether `OrderedReady` makes everything after this step wait for a later reconcile.
    must_wait: bool,
}

impl Step {
    fn proceed(actions: Vec<Action>) -> Self {
        Self { actions, must_wait: false }
    }

    fn wait(actions: Vec<Action>) -> Self {
        Self { actions, must_wait: true }
    }
}

impl<'a> StatefulSetPlanner<'a> {
    pub(super) fn new(
        view: &'a StatefulSetReconcileInput,
        spec: &'a StatefulSetSpec,
        now: Timestamp,
    ) -> Self {
        let members = view.pods.members().into_iter();
        let mut by_ordinal: BTreeMap<i32, Arc<Pod>> =
            members.filter_map(|pod| Some((member::ordinal(&view.set, &pod)?, pod))).collect();

        let replicas = member::ordinals_to_sync(spec, by_ordinal.len())
            .map(|ordinal| Replica { ordinal, pod: by_ordinal.remove(&ordinal) })
            .collect();

        // One reconcile may cover only a part of a large range, so a pod that is left over may still be desired.
        let desired = member::ordinal_range(spec);
        let condemned = by_ordinal
            .into_iter()
            .rev()
            .filter(|(ordinal, _)| !desired.contains(ordinal))
            .map(|(ordinal, pod)| CondemnedPod { ordinal, pod })
            .collect();

        let rollout = RolloutState::new(view, spec);
        Self { view, rollout, replicas, condemned, spec, now, is_ordered: !is_parallel(spec) }
    }

    /// Whether the pod management policy lets a rolling update take its next step.
    pub(super) fn may_roll(&self) -> bool {
        if !self.is_ordered {
            return true;
        }
        self.condemned.is_empty() && self.replicas.iter().all(|replica| self.has_available_pod(replica))
    }

    /// Whether a pod is running, available and not terminating.
    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        let min_ready_seconds = self.spec.min_ready_seconds.unwrap_or(0);
        pods::phase(pod) == "Running"
            && pods::is_available(pod, min_ready_seconds, self.now)
            && !pods::is_terminating(pod)
    }

    pub(super) fn has_available_pod(&self, replica: &Replica) -> bool {
        replica.pod.as_ref().is_some_and(|pod| self.is_available(pod))
    }

    fn pod_actions(&self) -> Vec<Action> {
        let Step { mut actions, must_wait } =
            self.combine(self.replicas.iter().map(|replica| self.process_replica(replica)));
        if must_wait {
            return actions;
        }

        // The PVCs get their new owner first, so that `whenScaled: Delete` collects them with the pod.
        for CondemnedPod { ordinal, pod } in &self.condemned {
            actions.extend(claims::update_owner_refs(self.view, pod, *ordinal));
        }
        actions.extend(self.scale_down());

        // A terminal pod has been deleted above, as a replica to restart.
        for pod in self.pods_to_replace() {
            if !pods::is_terminal(pod) {
                actions.extend(self.delete(pod));
            }
        }
        actions
    }

    /// Combines the steps of several pods: with `OrderedReady` in order, up to the first pod that must be waited
    /// for, and with `Parallel` all of them in slow-start batches.
    fn combine(&self, steps: impl Iterator<Item = Step>) -> Step {
        let mut actions = Vec::new();

        if self.is_ordered {
            for step in steps {
                actions.extend(step.actions);
                if step.must_wait {
                    return Step::wait(actions);
                }
            }
        } else {
            let per_pod: Vec<Action> = steps
                .filter(|step| !step.actions.is_empty())
                .map(|step| Action::InOrder(step.actions))
                .collect();
            if !per_pod.is_empty() {
                actions.push(Action::SlowStart(per_pod));
            }
        }
        Step::proceed(actions)
    }

    /// Plans the creation, restart or update of a desired ordinal's pod.
    fn process_replica(&self, replica: &Replica) -> Step {
        let ordinal = replica.ordinal;
        let Some(pod) = replica.pod.as_deref() else { return Step::wait(self.create(ordinal)) };

        // The replacement has the same name, so it is created only once the terminal pod is gone.
        if pods::is_terminal(pod) {
            let actions = if pods::is_terminating(pod) { Vec::new() } else { self.delete(pod) };
            return Step::wait(actions);
        }

        // A pod may be pending because a PVC is missing. If one is being deleted, `waits_for_claims` requeues the set.
        let is_pending = pods::phase(pod) == "Pending";
        let mut actions = Vec::new();
        if is_pending {
            actions.extend(claims::create_missing(self.view, ordinal).unwrap_or_default());
            actions.extend(claims::update_owner_refs(self.view, pod, ordinal));
        }
        if self.is_ordered && !self.is_available(pod) {
            return Step::wait(actions);
        }

        let mut updates = Vec::new();
        if !member::has_identity(pod) {
            updates.push(self.add_identity_labels(pod, ordinal));
        }
        if !is_pending {
            updates.extend(claims::update_owner_refs(self.view, pod, ordinal));
        }

        // One Event reports all updates of a pod.
        if !updates.is_empty() {
            let name = member::name(&self.view.set, ordinal);
            let failure = Box::new(events::failure(&self.view.set, UPDATE, &name));
            actions.push(Action::Announced(Box::new(Action::InOrder(updates)), failure));
            actions.push(events::success(&self.view.set, UPDATE, &name));
        }
        Step::proceed(actions)
    }

    /// Plans the deletion of the pods outside the desired range.
    fn scale_down(&self) -> Vec<Action> {
        // With `OrderedReady`, an unavailable pod is waited for, unless it is the one with the lowest ordinal.
        let lowest_unavailable = self
            .condemned
            .iter()
            .rfind(|condemned| !self.is_available(&condemned.pod))
            .map(|condemned| condemned.ordinal);

        let steps = self.condemned.iter().map(|CondemnedPod { ordinal, pod }| {
            let is_blocked =
                self.is_ordered && !self.is_available(pod) && lowest_unavailable != Some(*ordinal);
            if is_blocked || pods::is_terminating(pod) {
                Step::wait(Vec::new())
            } else {
                Step::wait(self.delete(pod))
            }
        });
        self.combine(steps).actions
    }

    /// Whether a missing or pending pod cannot get its PVCs until their predecessors have been deleted.
    fn waits_for_claims(&self) -> bool {
        self.replicas
            .iter()
            .filter(|replica| replica.pod.as_ref().is_none_or(|pod| pods::phase(pod) == "Pending"))
            .any(|replica| {
                claims::is_stale(self.view, replica.ordinal)
                    || claims::create_missing(self.view, replica.ordinal).is_err()
            })
    }

    /// Returns the actions that create an ordinal's PVCs and then its pod, with their Events.
    fn create(&self, ordinal: i32) -> Vec<Action> {
        if claims::is_stale(self.view, ordinal) {
            return Vec::new();
        }

        let set = self.view.set.as_ref();
        let name = member::name(set, ordinal);
        let mut actions = match claims::create_missing(self.view, ordinal) {
            Ok(actions) => actions,
            Err(error) => return vec![events::creation_blocked(set, &name, &error)],
        };

        let (revision, template) = self.rollout.revision_for_new_pod(self.view, self.spec, ordinal);
        let pod = member::new_pod(set, &template, &revision, ordinal);
        let failure = Box::new(events::failure(set, CREATE, &name));
        actions.push(Action::Create(pod.into(), Some(failure)));
        actions.push(events::success(set, CREATE, &name));
        actions
    }

    /// Returns the actions that delete a pod and record the Event.
    fn delete(&self, pod: &Pod) -> Vec<Action> {
        let set = self.view.set.as_ref();
        let name = pod.metadata.name.as_deref().unwrap_or_default();

        let announce = Some(events::failure(set, DELETE, name));
        let delete = Delete { announce, ..Delete::of(Target::of(pod)) };
        vec![delete.into(), events::success(set, DELETE, name)]
    }

    /// Adds the identity labels to a pod that lacks them, such as an adopted pod.
    fn add_identity_labels(&self, pod: &Pod, ordinal: i32) -> Action {
        let labels = member::identity_labels(&self.view.set, ordinal);
        let body = json!({"metadata": {"labels": labels}});
        Patch { target: Target::of(pod), subresource: None, body }.into()
    }
}
