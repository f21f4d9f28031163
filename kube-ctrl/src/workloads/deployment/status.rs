//! Computes the status of a Deployment.
//!
//! The `Progressing` condition doubles as the timer of the progress deadline: its `lastUpdateTime` is the time of the
//! last progress, so the deadline survives a restart of the controller.

use super::conditions::{
    self, AVAILABLE, NEW_REPLICA_SET_AVAILABLE, PAUSED, PROGRESSING, REPLICA_FAILURE, TIMED_OUT,
};
use super::replica_sets::{
    PlannedReplicaSets, available_replicas, observed_generation, ready_replicas, status_replicas,
};
use super::strategy::progress_deadline;
use crate::workloads::fields::omit_zero;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentCondition, DeploymentSpec, DeploymentStatus, ReplicaSet, ReplicaSetCondition,
};
use kube_ctrl_informer::Field;
use std::time::Duration;

/// Computes a Deployment's replica counts and its `Available` condition.
pub(super) fn calculate_status(sets: &PlannedReplicaSets<'_>, now: Timestamp) -> DeploymentStatus {
    let old = sets.deployment.status.clone().unwrap_or_default();
    let available: i32 = sets.all().map(available_replicas).sum();

    let mut status = DeploymentStatus {
        observed_generation: sets.deployment.metadata.generation,
        replicas: omit_zero(sets.all().map(status_replicas).sum()),
        updated_replicas: omit_zero(sets.newest().map_or(0, status_replicas)),
        ready_replicas: omit_zero(sets.all().map(ready_replicas).sum()),
        available_replicas: omit_zero(available),
        unavailable_replicas: omit_zero(sets.total_replicas() - available),
        terminating_replicas: terminating_replicas(sets),
        collision_count: old.collision_count,
        conditions: old.conditions,
    };

    let condition = if available >= sets.bounds.min_available() {
        let message = "Deployment has minimum availability.";
        conditions::new(AVAILABLE, "True", "MinimumReplicasAvailable", message.into(), now)
    } else {
        let message = "Deployment does not have minimum availability.";
        conditions::new(AVAILABLE, "False", "MinimumReplicasUnavailable", message.into(), now)
    };
    conditions::set(&mut status, condition);
    status
}

/// Computes the status during a rollout, including the `Progressing` and `ReplicaFailure` conditions.
pub(super) fn rollout_status(sets: &PlannedReplicaSets<'_>, now: Timestamp) -> DeploymentStatus {
    let mut status = calculate_status(sets, now);
    match progress_deadline(sets.deployment) {
        Some(deadline) => update_progressing_condition(sets, &mut status, deadline, now),
        None => conditions::remove(&mut status, PROGRESSING),
    }
    match replica_failure(sets) {
        Some(failure) => conditions::set(&mut status, failure),
        None => conditions::remove(&mut status, REPLICA_FAILURE),
    }
    status
}

/// Returns a status with the `DeploymentPaused` or `DeploymentResumed` reason, if the `Progressing` condition
/// needs that update.
pub(super) fn pause_status(
    deployment: &Deployment,
    spec: &DeploymentSpec,
    now: Timestamp,
) -> Option<DeploymentStatus> {
    let current = deployment.status.as_ref().and_then(|status| conditions::get(status, PROGRESSING));
    let reason = current.and_then(|condition| condition.reason.as_deref());

    // Without a deadline there is no `Progressing` condition, and a pause must not hide that a rollout has timed out.
    if progress_deadline(deployment).is_none() || reason == Some(TIMED_OUT) {
        return None;
    }

    let is_paused = spec.paused == Some(true);
    let was_paused = reason == Some(PAUSED);
    if is_paused == was_paused {
        return None;
    }

    let condition = if is_paused {
        conditions::new(PROGRESSING, "Unknown", PAUSED, "Deployment is paused".into(), now)
    } else {
        conditions::new(PROGRESSING, "Unknown", "DeploymentResumed", "Deployment is resumed".into(), now)
    };
    let mut status = deployment.status.clone().unwrap_or_default();
    conditions::set(&mut status, condition);
    Some(status)
}

/// Whether a status shows a complete rollout: all replicas are updated and available, and the generation is
/// observed.
pub(super) fn is_complete(deployment: &Deployment, status: &DeploymentStatus) -> bool {
    let desired = deployment.spec.given().and_then(|spec| spec.replicas).unwrap_or(1);

    status.replicas.unwrap_or(0) == desired
        && status.updated_replicas.unwrap_or(0) == desired
        && status.available_replicas.unwrap_or(0) == desired
        && status.observed_generation.unwrap_or(0) >= deployment.metadata.generation.unwrap_or(0)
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
        matches!(current.reason.as_deref(), Some(TIMED_OUT | NEW_REPLICA_SET_AVAILABLE | PAUSED));
    if is_settled || is_complete(deployment, status) {
        return None;
    }

    // Add a second, so that the deadline has certainly passed at the requeue.
    let remaining = deadline_time(current, deadline)?.duration_since(now);
    Some(Duration::try_from(remaining).unwrap_or_default() + Duration::from_secs(1))
}

/// Sums the terminating replicas of all ReplicaSets. Returns `None` if a reconciled one does not report the count.
fn terminating_replicas(sets: &PlannedReplicaSets<'_>) -> Option<i32> {
    let reconciled = sets.all().filter(|set| observed_generation(set).is_some());
    reconciled.map(|set| set.status.as_ref()?.terminating_replicas).sum()
}

fn update_progressing_condition(
    sets: &PlannedReplicaSets<'_>,
    status: &mut DeploymentStatus,
    deadline: i32,
    now: Timestamp,
) {
    // A finished rollout stays finished when its pods fail later, as long as none of them is old.
    let current = conditions::get(status, PROGRESSING).cloned();
    let reason = current.as_ref().and_then(|condition| condition.reason.as_deref());
    if reason == Some(NEW_REPLICA_SET_AVAILABLE) && status.replicas == status.updated_replicas {
        return;
    }

    let subject = match sets.newest() {
        Some(set) => format!("ReplicaSet {:?}", set.metadata.name.as_deref().unwrap_or_default()),
        None => format!("Deployment {:?}", sets.deployment.metadata.name.as_deref().unwrap_or_default()),
    };

    if is_complete(sets.deployment, status) {
        let message = format!("{subject} has successfully progressed.");
        let condition = conditions::new(PROGRESSING, "True", NEW_REPLICA_SET_AVAILABLE, message, now);
        conditions::set(status, condition);
    } else if has_progressed(sets.deployment.status.as_ref(), status) {
        let message = format!("{subject} is progressing.");
        let mut condition = conditions::new(PROGRESSING, "True", "ReplicaSetUpdated", message, now);
        if let Some(current) = current
            && current.status.is("True")
        {
            condition.last_transition_time = current.last_transition_time;
        }

        // `lastUpdateTime` records progress, so replace the condition even if its status and reason are unchanged.
        conditions::remove(status, PROGRESSING);
        conditions::set(status, condition);
    } else if has_timed_out(current.as_ref(), deadline, now) {
        let message = format!("{subject} has timed out progressing.");
        let condition = conditions::new(PROGRESSING, "False", TIMED_OUT, message, now);
        conditions::set(status, condition);
    }
}

/// Whether there are more updated, ready or available replicas than before, or fewer old ones.
fn has_progressed(old: Option<&DeploymentStatus>, new: &DeploymentStatus) -> bool {
    let empty = DeploymentStatus::default();
    let old = old.unwrap_or(&empty);

    new.updated_replicas.unwrap_or(0) > old.updated_replicas.unwrap_or(0)
        || outdated_replicas(new) < outdated_replicas(old)
        || new.ready_replicas.unwrap_or(0) > old.ready_replicas.unwrap_or(0)
        || new.available_replicas.unwrap_or(0) > old.available_replicas.unwrap_or(0)
}

fn outdated_replicas(status: &DeploymentStatus) -> i32 {
    status.replicas.unwrap_or(0) - status.updated_replicas.unwrap_or(0)
}

fn has_timed_out(progressing: Option<&DeploymentCondition>, deadline: i32, now: Timestamp) -> bool {
    let Some(progressing) = progressing else { return false };
    match progressing.reason.as_deref() {
        // The condition's time is that of the previous rollout, which may be long ago.
        Some(NEW_REPLICA_SET_AVAILABLE) => false,
        Some(TIMED_OUT) => true,
        _ => deadline_time(progressing, deadline).is_some_and(|time| time < now),
    }
}

/// Returns when the rollout times out unless it makes progress.
fn deadline_time(progressing: &DeploymentCondition, deadline: i32) -> Option<Timestamp> {
    let last_progress = progressing.last_update_time.as_ref()?.0;
    last_progress.checked_add(SignedDuration::from_secs(deadline.into())).ok()
}

/// Returns the `ReplicaFailure` condition of the new ReplicaSet, or else of any other ReplicaSet.
fn replica_failure(sets: &PlannedReplicaSets<'_>) -> Option<DeploymentCondition> {
    let of_newest = sets.newest().and_then(failure_condition);
    let failure = of_newest.or_else(|| sets.all().find_map(failure_condition))?.clone();

    Some(DeploymentCondition {
        type_: failure.type_,
        status: failure.status,
        reason: failure.reason,
        message: failure.message,
        last_update_time: failure.last_transition_time.clone(),
        last_transition_time: failure.last_transition_time,
    })
}

fn failure_condition(set: &ReplicaSet) -> Option<&ReplicaSetCondition> {
    let conditions = set.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_.is(REPLICA_FAILURE))
}
