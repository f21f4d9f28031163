//! Reads a Job's pod: its index annotations, whether it has failed, and when it finished.

use crate::objects::metadata::annotation;
use crate::objects::pods::{self, Pod};
use crate::workloads::replicaset::sidecar_statuses;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::JobSpec;

/// The annotation and label that hold a pod's completion index.
pub(super) const COMPLETION_INDEX_KEY: &str = "batch.kubernetes.io/job-completion-index";
pub(super) const INDEX_FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";
pub(super) const INDEX_IGNORED_FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// How often a pod's completion index had failed before the pod was created. Each pod passes these counts on to its
/// replacement in annotations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IndexFailures {
    /// The failures that count towards `backoffLimitPerIndex`.
    pub(super) counted: i32,
    /// The failures that the pod failure policy has ignored.
    pub(super) ignored: i32,
}

impl IndexFailures {
    pub(super) fn of(pod: &Pod) -> Self {
        Self {
            counted: int_annotation(pod, INDEX_FAILURE_COUNT).unwrap_or(0),
            ignored: int_annotation(pod, INDEX_IGNORED_FAILURE_COUNT).unwrap_or(0),
        }
    }

    pub(super) fn total(self) -> i32 {
        self.counted.saturating_add(self.ignored)
    }
}

/// Parses a non-negative integer from a pod annotation. An invalid value counts as absent.
pub(super) fn int_annotation(pod: &Pod, name: &str) -> Option<i32> {
    annotation(&pod.metadata, name)?.parse().ok().filter(|number| *number >= 0)
}

/// Whether a Job treats a pod as failed.
pub(super) fn has_failed(spec: &JobSpec, pod: &Pod) -> bool {
    match pods::phase(pod) {
        "Failed" => true,
        "Succeeded" => false,
        _ => pods::is_terminating(pod) && !replaces_only_terminal_pods(spec),
    }
}

/// Whether a pod is replaced only once it is terminal, rather than as soon as it is terminating.
pub(super) fn replaces_only_terminal_pods(spec: &JobSpec) -> bool {
    // A pod failure policy needs the exit codes, which exist only once the pod has stopped.
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

/// Estimates a pod's finish time from its container states, `Ready` condition, deletion time or creation
/// time, in that order.
pub(super) fn finish_time(pod: &Pod) -> Option<Timestamp> {
    if let Some(time) = last_container_exit(pod) {
        return Some(time);
    }

    if let Some(ready) = pods::condition(pod, "Ready")
        && ready.status == "False"
        && let Some(time) = &ready.last_transition_time
    {
        return Some(time.0);
    }

    // `deletionTimestamp` is the end of the grace period, not the time of the deletion.
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds.unwrap_or(0));
        return Some(deadline.0.checked_sub(grace).unwrap_or(deadline.0));
    }

    pod.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// Returns when the last container or sidecar exited, or `None` unless all of them have.
fn last_container_exit(pod: &Pod) -> Option<Timestamp> {
    let containers = pod.status.as_ref()?.container_statuses.as_deref().unwrap_or_default();

    let mut last = None;
    for container in containers.iter().chain(sidecar_statuses(pod)) {
        let finished_at = container.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref()?;
        last = Some(finished_at.0).max(last);
    }
    last
}
