//! Decides when a pod must be evicted from a tainted node.

use super::TaintEvictionReconcileInput;
use crate::pods::{self, Pod};
use crate::runner::{Action, Delete, EventToRecord, Plan, Severity, Target, reference};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use std::time::Duration;

/// The time for which a pod tolerates its node's `NoExecute` taints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TolerationTime {
    Forever,
    For(SignedDuration),
}

pub(super) fn plan(view: &TaintEvictionReconcileInput, now: Timestamp) -> Plan {
    let limit = match min_toleration_time(&view.pod, &view.taints) {
        TolerationTime::Forever => return Plan::nothing(),
        TolerationTime::For(limit) => limit,
    };
    let remaining = limit - now.duration_since(view.tainted_since);
    if remaining > SignedDuration::ZERO {
        return Plan::nothing().again_after(Duration::try_from(remaining).unwrap_or_default());
    }
    Plan::of(evict(&view.pod, now))
}

/// Returns the time at which the pod must be evicted, or `None` if it tolerates the taints forever.
pub(super) fn eviction_time(view: &TaintEvictionReconcileInput) -> Option<Timestamp> {
    match min_toleration_time(&view.pod, &view.taints) {
        TolerationTime::Forever => None,
        TolerationTime::For(limit) => view.tainted_since.checked_add(limit).ok(),
    }
}

/// Returns the shortest time for which the pod tolerates any of the taints.
pub(super) fn min_toleration_time(pod: &Pod, taints: &[Taint]) -> TolerationTime {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let mut shortest = TolerationTime::Forever;
    for taint in taints {
        let matching: Vec<&Toleration> =
            tolerations.iter().filter(|toleration| tolerates(toleration, taint)).collect();
        if matching.is_empty() {
            return TolerationTime::For(SignedDuration::ZERO);
        }
        let seconds = matching.iter().filter_map(|toleration| toleration.toleration_seconds).min();
        let limit = seconds.map(|seconds| SignedDuration::from_secs(seconds.max(0)));
        shortest = match (shortest, limit) {
            (shortest, None) => shortest,
            (TolerationTime::Forever, Some(limit)) => TolerationTime::For(limit),
            (TolerationTime::For(shortest), Some(limit)) => TolerationTime::For(shortest.min(limit)),
        };
    }
    shortest
}

/// Whether a toleration matches a taint.
pub(crate) fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let own = [&toleration.key, &toleration.value, &toleration.effect].map(Option::as_deref);
    let taint = [Some(&*taint.key), taint.value.as_deref(), Some(&taint.effect)];
    kube_api_values::taint::tolerates(toleration.operator.as_deref(), own, taint)
}

fn evict(pod: &Pod, now: Timestamp) -> Vec<Action> {
    let namespace = pod.metadata.namespace.as_deref();
    let name = pod.metadata.name.as_deref();
    let event = EventToRecord {
        about: reference(pod),
        severity: Severity::Normal,
        reason: "TaintManagerEviction",
        message: format!(
            "Marking for deletion Pod {}/{}",
            namespace.unwrap_or_default(),
            name.unwrap_or_default()
        ),
    };
    let message = "Taint manager: deleting due to NoExecute taint";
    let condition = pods::disruption_target_condition("DeletionByTaintManager", message, now);
    vec![event.into(), pods::patch_status(pod, Some(condition), None), Delete::of(Target::of(pod)).into()]
}
