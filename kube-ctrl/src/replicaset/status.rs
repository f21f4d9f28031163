//! What the status of a ReplicaSet says.

use super::View;
use super::replicating::{Replicating, Wanted};
use crate::pods::{self, Pod};
use crate::runner::{Action, Plan};
use crate::{Error, Result};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// The pods that count as replicas.
pub(super) fn active<S>(view: &View<S>) -> Vec<Arc<Pod>> {
    let mut members = view.claim.members();
    members.retain(|pod| pods::is_active(pod));
    members
}

/// The status update that is due, and when to look again for pods that become available with time.
pub(crate) fn report<S: Replicating>(view: &View<S>, outcome: &Result<()>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let Some(wanted) = set.wanted() else { return Plan::nothing() };
    let active = active(view);
    let updated = set.with_status(status(view, wanted, &active, outcome, now));
    let mut report = Plan::nothing();
    if updated != *set {
        report.actions.push(Action::UpdateStatus(updated.into()));
    }
    let waiting: &[_] = if wanted.min_ready_seconds > 0 { &active } else { &[] };
    report.again_at(pods::next_available(waiting, wanted.min_ready_seconds, now), now)
}

fn status<S: Replicating>(
    view: &View<S>,
    wanted: Wanted<'_>,
    active: &[Arc<Pod>],
    outcome: &Result<()>,
    now: Timestamp,
) -> ReplicaSetStatus {
    let template = wanted.template.and_then(|template| template.metadata.as_ref()?.labels.clone());
    let labelled = |pod: &Pod| {
        let labels = pod.metadata.labels.as_ref();
        template
            .iter()
            .flatten()
            .all(|(name, value)| labels.and_then(|labels| labels.get(name)) == Some(value))
    };
    let min_ready = wanted.min_ready_seconds;
    let some = |count: i32| Some(count).filter(|count| *count > 0);
    // One pass: thousands of pods are more than a processor's cache holds.
    let [replicas, labelled, ready, available] = active.iter().fold([0; 4], |counts, pod| {
        let is = [true, labelled(pod), pods::is_ready(pod), pods::is_available(pod, min_ready, now)];
        std::array::from_fn(|at| counts[at] + i32::from(is[at]))
    });
    let terminating = view.claim.owned.iter().filter(|pod| pods::is_terminating(pod)).count();
    ReplicaSetStatus {
        replicas,
        fully_labeled_replicas: some(labelled),
        ready_replicas: some(ready),
        available_replicas: some(available),
        observed_generation: view.set.meta().generation,
        terminating_replicas: Some(i32::try_from(terminating).unwrap_or(i32::MAX)),
        conditions: conditions(view, wanted, active.len(), outcome, now),
    }
}

fn conditions<S: Replicating>(
    view: &View<S>,
    wanted: Wanted<'_>,
    active: usize,
    outcome: &Result<()>,
    now: Timestamp,
) -> Option<Vec<ReplicaSetCondition>> {
    let known = view.set.conditions();
    let failing = known.iter().find(|condition| condition.type_.is("ReplicaFailure")).cloned();
    let mut conditions: Vec<_> =
        known.into_iter().filter(|condition| !condition.type_.is("ReplicaFailure")).collect();
    match outcome {
        Err(Error::Conflict(_)) | Ok(()) => {}
        Err(error) => conditions.push(failing.unwrap_or_else(|| ReplicaSetCondition {
            type_: Field::of("ReplicaFailure".to_owned()),
            status: Field::of("True".to_owned()),
            reason: Some(if active < wanted.replicas { "FailedCreate" } else { "FailedDelete" }.into()),
            message: Some(error.to_string()),
            last_transition_time: Some(Time(now)),
        })),
    }
    Some(conditions).filter(|conditions| !conditions.is_empty())
}
