//! Computes the status of a StatefulSet.

use super::plan::StatefulSetPlanner;
use super::{StatefulSetReconcileInput, collision_count};
use crate::error::{Error, Result};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Plan};
use crate::workloads::fields::{omit_zero, saturating_i32};
use crate::workloads::revisions::{self, pod_revision};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetStatus};
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// Plans the status update, if any, and a requeue for when the next pod passes `minReadySeconds`.
pub(super) fn report(view: &StatefulSetReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let Some(spec) = set.spec.given() else { return Plan::nothing() };

    // The name that exists already may also be a pod's or a PVC's. The status is then written as usual.
    if let Err(Error::AlreadyExists(_)) = outcome {
        let existing = view.conflicting_revision.as_ref();
        if let Some(update) =
            revisions::bump_collision_count(set, existing, &spec.template, collision_count(set))
        {
            return Plan::of(vec![update]);
        }
    }

    let planner = StatefulSetPlanner::new(view, spec, now);
    if let Err(error) = outcome
        && let Some(repair) = planner.rollout.revisions.recreate_if_unpatchable(error)
    {
        return Plan::of(vec![repair]);
    }

    // The view is from before the plan ran, so it does not show the pods that the rolling update has just deleted.
    let has_rolled = outcome.is_ok() && set.metadata.deletion_timestamp.is_none();
    let deleted = if has_rolled { planner.pods_to_replace() } else { Vec::new() };

    let mut report = Plan::nothing();
    let status = compute_status(&planner, spec, &deleted, now);
    if set.status.as_ref() != Some(&status) {
        let updated = StatefulSet { status: Some(status), ..set.clone() };
        report.actions.push(Action::UpdateStatus(updated.into()));
    }

    // A pod becomes available without any change to it, so no watch event would trigger that reconcile.
    let min_ready_seconds = spec.min_ready_seconds.unwrap_or(0);
    report.again_at(pods::next_available(&view.pods.members(), min_ready_seconds, now), now)
}

/// Computes the status. The pods just `deleted` leave `currentReplicas` at once: without `rollingUpdate`, that
/// count decides the revision of their replacements.
fn compute_status(
    planner: &StatefulSetPlanner<'_>,
    spec: &StatefulSetSpec,
    deleted: &[&Pod],
    now: Timestamp,
) -> StatefulSetStatus {
    let StatefulSetPlanner { view, rollout, .. } = planner;
    let members = view.pods.members();
    let min_ready_seconds = spec.min_ready_seconds.unwrap_or(0);

    let mut ready = 0;
    let mut available = 0;
    for pod in &members {
        if pods::phase(pod) == "Running" && pods::is_ready(pod) {
            ready += 1;
            if pods::is_available(pod, min_ready_seconds, now) {
                available += 1;
            }
        }
    }

    let old = view.set.status.clone().unwrap_or_default();
    let mut status = StatefulSetStatus {
        observed_generation: view.set.metadata.generation,
        replicas: saturating_i32(members.len()),
        ready_replicas: omit_zero(ready),
        available_replicas: Some(available),
        current_replicas: omit_zero(count_at_revision(&members, deleted, &rollout.current)),
        updated_replicas: omit_zero(count_at_revision(&members, deleted, &rollout.update)),
        collision_count: Some(old.collision_count.unwrap_or(0)),
        conditions: old.conditions,
        current_revision: Some(rollout.current.clone()),
        update_revision: Some(rollout.update.clone()),
    };
    complete_update(spec, &mut status);
    status
}

/// Counts the pods of a revision that are neither terminating nor among the `deleted`.
fn count_at_revision(members: &[Arc<Pod>], deleted: &[&Pod], revision: &str) -> i32 {
    let count = members
        .iter()
        .filter(|pod| pod_revision(pod) == Some(revision) && !pods::is_terminating(pod))
        .filter(|pod| !deleted.iter().any(|other| std::ptr::eq(*other, Arc::as_ptr(pod))))
        .count();
    saturating_i32(count)
}

/// Promotes the update revision to the current revision once every pod is updated and ready.
fn complete_update(spec: &StatefulSetSpec, status: &mut StatefulSetStatus) {
    let desired = spec.replicas.unwrap_or(1);
    let is_complete = status.replicas == desired
        && status.updated_replicas.unwrap_or(0) == desired
        && status.ready_replicas.unwrap_or(0) == desired;

    if is_complete {
        status.current_replicas = status.updated_replicas;
        status.current_revision.clone_from(&status.update_revision);
    }
}
