//! The events that the StatefulSet controller records about pods and PVCs.

use crate::runner::{Action, EventToRecord, SuccessFailureEvents, reference};
use k8s_openapi::api::apps::v1::StatefulSet;

/// An operation on a pod, with its event reasons for success and failure.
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

fn set_name(set: &StatefulSet) -> &str {
    set.metadata.name.as_deref().unwrap_or_default()
}

/// Builds the event to record if an operation on a pod fails.
pub(super) fn failure(set: &StatefulSet, verb: PodOperation, pod: &str) -> SuccessFailureEvents {
    let text = format!("{} Pod {pod} in StatefulSet {} failed error: ", verb.verb, set_name(set));
    SuccessFailureEvents { about: reference(set), done: None, failed: (verb.failure_reason, text.into()) }
}

/// Builds the event for a successful operation on a pod.
pub(super) fn success(set: &StatefulSet, verb: PodOperation, pod: &str) -> Action {
    let message = format!("{} Pod {pod} in StatefulSet {} successful", verb.verb, set_name(set));
    EventToRecord::normal(set, verb.success_reason, message).into()
}

/// Builds the warning event for a pod whose creation is blocked by its PVC.
pub(super) fn creation_blocked(set: &StatefulSet, pod: &str, cause: &str) -> Action {
    let SuccessFailureEvents { failed: (reason, text), .. } = failure(set, CREATE, pod);
    EventToRecord::warning(set, reason, format!("{text}{cause}")).into()
}

/// Builds the failure and success events for creating a pod's PVC.
pub(super) fn claim(set: &StatefulSet, claim: &str, pod: &str) -> (SuccessFailureEvents, Action) {
    let name = set_name(set);
    let failed = format!("Create Claim {claim} for Pod {pod} in StatefulSet {name} failed error: ");
    let done = format!("Create Claim {claim} Pod {pod} in StatefulSet {name} success");
    let announce = SuccessFailureEvents {
        about: reference(set),
        done: None,
        failed: (CREATE.failure_reason, failed.into()),
    };
    (announce, EventToRecord::normal(set, CREATE.success_reason, done).into())
}
