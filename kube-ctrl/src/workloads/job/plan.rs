//! Plans the pod actions for one Job.

use super::manage::JobPodChanges;
use super::sync_context::JobSyncContext;
use super::{JobReconcileInput, TRACKING_FINALIZER, is_tracked};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Patch, Plan, Target};
use crate::workloads::replicaset::{delete_pod, pod_create_events};
use jiff::Timestamp;
use serde_json::json;
use std::sync::Arc;

/// Plans one reconcile of a Job: finalizer removals, pod deletions and pod creations.
pub(super) fn plan(view: &JobReconcileInput, now: Timestamp) -> Plan {
    let mut actions = together(view.orphan_pods.iter().map(|pod| remove_tracking_finalizer(pod)).collect());
    let Some((job, claim)) = &view.running else { return Plan::of(actions) };
    actions.extend(claim.actions_with_finalizer(job.as_ref(), Some(TRACKING_FINALIZER)));

    let Some(context) = JobSyncContext::new(view, now) else { return Plan::of(actions) };
    let mode = context.spec.completion_mode.as_deref().unwrap_or("NonIndexed");
    if !matches!(mode, "NonIndexed" | "Indexed") {
        let message = "Skipped Job sync because completion mode is unknown";
        return Plan::of(vec![EventToRecord::warning(job.as_ref(), "UnknownCompletionMode", message).into()]);
    }
    actions.extend(together(
        context.pods_to_untrack().iter().map(|pod| remove_tracking_finalizer(pod)).collect(),
    ));
    if context.finish_condition.is_some() {
        actions.extend(together(context.active.iter().map(|pod| delete_pod(context.job, pod)).collect()));
        return Plan::of(actions);
    }
    if job.metadata.deletion_timestamp.is_some() {
        return Plan::of(actions);
    }
    let JobPodChanges { create: make, delete: to_delete, requeue_at: again } = context.manage_pods();
    let untrack_and_delete =
        |pod: &Arc<Pod>| Action::InOrder(vec![remove_tracking_finalizer(pod), delete_pod(context.job, pod)]);
    actions.extend(together(to_delete.iter().map(untrack_and_delete).collect()));
    let create = |index: &Option<i32>| {
        Action::Create(context.build_pod(*index).into(), Some(Box::new(pod_create_events(context.job))))
    };
    if !make.is_empty() {
        actions.push(Action::SlowStart(make.iter().map(create).collect()));
    }
    Plan::of(actions).again_at(again, now).again_at(context.deadline(), now)
}

fn together(actions: Vec<Action>) -> Vec<Action> {
    if actions.is_empty() { actions } else { vec![Action::Together(actions)] }
}

/// Removes the tracking finalizer from a pod that no longer needs to be counted.
fn remove_tracking_finalizer(pod: &Pod) -> Action {
    let finalizers = pod.metadata.finalizers.iter().flatten();
    let remaining: Vec<&String> = finalizers.filter(|finalizer| *finalizer != TRACKING_FINALIZER).collect();
    let body = json!({"metadata": {
        "uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version, "finalizers": remaining,
    }});
    if is_tracked(pod) {
        Patch { target: Target::of(pod), subresource: None, body }.into()
    } else {
        Action::InOrder(Vec::new())
    }
}

impl JobSyncContext<'_> {
    /// Returns the pods whose tracking finalizer can be removed: those listed in `uncountedTerminatedPods`,
    /// and those that change no counter.
    fn pods_to_untrack(&self) -> Vec<Arc<Pod>> {
        let uncounted = self.status.uncounted_terminated_pods.as_ref();
        let listed = |pod: &Pod| {
            let lists =
                uncounted.map(|uncounted| uncounted.failed.iter().chain(&uncounted.succeeded).flatten());
            pod.metadata
                .uid
                .as_ref()
                .is_some_and(|uid| lists.into_iter().flatten().any(|listed| listed == uid))
        };
        let done = |pod: &&Arc<Pod>| is_tracked(pod) && (listed(pod) || self.changes_no_counter(pod));
        self.pods.iter().filter(done).cloned().collect()
    }

    /// Whether a pod has finished without changing any counter in the Job's status.
    fn changes_no_counter(&self, pod: &Pod) -> bool {
        if !self.can_remove_finalizer(pod) {
            return false;
        }
        if pods::phase(pod) == "Succeeded" {
            return self.is_indexed()
                && self.completion_index(pod).is_none_or(|index| self.recorded_indexes.contains(index));
        }
        !self.counts_as_failure(pod)
    }
}
