//! Computes the status of a ReplicaSet.

use super::ReplicaSetReconcileInput;
use super::replicating::{ReplicaSetLike, ReplicaSpec};
use crate::error::{Error, Result};
use crate::objects::label_index::Labels;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Plan};
use crate::workloads::fields::{omit_empty, omit_zero, saturating_i32};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// The condition that reports a failure to create or delete pods.
const REPLICA_FAILURE: &str = "ReplicaFailure";

/// Plans the status update, and a requeue for when the next pod passes `minReadySeconds`.
pub(crate) fn report<S: ReplicaSetLike>(
    view: &ReplicaSetReconcileInput<S>,
    outcome: &Result<()>,
    now: Timestamp,
) -> Plan {
    let set = view.set.as_ref();
    let Some(spec) = set.replica_spec() else { return Plan::nothing() };
    let active = view.active_pods();

    let mut report = Plan::nothing();
    let updated = set.with_status(calculate_status(view, spec, &active, outcome, now));
    if updated != *set {
        report.actions.push(Action::UpdateStatus(updated.into()));
    }

    // A pod becomes available without any change to it, so no watch event would trigger that reconcile.
    if spec.min_ready_seconds > 0 {
        report = report.again_at(pods::next_available(&active, spec.min_ready_seconds, now), now);
    }
    report
}

fn calculate_status<S: ReplicaSetLike>(
    view: &ReplicaSetReconcileInput<S>,
    spec: ReplicaSpec<'_>,
    active: &[Arc<Pod>],
    outcome: &Result<()>,
    now: Timestamp,
) -> ReplicaSetStatus {
    let template_labels = spec.template.and_then(|template| template.metadata.as_ref()?.labels.as_ref());

    // Count in a single pass, because thousands of pods do not fit in the CPU cache.
    let mut fully_labeled = 0;
    let mut ready = 0;
    let mut available = 0;
    for pod in active {
        if template_labels.is_none_or(|labels| has_all_labels(pod, labels)) {
            fully_labeled += 1;
        }
        if pods::is_ready(pod) {
            ready += 1;
        }
        if pods::is_available(pod, spec.min_ready_seconds, now) {
            available += 1;
        }
    }
    let terminating = view.claim.owned.iter().filter(|pod| pods::is_terminating(pod)).count();

    let failure_reason = if active.len() < spec.replicas { "FailedCreate" } else { "FailedDelete" };
    let mut conditions = view.set.conditions();
    update_failure_condition(&mut conditions, outcome, failure_reason, now);

    ReplicaSetStatus {
        replicas: saturating_i32(active.len()),
        fully_labeled_replicas: omit_zero(fully_labeled),
        ready_replicas: omit_zero(ready),
        available_replicas: omit_zero(available),
        observed_generation: view.set.meta().generation,
        terminating_replicas: Some(saturating_i32(terminating)),
        conditions: omit_empty(conditions),
    }
}

fn has_all_labels(pod: &Pod, required: &Labels) -> bool {
    let labels = pod.metadata.labels.as_ref();
    required.iter().all(|(name, value)| labels.and_then(|labels| labels.get(name)) == Some(value))
}

/// Sets the `ReplicaFailure` condition if the plan has failed, and removes it otherwise.
fn update_failure_condition(
    conditions: &mut Vec<ReplicaSetCondition>,
    outcome: &Result<()>,
    reason: &str,
    now: Timestamp,
) {
    let existing = conditions.iter().find(|condition| condition.type_.is(REPLICA_FAILURE)).cloned();
    conditions.retain(|condition| !condition.type_.is(REPLICA_FAILURE));

    let error = match outcome {
        // A conflict is resolved by the retry, and a terminating namespace is expected to refuse pods.
        Ok(()) | Err(Error::Conflict(_) | Error::Terminating(_)) => return,
        Err(error) => error,
    };

    // An existing condition stays as it is, so that a repeated failure causes no status update.
    let failure = existing.unwrap_or_else(|| ReplicaSetCondition {
        type_: Field::of(REPLICA_FAILURE.to_owned()),
        status: Field::of("True".to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(error.to_string()),
        last_transition_time: Some(Time(now)),
    });
    conditions.push(failure);
}
