//! Merges the status that a pod worker has computed with changes that others have made in the API server.

use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};

use crate::pod::{conditions::RESIZE_CONDITIONS, mirror::is_static, phase::has_terminal_phase, restart_all};

/// Returns the status that a worker continues with when its pod in the API server has changed from `before` to
/// `now`. Without a `local` status, that is the API server's.
pub(crate) fn merge_update(local: Option<PodStatus>, before: &Pod, now: &Pod) -> PodStatus {
    let mut status = merge_status(now.status.clone().unwrap_or_default(), local);
    adopt_terminal_phase(now, &mut status);
    adopt_not_ready(before, now, &mut status);
    status
}

/// Adopts a terminal phase that another component set, for example when the node was considered lost, so that
/// the pod's containers are stopped. Static pods are exempt, because their status in the API server may date
/// from before a reboot.
fn adopt_terminal_phase(api_pod: &Pod, local: &mut PodStatus) {
    let reported = api_pod
        .status
        .as_ref()
        .filter(|reported| has_terminal_phase(reported) && !has_terminal_phase(local) && !is_static(api_pod));
    if let Some(reported) = reported {
        local.phase.clone_from(&reported.phase);
        local.reason.clone_from(&reported.reason);
        local.message.clone_from(&reported.message);
    }
}

/// Adopts a `Ready` condition that the node lifecycle controller cleared for an unresponsive node, so that
/// becoming ready again gets a new `lastTransitionTime`.
fn adopt_not_ready(before: &Pod, now: &Pod, local: &mut PodStatus) {
    let ready =
        |pod: &Pod| pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == "Ready").cloned();
    let was_ready = ready(before).is_some_and(|ready| ready.status == "True");
    let local = local.conditions.iter_mut().flatten().find(|c| c.type_ == "Ready");
    if let Some((local, reported)) =
        local.zip(ready(now)).filter(|(_, reported)| was_ready && reported.status != "True")
    {
        *local = reported;
    }
}

/// Merges the status from the API server with the fields that this worker owns.
fn merge_status(remote: PodStatus, local: Option<PodStatus>) -> PodStatus {
    let Some(mut local) = local else { return remote };
    let local_conditions = local.conditions.take().unwrap_or_default();
    let others = remote.conditions.unwrap_or_default();
    let is_owned = |kind: &str| KUBELET_CONDITIONS.contains(&kind) || RESIZE_CONDITIONS.contains(&kind);
    let mut all: Vec<_> = local_conditions.into_iter().filter(|c| is_owned(&c.type_)).collect();
    let is_missing = |other: &PodCondition| {
        !RESIZE_CONDITIONS.contains(&other.type_.as_str()) && !all.iter().any(|c| c.type_ == other.type_)
    };
    let missing: Vec<_> = others.into_iter().filter(is_missing).collect();
    all.extend(missing);
    local.conditions = Some(all);
    // `resourceClaimStatuses` and related fields belong to a controller, which may create ResourceClaims
    // after the pod was bound to this node.
    local.resource_claim_statuses = remote.resource_claim_statuses;
    local.extended_resource_claim_status = remote.extended_resource_claim_status;
    local
}

/// The pod condition types that the kubelet owns.
const KUBELET_CONDITIONS: [&str; 6] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
    restart_all::RESTARTING_CONDITION,
];
