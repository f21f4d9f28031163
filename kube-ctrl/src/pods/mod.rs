//! Facts about pods that several controllers agree on.

mod held;

pub(crate) use held::{Container, Pod};

use crate::runner::{Action, Patch, Target};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::sync::Arc;

/// The phase, empty if unknown.
pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Whether the pod has run to its end.
pub(crate) fn is_terminal(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether deletion has begun.
pub(crate) fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Whether the pod runs or will run: neither ended nor being deleted.
pub(crate) fn is_active(pod: &Pod) -> bool {
    !is_terminal(pod) && !is_terminating(pod)
}

/// The condition of a type.
pub(crate) fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

/// Whether the pod is ready.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|condition| condition.status == "True")
}

/// Since when the pod is ready.
pub(crate) fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|condition| condition.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// When the pod, ready now, counts as available; none if it is not ready.
pub(crate) fn available_at(pod: &Pod, min_ready_seconds: i32) -> Option<Timestamp> {
    if min_ready_seconds <= 0 {
        return is_ready(pod).then_some(Timestamp::MIN);
    }
    ready_since(pod)?.checked_add(SignedDuration::from_secs(min_ready_seconds.into())).ok()
}

/// Whether the pod has been ready for `min_ready_seconds`.
pub(crate) fn is_available(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> bool {
    available_at(pod, min_ready_seconds).is_some_and(|at| at <= now)
}

/// When the next of several pods becomes available by time alone.
pub(crate) fn next_available(pods: &[Arc<Pod>], min_ready_seconds: i32, now: Timestamp) -> Option<Timestamp> {
    pods.iter().filter_map(|pod| available_at(pod, min_ready_seconds)).filter(|at| *at > now).min()
}

/// The node the pod is bound to, empty if none.
pub(crate) fn node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// The name of the index by node.
pub(crate) const BY_NODE: &str = "node";

/// Index words: the node the pod is bound to.
pub(crate) fn node_words(pod: &Pod) -> Vec<String> {
    Some(node(pod).to_owned()).filter(|node| !node.is_empty()).into_iter().collect()
}

/// Writes a condition of a pod, and its phase if one is given, unless the pod has changed since. A status that stays keeps its time.
pub(crate) fn tell(pod: &Pod, told: Option<PodCondition>, phase: Option<&str>) -> Action {
    let mut status = json!({});
    if let Some(told) = &told {
        let same = condition(pod, &told.type_).filter(|known| known.status == told.status);
        status["conditions"] = json!([{"type": told.type_, "status": told.status, "reason": told.reason,
            "message": told.message, "lastTransitionTime": same.unwrap_or(told).last_transition_time}]);
    }
    if let Some(phase) = phase {
        status["phase"] = phase.into();
    }
    let meta = &pod.metadata;
    let body =
        json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": status});
    Action::StrategicPatch(Box::new(Patch { target: Target::of(pod), subresource: Some("status"), body }))
}

/// The condition that says that somebody other than its owner ends a pod.
pub(crate) fn disruption(reason: &str, message: &str, now: Timestamp) -> PodCondition {
    PodCondition {
        type_: "DisruptionTarget".into(),
        status: "True".into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_transition_time: Some(Time(now)),
        ..PodCondition::default()
    }
}
