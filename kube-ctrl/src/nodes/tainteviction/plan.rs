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
    let mut actions = Vec::from_iter(view.is_cancelled.then(|| event(&view.pod, "Cancelling deletion of")));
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
/// For each taint, the first toleration that matches decides.
pub(super) fn min_toleration_time(pod: &Pod, taints: &[Taint]) -> Option<SignedDuration> {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let seconds = |taint| {
        let first = tolerations.iter().find(|toleration| tolerates(toleration, taint));
        first.map_or(Some(0), |toleration| toleration.toleration_seconds)
    };
    taints.iter().filter_map(seconds).min().map(|seconds| SignedDuration::from_secs(seconds.max(0)))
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
