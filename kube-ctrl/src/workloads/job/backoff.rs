//! Exponential backoff for replacing the failed pods of a Job.

use super::pod_state::{finish_time, has_failed};
use super::tracking::is_tracked;
use crate::objects::pods::{self, Pod};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use std::collections::HashSet;
use std::sync::Arc;

/// The backoff after the first pod failure. It doubles with each further failure.
const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_secs(10);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_mins(10);
/// A bound that keeps the factor from overflowing. The backoff reaches [`MAX_BACKOFF`] earlier.
const MAX_DOUBLINGS: u32 = 10;

/// A Job's pod failures since its last success. They are kept in memory, because evicted and preempted pods
/// disappear. After a restart, only the pods that still exist count.
#[derive(Debug, Default)]
pub(super) struct JobBackoff {
    job_uid: Option<String>,
    failures: i32,
    last_failure: Option<Timestamp>,
    /// The UIDs of the recorded pods that still have the tracking finalizer.
    recorded: HashSet<String>,
}

impl JobBackoff {
    /// Records the pods that have finished since the last call, and returns when the backoff ends.
    pub(super) fn update(&mut self, job: &Job, pods: &[Arc<Pod>]) -> Option<Timestamp> {
        let spec = job.spec.as_ref()?;

        // A Job that is recreated under the same name starts afresh.
        let is_first_update = self.job_uid != job.metadata.uid;
        if is_first_update {
            *self = Self { job_uid: job.metadata.uid.clone(), ..Self::default() };
        }

        let mut newly_finished = Vec::new();
        let mut recorded = HashSet::new();
        for pod in pods {
            // The first update also recovers the pods that were counted before a restart. But a terminating pod
            // without the finalizer may be one that the controller deleted, which is no failure.
            let counts = is_tracked(pod) || (is_first_update && !pods::is_terminating(pod));
            let is_finished = pods::is_terminal(pod) || has_failed(spec, pod);
            if !counts || !is_finished {
                continue;
            }

            let Some(uid) = &pod.metadata.uid else { continue };
            if !self.recorded.contains(uid) {
                newly_finished.push(pod);
            }
            if is_tracked(pod) {
                recorded.insert(uid.clone());
            }
        }
        self.recorded = recorded;

        // A success resets only the failures up to its own time, so the order matters.
        newly_finished.sort_by_cached_key(|pod| (finish_time(pod), pods::phase(pod) == "Succeeded"));
        for pod in newly_finished {
            self.record(pod);
        }
        backoff_end(self.failures, self.last_failure)
    }

    fn record(&mut self, pod: &Pod) {
        if pods::phase(pod) == "Succeeded" {
            self.failures = 0;
        } else {
            self.failures = self.failures.saturating_add(1);
            self.last_failure = finish_time(pod);
        }
    }
}

/// Returns when the backoff ends after this many consecutive failures, or `None` if there were none.
pub(super) fn backoff_end(failures: i32, last_failure: Option<Timestamp>) -> Option<Timestamp> {
    if failures < 1 {
        return None;
    }

    let doublings = (failures.unsigned_abs() - 1).min(MAX_DOUBLINGS);
    let backoff = INITIAL_BACKOFF.saturating_mul(1 << doublings).min(MAX_BACKOFF);
    last_failure?.checked_add(backoff).ok()
}
