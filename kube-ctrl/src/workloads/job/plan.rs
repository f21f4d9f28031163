//! Plans the pod actions for one Job.

use super::sync_context::JobSyncContext;
use super::tracking::{TRACKING_FINALIZER, is_tracked, remove_tracking_finalizer};
use super::{JobReconcileInput, RunningJob};
use crate::objects::pods::Pod;
use crate::runner::{Action, EventToRecord, Key, Plan};
use crate::workloads::replicaset::{create_pod, delete_pod};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;

/// Plans one reconcile of a Job: finalizer removals, pod deletions and pod creations.
pub(super) fn plan(view: &JobReconcileInput, now: Timestamp) -> Plan {
    // Orphans lose their finalizer even if there is no Job, or they could never be deleted.
    let mut actions = Vec::new();
    let orphans = view.orphan_pods.iter().map(|pod| remove_tracking_finalizer(pod));
    push_together(&mut actions, orphans.collect());

    let Some(RunningJob { job, claim, .. }) = &view.running else { return Plan::of(actions) };
    let job = job.as_ref();
    actions.extend(claim.actions_with_finalizer(job, Some(TRACKING_FINALIZER)));

    let Some(context) = JobSyncContext::new(view, now) else { return Plan::of(actions) };
    if !matches!(context.spec.completion_mode.as_deref(), None | Some("NonIndexed" | "Indexed")) {
        let message = "Skipped Job sync because completion mode is unknown";
        return Plan::of(vec![EventToRecord::warning(job, "UnknownCompletionMode", message).into()]);
    }
    push_together(&mut actions, context.finalizer_removals());

    // These pods keep their finalizer, so that they are still counted.
    if context.finish_condition.is_some() {
        push_together(&mut actions, context.active.iter().map(|pod| delete_pod(job, pod)).collect());
        return Plan::of(actions);
    }

    // The pods of a deleted Job are left to the garbage collector.
    if context.is_deleted() {
        return Plan::of(actions);
    }

    let changes = context.manage_pods();
    push_together(&mut actions, changes.delete.iter().map(|pod| delete_surplus_pod(job, pod)).collect());
    if !changes.create.is_empty() {
        let creates = changes.create.iter().map(|&index| create_pod(job, context.build_pod(index)));
        actions.push(Action::SlowStart(creates.collect()));
    }
    if let Some(until) = changes.requeue_at {
        tracing::debug!(job = %Key::of(job), %until, "delaying new pods after a pod failure");
    }

    Plan::of(actions).again_at(changes.requeue_at, now).again_at(context.deadline(), now)
}

/// Deletes a pod that the Job does not need. Its finalizer goes first, or the deletion would count as a failure.
fn delete_surplus_pod(job: &Job, pod: &Pod) -> Action {
    let mut steps = Vec::new();
    if is_tracked(pod) {
        steps.push(remove_tracking_finalizer(pod));
    }
    steps.push(delete_pod(job, pod));
    Action::InOrder(steps)
}

/// Adds a group of actions that run concurrently, unless it is empty.
fn push_together(actions: &mut Vec<Action>, group: Vec<Action>) {
    if !group.is_empty() {
        actions.push(Action::Together(group));
    }
}
