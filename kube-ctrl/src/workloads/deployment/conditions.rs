//! Helpers for the conditions in a Deployment's status.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;

pub(super) const PROGRESSING: &str = "Progressing";
pub(super) const AVAILABLE: &str = "Available";
pub(super) const REPLICA_FAILURE: &str = "ReplicaFailure";

pub(super) const TIMED_OUT: &str = "ProgressDeadlineExceeded";
pub(super) const NEW_REPLICA_SET_AVAILABLE: &str = "NewReplicaSetAvailable";

/// Creates a condition whose update and transition times are `now`.
pub(super) fn new(
    type_: &str,
    status: &str,
    reason: &str,
    message: String,
    now: Timestamp,
) -> DeploymentCondition {
    DeploymentCondition {
        type_: Field::of(type_.to_owned()),
        status: Field::of(status.to_owned()),
        reason: Some(reason.into()),
        message: Some(message),
        last_update_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    }
}

/// Returns the Deployment condition of the given type.
pub(super) fn get<'a>(status: &'a DeploymentStatus, type_: &str) -> Option<&'a DeploymentCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_.is(type_))
}

/// Sets a condition, unless the existing one has the same status and reason. `lastTransitionTime` is kept if
/// the status is unchanged.
pub(super) fn set(status: &mut DeploymentStatus, mut condition: DeploymentCondition) {
    let type_ = condition.type_.clone().value();
    if let Some(existing) = get(status, &type_) {
        if existing.status == condition.status && existing.reason == condition.reason {
            return;
        }
        if existing.status == condition.status {
            condition.last_transition_time = existing.last_transition_time.clone();
        }
    }
    remove(status, &type_);
    status.conditions.get_or_insert_default().push(condition);
}

/// Removes the Deployment condition of the given type.
pub(super) fn remove(status: &mut DeploymentStatus, type_: &str) {
    let remaining: Vec<_> =
        status.conditions.take().into_iter().flatten().filter(|existing| !existing.type_.is(type_)).collect();
    status.conditions = Some(remaining).filter(|remaining| !remaining.is_empty());
}
