//! Resets the stale `DisruptionTarget` condition of pods that were never deleted.

use crate::objects::pods::{self, Pod};
use crate::runner::{Plan, patch_pod_status};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// How long a `DisruptionTarget` condition may stay true on an undeleted pod before it counts as stale.
const STALE_DISRUPTION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Returns when an active pod's `DisruptionTarget` condition became true. Conditions set by the kubelet are
/// ignored.
pub(super) fn disruption_target_since(pod: &Pod) -> Option<Timestamp> {
    let condition =
        pods::condition(pod, "DisruptionTarget").filter(|condition| condition.status == "True")?;
    let can_be_stale = pods::is_active(pod) && condition.reason.as_deref() != Some("TerminationByKubelet");
    can_be_stale.then(|| condition.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0))
}

pub(super) fn plan(pod: &Pod, now: Timestamp) -> Plan {
    let Some(due) =
        disruption_target_since(pod).and_then(|since| since.checked_add(STALE_DISRUPTION_TIMEOUT).ok())
    else {
        return Plan::nothing();
    };
    if due > now {
        return Plan::nothing().again_at(Some(due), now);
    }
    let condition = PodCondition {
        type_: "DisruptionTarget".into(),
        status: "False".into(),
        last_transition_time: Some(Time(now)),
        ..PodCondition::default()
    };
    Plan::of(vec![patch_pod_status(pod, Some(condition), None)])
}
