//! The Events that the StatefulSet controller records about pods and PVCs.
//!
//! An object's name stands in the middle of these messages, whereas [`SuccessFailureEvents`] appends it. So only the
//! failure is attached to a write, and the success is an action of its own that follows the write.

use super::claims::ClaimTerminating;
use crate::runner::{Action, EventToRecord, SuccessFailureEvents, reference};
use k8s_openapi::api::apps::v1::StatefulSet;

/// An operation on a pod, with its Event reasons for success and failure.
#[derive(Clone, Copy, Debug)]
pub(super) struct PodOperation {
    verb: &'static str,
    success_reason: &'static str,
    failure_reason: &'static str,
}

pub(super) const CREATE: PodOperation =
    PodOperation { verb: "Create", success_reason: "SuccessfulCreate", failure_reason: "FailedCreate" };
pub(super) const UPDATE: PodOperation =
    PodOperation { verb: "Update", success_reason: "SuccessfulUpdate", failure_reason: "FailedUpdate" };
pub(super) const DELETE: PodOperation =
    PodOperation { verb: "Delete", success_reason: "SuccessfulDelete", failure_reason: "FailedDelete" };

/// Builds the Event to record if an operation on a pod fails.
pub(super) fn failure(set: &StatefulSet, operation: PodOperation, pod: &str) -> SuccessFailureEvents {
    let prefix = failure_prefix(set, operation, pod);
    SuccessFailureEvents {
        about: reference(set),
        done: None,
        failed: (operation.failure_reason, prefix.into()),
    }
}

/// Builds the Event for a successful operation on a pod.
pub(super) fn success(set: &StatefulSet, operation: PodOperation, pod: &str) -> Action {
    let message = format!("{} Pod {pod} in StatefulSet {} successful", operation.verb, set_name(set));
    EventToRecord::normal(set, operation.success_reason, message).into()
}

/// Builds the warning Event for a pod whose creation is blocked by its PVC.
pub(super) fn creation_blocked(set: &StatefulSet, pod: &str, error: &ClaimTerminating) -> Action {
    let prefix = failure_prefix(set, CREATE, pod);
    EventToRecord::warning(set, CREATE.failure_reason, format!("{prefix}{error}")).into()
}

/// Builds the Event to record if a pod's PVC cannot be created.
pub(super) fn claim_failure(set: &StatefulSet, claim: &str, pod: &str) -> SuccessFailureEvents {
    let prefix =
        format!("Create Claim {claim} for Pod {pod} in StatefulSet {} failed error: ", set_name(set));
    SuccessFailureEvents { about: reference(set), done: None, failed: (CREATE.failure_reason, prefix.into()) }
}

/// Builds the Event for the creation of a pod's PVC.
pub(super) fn claim_success(set: &StatefulSet, claim: &str, pod: &str) -> Action {
    let message = format!("Create Claim {claim} Pod {pod} in StatefulSet {} success", set_name(set));
    EventToRecord::normal(set, CREATE.success_reason, message).into()
}

fn failure_prefix(set: &StatefulSet, operation: PodOperation, pod: &str) -> String {
    format!("{} Pod {pod} in StatefulSet {} failed error: ", operation.verb, set_name(set))
}

fn set_name(set: &StatefulSet) -> &str {
    set.metadata.name.as_deref().unwrap_or_default()
}
