//! Marks of pods that were to be taken away, and still are there.

use crate::pods::{self, Pod};
use crate::runner::Plan;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// How long a pod may be marked before nobody believes it any more.
const PATIENCE: SignedDuration = SignedDuration::from_mins(2);

/// Since when a pod is marked that nobody has begun to delete.
pub(super) fn mark(pod: &Pod) -> Option<Timestamp> {
    let mark = pods::condition(pod, "DisruptionTarget").filter(|mark| mark.status == "True")?;
    let real = pods::is_active(pod) && mark.reason.as_deref() != Some("TerminationByKubelet");
    mark.last_transition_time.as_ref().filter(|_| real).map(|time| time.0)
}

pub(super) fn plan(pod: &Pod, now: Timestamp) -> Plan {
    let Some(due) = mark(pod).and_then(|since| since.checked_add(PATIENCE).ok()) else {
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
    Plan::of(vec![pods::tell(pod, Some(condition), None)])
}
