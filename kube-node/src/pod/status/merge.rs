//! Merges the status that a pod worker has computed with changes that others have made in the API server.

use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};

use super::reported;
use crate::pod::{
    conditions::is_resize_condition, mirror::is_static, phase::has_terminal_phase, restart_all,
};

/// The pod condition types that the kubelet owns, apart from those of a resize.
const KUBELET_CONDITIONS: [&str; 6] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    restart_all::RESTARTING_CONDITION,
];

/// Returns the status that a worker continues with when its pod in the API server has changed from `before` to
/// `now`. Without a `local` status, that is the API server's.
pub(crate) fn merge_update(local: Option<PodStatus>, before: &Pod, now: &Pod) -> PodStatus {
    let remote = now.status.clone().unwrap_or_default();
    let mut status = match local {
        Some(local) => merge_status(remote, local),
        None => remote,
    };

    adopt_terminal_phase(now, &mut status);
    adopt_not_ready(before, now, &mut status);
    status
}

/// Merges the status from the API server with the fields that this worker owns.
fn merge_status(remote: PodStatus, mut local: PodStatus) -> PodStatus {
    let conditions = local.conditions.get_or_insert_default();
    conditions.retain(|condition| {
        KUBELET_CONDITIONS.contains(&condition.type_.as_str()) || is_resize_condition(&condition.type_)
    });

    // A resize condition that the worker has removed must not come back from the API server.
    let mut others = remote.conditions.unwrap_or_default();
    others.retain(|other| {
        !is_resize_condition(&other.type_) && !conditions.iter().any(|own| own.type_ == other.type_)
    });
    conditions.extend(others);

    // `resourceClaimStatuses` and related fields belong to a controller, which may create ResourceClaims
    // after the pod was bound to this node.
    local.resource_claim_statuses = remote.resource_claim_statuses;
    local.extended_resource_claim_status = remote.extended_resource_claim_status;
    local
}

/// Adopts a terminal phase that another component set, for example when the node was considered lost, so that
/// the pod's containers are stopped. Static pods are exempt, because their status in the API server may date
/// from before a reboot.
fn adopt_terminal_phase(api_pod: &Pod, local: &mut PodStatus) {
    let Some(remote) = &api_pod.status else { return };

    if has_terminal_phase(remote) && !has_terminal_phase(local) && !is_static(api_pod) {
        local.phase.clone_from(&remote.phase);
        local.reason.clone_from(&remote.reason);
        local.message.clone_from(&remote.message);
    }
}

/// Adopts a `Ready` condition that the node lifecycle controller cleared for an unresponsive node, so that
/// becoming ready again gets a new `lastTransitionTime`.
fn adopt_not_ready(before: &Pod, now: &Pod, local: &mut PodStatus) {
    let Some(remote) = ready_condition(now) else { return };
    let was_ready = ready_condition(before).is_some_and(|ready| ready.status == "True");
    if !was_ready || remote.status == "True" {
        return;
    }

    if let Some(ready) = local.conditions.iter_mut().flatten().find(|condition| condition.type_ == "Ready") {
        ready.clone_from(remote);
    }
}

fn ready_condition(pod: &Pod) -> Option<&PodCondition> {
    reported::conditions(pod).iter().find(|condition| condition.type_ == "Ready")
}
