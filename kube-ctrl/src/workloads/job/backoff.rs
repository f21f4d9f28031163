//! Exponential backoff for replacing the failed pods of a Job.

use super::is_tracked;
use super::sync_context::{finish_time, has_failed};
use crate::objects::pods::{self, Pod};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use std::collections::HashSet;
use std::sync::Arc;

/// The backoff after the first pod failure. It doubles with each further failure.
const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_secs(10);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_secs(600);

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
        let is_first_update = self.job_uid != job.metadata.uid;
        if is_first_update {
            *self = Self { job_uid: job.metadata.uid.clone(), ..Self::default() };
        }

        // A terminating pod without the finalizer may be one that the controller deleted, which is no failure.
        let counts = |pod: &&Arc<Pod>| is_tracked(pod) || (is_first_update && !pods::is_terminating(pod));
        let finished =
            pods.iter().filter(counts).filter(|pod| pods::is_terminal(pod) || has_failed(spec, pod));
        let is_new =
            |pod: &&Arc<Pod>| pod.metadata.uid.as_ref().is_some_and(|uid| !self.recorded.contains(uid));

        let mut new = Vec::from_iter(finished.clone().filter(is_new));
        new.sort_by_cached_key(|pod| (finish_time(pod), pods::phase(pod) == "Succeeded"));
        new.into_iter().for_each(|pod| self.record(pod));

        self.recorded =
            finished.filter(|pod| is_tracked(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect();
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

/// Returns when the backoff ends after this many consecutive failures.
pub(super) fn backoff_end(failures: i32, last: Option<Timestamp>) -> Option<Timestamp> {
    let doublings = u32::try_from(failures).ok()?.checked_sub(1)?;
    let backoff = INITIAL_BACKOFF.saturating_mul(1 << doublings.min(10)).min(MAX_BACKOFF);
    last?.checked_add(backoff).ok()
}
