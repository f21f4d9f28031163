//! Resets the stale `DisruptionTarget` condition of pods that were never deleted.

use crate::objects::pods::{self, Pod};
use crate::runner::{Key, Plan, patch_pod_status};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// How long a `DisruptionTarget` condition may stay true on an undeleted pod before it counts as stale.
const STALE_DISRUPTION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Returns when an active pod's `DisruptionTarget` condition became true, if the condition can become stale.
pub(super) fn disruption_target_since(pod: &Pod) -> Option<Timestamp> {
    let condition = pods::condition(pod, "DisruptionTarget")?;
    if condition.status != "True" || !pods::is_active(pod) {
        return None;
    }

    // The kubelet stops a pod without deleting it, so its condition announces no deletion.
    if condition.reason.as_deref() == Some("TerminationByKubelet") {
        return None;
    }

    // A condition without a time is stale at once.
    Some(condition.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0))
}

/// Resets a pod's stale condition, or requeues the pod for when the condition becomes stale.
pub(super) fn plan(pod: &Pod, now: Timestamp) -> Plan {
    let Some(since) = disruption_target_since(pod) else { return Plan::nothing() };
    let Ok(stale_at) = since.checked_add(STALE_DISRUPTION_TIMEOUT) else { return Plan::nothing() };
    if stale_at > now {
        return Plan::nothing().again_at(Some(stale_at), now);
    }
    tracing::debug!(pod = %Key::of(pod), "pod was not deleted in time, resetting its DisruptionTarget condition");

    let condition = PodCondition {
        type_: "DisruptionTarget".into(),
        status: "False".into(),
        last_transition_time: Some(Time(now)),
        ..PodCondition::default()
    };
    Plan::of(vec![patch_pod_status(pod, Some(condition), None)])
}
