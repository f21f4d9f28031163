//! Reads and changes the conditions in a Deployment's status.

use crate::runner::{Patch, Target};
use crate::workloads::fields::omit_empty;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition, DeploymentStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use serde_json::json;

// The condition types.
pub(super) const PROGRESSING: &str = "Progressing";
pub(super) const AVAILABLE: &str = "Available";
pub(super) const REPLICA_FAILURE: &str = "ReplicaFailure";

// The reasons of the `Progressing` condition for which the progress deadline is not checked.
pub(super) const TIMED_OUT: &str = "ProgressDeadlineExceeded";
pub(super) const NEW_REPLICA_SET_AVAILABLE: &str = "NewReplicaSetAvailable";
pub(super) const PAUSED: &str = "DeploymentPaused";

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
    status.conditions.as_ref()?.iter().find(|condition| condition.type_.is(type_))
}

/// Sets a condition, unless the existing one has the same status and reason. `lastTransitionTime` is kept if
/// the status is unchanged.
pub(super) fn set(status: &mut DeploymentStatus, mut condition: DeploymentCondition) {
    let type_ = condition.type_.clone().value();
    if let Some(existing) = get(status, &type_)
        && existing.status == condition.status
    {
        if existing.reason == condition.reason {
            return;
        }
        condition.last_transition_time = existing.last_transition_time.clone();
    }

    remove(status, &type_);
    status.conditions.get_or_insert_default().push(condition);
}

/// Removes the Deployment condition of the given type.
pub(super) fn remove(status: &mut DeploymentStatus, type_: &str) {
    let mut conditions = status.conditions.take().unwrap_or_default();
    conditions.retain(|condition| !condition.type_.is(type_));
    status.conditions = omit_empty(conditions);
}

/// Returns a patch that sets a condition. It serves where a status update would conflict, because an earlier action in
/// the same reconcile may have changed the Deployment's resourceVersion.
pub(super) fn patch(deployment: &Deployment, condition: DeploymentCondition) -> Patch {
    let mut status = deployment.status.clone().unwrap_or_default();
    set(&mut status, condition);

    let body = json!({"status": {"conditions": status.conditions}});
    Patch { target: Target::of(deployment), subresource: Some("status"), body }
}
