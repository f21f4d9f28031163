//! Computes the status of a ReplicaSet.

use super::ReplicaSetReconcileInput;
use super::replicating::{ReplicaSetLike, ReplicaSpec};
use crate::error::{Error, Result};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Plan};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// Returns the active pods, which count as replicas.
pub(super) fn active_pods<S>(view: &ReplicaSetReconcileInput<S>) -> Vec<Arc<Pod>> {
    let mut members = view.claim.members();
    members.retain(|pod| pods::is_active(pod));
    members
}

/// Plans the status update, and a requeue for when the next pod passes `minReadySeconds`.
pub(crate) fn report<S: ReplicaSetLike>(
    view: &ReplicaSetReconcileInput<S>,
    outcome: &Result<()>,
    now: Timestamp,
) -> Plan {
    let set = view.set.as_ref();
    let Some(spec) = set.replica_spec() else { return Plan::nothing() };
    let active = active_pods(view);
    let updated = set.with_status(calculate_status(view, spec, &active, outcome, now));

    let mut report = Plan::nothing();
    if updated != *set {
        report.actions.push(Action::UpdateStatus(updated.into()));
    }

    let waiting: &[_] = if spec.min_ready_seconds > 0 { &active } else { &[] };
    report.again_at(pods::next_available(waiting, spec.min_ready_seconds, now), now)
}

fn calculate_status<S: ReplicaSetLike>(
    view: &ReplicaSetReconcileInput<S>,
    spec: ReplicaSpec<'_>,
    active: &[Arc<Pod>],
    outcome: &Result<()>,
    now: Timestamp,
) -> ReplicaSetStatus {
    let template = spec.template.and_then(|template| template.metadata.as_ref()?.labels.clone());
    let labelled = |pod: &Pod| {
        let labels = pod.metadata.labels.as_ref();
        template
            .iter()
            .flatten()
            .all(|(name, value)| labels.and_then(|labels| labels.get(name)) == Some(value))
    };
    let min_ready = spec.min_ready_seconds;
    let non_zero = |count: i32| Some(count).filter(|count| *count > 0);

    // Count the total, fully labelled, ready and available pods in a single pass, because thousands of pods
    // do not fit in the CPU cache.
    let [replicas, labelled, ready, available] = active.iter().fold([0; 4], |counts, pod| {
        let is = [true, labelled(pod), pods::is_ready(pod), pods::is_available(pod, min_ready, now)];
        std::array::from_fn(|at| counts[at] + i32::from(is[at]))
    });
    let terminating = view.claim.owned.iter().filter(|pod| pods::is_terminating(pod)).count();

    ReplicaSetStatus {
        replicas,
        fully_labeled_replicas: non_zero(labelled),
        ready_replicas: non_zero(ready),
        available_replicas: non_zero(available),
        observed_generation: view.set.meta().generation,
        terminating_replicas: Some(i32::try_from(terminating).unwrap_or(i32::MAX)),
        conditions: conditions(view, spec, active.len(), outcome, now),
    }
}

fn conditions<S: ReplicaSetLike>(
    view: &ReplicaSetReconcileInput<S>,
    spec: ReplicaSpec<'_>,
    active: usize,
    outcome: &Result<()>,
    now: Timestamp,
) -> Option<Vec<ReplicaSetCondition>> {
    let existing = view.set.conditions();
    let failing = existing.iter().find(|condition| condition.type_.is("ReplicaFailure")).cloned();
    let mut conditions: Vec<_> =
        existing.into_iter().filter(|condition| !condition.type_.is("ReplicaFailure")).collect();

    match outcome {
        Err(Error::Conflict(_) | Error::Terminating(_)) | Ok(()) => {}
        Err(error) => conditions.push(failing.unwrap_or_else(|| ReplicaSetCondition {
            type_: Field::of("ReplicaFailure".to_owned()),
            status: Field::of("True".to_owned()),
            reason: Some(if active < spec.replicas { "FailedCreate" } else { "FailedDelete" }.into()),
            message: Some(error.to_string()),
            last_transition_time: Some(Time(now)),
        })),
    }
    Some(conditions).filter(|conditions| !conditions.is_empty())
}
