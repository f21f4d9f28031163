//! Computes the status of a Deployment.

use super::conditions::{
    self, AVAILABLE, NEW_REPLICA_SET_AVAILABLE, PROGRESSING, REPLICA_FAILURE, TIMED_OUT,
};
use super::replica_sets::{PlannedReplicaSets, available_replicas, observed_generation};
use super::strategy::progress_deadline;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentCondition, DeploymentStatus, ReplicaSet, ReplicaSetCondition,
};
use kube_ctrl_informer::Field;
use std::time::Duration;

/// Computes a Deployment's replica counts and its `Available` condition.
pub(super) fn calculate_status(sets: &PlannedReplicaSets<'_>, now: Timestamp) -> DeploymentStatus {
    let old = sets.deployment.status.clone().unwrap_or_default();
    let sum = |count: &dyn Fn(&ReplicaSet) -> i32| sets.all().map(count).sum::<i32>();
    let actual = |set: &ReplicaSet| set.status.as_ref().map_or(0, |status| status.replicas);
    let non_zero = |count: i32| Some(count).filter(|count| *count > 0);

    let available = sum(&available_replicas);
    let mut status = DeploymentStatus {
        observed_generation: sets.deployment.metadata.generation,
        replicas: non_zero(sum(&actual)),
        updated_replicas: non_zero(sets.newest().map_or(0, actual)),
        ready_replicas: non_zero(sum(&|set| {
            set.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0)
        })),
        available_replicas: non_zero(available),
        unavailable_replicas: non_zero(sets.total_replicas() - available),
        terminating_replicas: terminating_replicas(sets),
        collision_count: old.collision_count,
        conditions: old.conditions,
    };

    let (state, reason, message) = if available >= sets.bounds.min_available() {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    conditions::set(&mut status, conditions::new(AVAILABLE, state, reason, message.into(), now));
    status
}

/// Sums the terminating replicas of all ReplicaSets. Returns `None` if a reconciled one does not report the count.
fn terminating_replicas(sets: &PlannedReplicaSets<'_>) -> Option<i32> {
    let reconciled = sets.all().filter(|set| observed_generation(set).is_some());
    reconciled.map(|set| set.status.as_ref()?.terminating_replicas).sum()
}

/// Computes the status during a rollout, including the `Progressing` and `ReplicaFailure` conditions.
pub(super) fn rollout_status(sets: &PlannedReplicaSets<'_>, now: Timestamp) -> DeploymentStatus {
    let mut status = calculate_status(sets, now);
    match progress_deadline(sets.deployment) {
        None => conditions::remove(&mut status, PROGRESSING),
        Some(deadline) => update_progressing_condition(sets, &mut status, deadline, now),
    }
    match replica_failure(sets) {
        Some(failure) => conditions::set(&mut status, failure),
        None => conditions::remove(&mut status, REPLICA_FAILURE),
    }
    status
}

fn update_progressing_condition(
    sets: &PlannedReplicaSets<'_>,
    status: &mut DeploymentStatus,
    deadline: i32,
    now: Timestamp,
) {
    let current = conditions::get(status, PROGRESSING).cloned();
    let finished = current
        .as_ref()
        .is_some_and(|existing| existing.reason.as_deref() == Some(NEW_REPLICA_SET_AVAILABLE));
    if finished && status.replicas == status.updated_replicas {
        return;
    }

    let subject = match sets.newest() {
        Some(set) => format!("ReplicaSet {:?}", set.metadata.name.as_deref().unwrap_or_default()),
        None => format!("Deployment {:?}", sets.deployment.metadata.name.as_deref().unwrap_or_default()),
    };
    let progressing = |state, reason, rest: &str| {
        conditions::new(PROGRESSING, state, reason, format!("{subject} {rest}"), now)
    };

    if is_complete(sets.deployment, status) {
        conditions::set(
            status,
            progressing("True", NEW_REPLICA_SET_AVAILABLE, "has successfully progressed."),
        );
    } else if has_progressed(sets.deployment.status.as_ref(), status) {
        let mut condition = progressing("True", "ReplicaSetUpdated", "is progressing.");
        // `lastUpdateTime` records progress, so replace the condition even if its status and reason are unchanged.
        if let Some(existing) = current.filter(|existing| existing.status.is("True")) {
            condition.last_transition_time = existing.last_transition_time;
        }
        conditions::remove(status, PROGRESSING);
        conditions::set(status, condition);
    } else if has_timed_out(current.as_ref(), deadline, now) {
        conditions::set(status, progressing("False", TIMED_OUT, "has timed out progressing."));
    }
}

/// Whether a status shows a complete rollout: all replicas are updated and available, and the generation is
/// observed.
pub(super) fn is_complete(deployment: &Deployment, status: &DeploymentStatus) -> bool {
    let desired = deployment.spec.given().and_then(|spec| spec.replicas).unwrap_or(1);
    let counts = [status.replicas, status.updated_replicas, status.available_replicas];
    counts.iter().all(|count| count.unwrap_or(0) == desired)
        && status.observed_generation.unwrap_or(0) >= deployment.metadata.generation.unwrap_or(0)
}

fn has_progressed(old: Option<&DeploymentStatus>, new: &DeploymentStatus) -> bool {
    let none = DeploymentStatus::default();
    let old = old.unwrap_or(&none);
    let outdated = |s: &DeploymentStatus| s.replicas.unwrap_or(0) - s.updated_replicas.unwrap_or(0);
    let more = |a: Option<i32>, b: Option<i32>| a.unwrap_or(0) > b.unwrap_or(0);
    more(new.updated_replicas, old.updated_replicas)
        || outdated(new) < outdated(old)
        || more(new.ready_replicas, old.ready_replicas)
        || more(new.available_replicas, old.available_replicas)
}

fn has_timed_out(current: Option<&DeploymentCondition>, deadline: i32, now: Timestamp) -> bool {
    let Some(current) = current else { return false };
    match current.reason.as_deref() {
        Some(NEW_REPLICA_SET_AVAILABLE) => false,
        Some(TIMED_OUT) => true,
        _ => deadline_time(current, deadline).is_some_and(|at| at < now),
    }
}

fn deadline_time(current: &DeploymentCondition, deadline: i32) -> Option<Timestamp> {
    current.last_update_time.as_ref()?.0.checked_add(SignedDuration::from_secs(deadline.into())).ok()
}

/// Returns the requeue delay for checking a rollout's progress deadline.
pub(super) fn progress_check_delay(
    deployment: &Deployment,
    status: &DeploymentStatus,
    now: Timestamp,
) -> Option<Duration> {
    let deadline = progress_deadline(deployment)?;
    let current = conditions::get(status, PROGRESSING)?;
    let is_settled =
        matches!(current.reason.as_deref(), Some(TIMED_OUT | NEW_REPLICA_SET_AVAILABLE | "DeploymentPaused"));
    if is_settled || is_complete(deployment, status) {
        return None;
    }
    let remaining = deadline_time(current, deadline)?.duration_since(now);
    // Add a second, so that the deadline has certainly passed at the requeue.
    Some(Duration::try_from(remaining).unwrap_or_default() + Duration::from_secs(1))
}

/// Returns the `ReplicaFailure` condition of the new ReplicaSet, or else of any other ReplicaSet.
fn replica_failure(sets: &PlannedReplicaSets<'_>) -> Option<DeploymentCondition> {
    let failure_of = |set: &ReplicaSet| -> Option<ReplicaSetCondition> {
        let mut existing = set.status.as_ref()?.conditions.iter().flatten();
        existing.find(|condition| condition.type_.is(REPLICA_FAILURE)).cloned()
    };
    let found = sets.newest().and_then(failure_of).or_else(|| sets.all().find_map(failure_of))?;
    Some(DeploymentCondition {
        type_: found.type_,
        status: found.status,
        reason: found.reason,
        message: found.message,
        last_update_time: found.last_transition_time.clone(),
        last_transition_time: found.last_transition_time,
    })
}
