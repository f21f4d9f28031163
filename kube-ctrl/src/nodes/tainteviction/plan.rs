//! Decides when a pod must be evicted from a tainted node.

use super::TaintEvictionReconcileInput;
use crate::objects::nodes::tolerates;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, EventToRecord, Key, Plan, Target, patch_pod_status};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Taint;

/// The reason in the `DisruptionTarget` condition of an evicted pod.
const EVICTION_REASON: &str = "DeletionByTaintManager";

pub(super) fn plan(view: &TaintEvictionReconcileInput, now: Timestamp) -> Plan {
    let mut actions = Vec::new();
    if view.is_cancelled {
        actions.push(event(&view.pod, "Cancelling deletion of"));
    }
    if view.due.is_none_or(|due| due > now) {
        return Plan::of(actions).again_at(view.due, now);
    }

    actions.extend(evict(&view.pod, now));
    Plan::of(actions)
}

/// Whether this controller has deleted the pod.
pub(super) fn is_evicted(pod: &Pod) -> bool {
    let reason = pods::condition(pod, "DisruptionTarget").and_then(|condition| condition.reason.as_deref());
    pods::is_terminating(pod) && reason == Some(EVICTION_REASON)
}

/// Returns the shortest time for which the pod tolerates any of the taints, or `None` if it tolerates all forever.
pub(super) fn min_toleration_time(pod: &Pod, taints: &[Taint]) -> Option<SignedDuration> {
    let seconds = taints.iter().filter_map(|taint| toleration_seconds(pod, taint)).min()?;
    Some(SignedDuration::from_secs(seconds.max(0)))
}

/// Returns how long a pod tolerates a taint, or `None` for forever. The first toleration that matches decides.
fn toleration_seconds(pod: &Pod, taint: &Taint) -> Option<i64> {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    match tolerations.iter().find(|toleration| tolerates(toleration, taint)) {
        Some(toleration) => toleration.toleration_seconds,
        None => Some(0),
    }
}

fn evict(pod: &Pod, now: Timestamp) -> [Action; 3] {
    let message = "Taint manager: deleting due to NoExecute taint";
    let condition = pods::disruption_target_condition(EVICTION_REASON, message, now);
    [
        event(pod, "Marking for deletion"),
        patch_pod_status(pod, Some(condition), None),
        Delete::of(Target::of(pod)).into(),
    ]
}

fn event(pod: &Pod, prefix: &str) -> Action {
    EventToRecord::normal(pod, "TaintManagerEviction", format!("{prefix} Pod {}", Key::of(pod))).into()
}
