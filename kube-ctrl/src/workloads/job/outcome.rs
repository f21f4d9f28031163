//! Decides whether a Job has succeeded or failed, and why.
//!
//! An outcome is recorded in two steps. An interim condition is added as soon as it is decided, and a terminal
//! condition once all pods have stopped and are counted.

use super::indexes::CompletionIndexes;
use super::policy::{self, PodFailureAction};
use super::sync_context::JobSyncContext;
use crate::objects::pods::{self, Pod};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

// The interim and terminal condition types.
const SUCCESS_CRITERIA_MET: &str = "SuccessCriteriaMet";
const FAILURE_TARGET: &str = "FailureTarget";
const COMPLETE: &str = "Complete";
const FAILED: &str = "Failed";

// The reasons for which a Job fails.
const POD_FAILURE_POLICY: &str = "PodFailurePolicy";
const BACKOFF_LIMIT_EXCEEDED: &str = "BackoffLimitExceeded";
const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";
const MAX_FAILED_INDEXES_EXCEEDED: &str = "MaxFailedIndexesExceeded";
pub(super) const FAILED_INDEXES: &str = "FailedIndexes";

/// The default of `spec.backoffLimit`.
const DEFAULT_BACKOFF_LIMIT: i32 = 6;

/// The success or failure of a Job, with the reason and message for its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobOutcome {
    pub(super) success: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl JobOutcome {
    fn succeeded(reason: &str, message: impl Into<String>) -> Self {
        Self { success: true, reason: reason.into(), message: message.into() }
    }

    fn failed(reason: &str, message: impl Into<String>) -> Self {
        Self { success: false, reason: reason.into(), message: message.into() }
    }

    pub(super) fn interim_condition_type(&self) -> &'static str {
        if self.success { SUCCESS_CRITERIA_MET } else { FAILURE_TARGET }
    }

    pub(super) fn terminal_condition_type(&self) -> &'static str {
        if self.success { COMPLETE } else { FAILED }
    }

    /// Builds a true condition with this outcome's reason and message.
    pub(super) fn condition(&self, type_: &str, now: Timestamp) -> JobCondition {
        condition(type_, "True", &self.reason, &self.message, now)
    }

    /// Returns the reason for the Event of a failure. That has to be a constant, whereas the outcome's own reason may
    /// have been read back from a condition.
    pub(super) fn failure_event_reason(&self) -> &'static str {
        let known = [
            POD_FAILURE_POLICY,
            BACKOFF_LIMIT_EXCEEDED,
            DEADLINE_EXCEEDED,
            MAX_FAILED_INDEXES_EXCEEDED,
            FAILED_INDEXES,
        ];
        known.into_iter().find(|reason| *reason == self.reason).unwrap_or("Failed")
    }
}

impl JobSyncContext<'_> {
    /// Returns the success or failure that ends the Job now, even if pods are still running.
    pub(super) fn early_outcome(&self) -> Option<JobOutcome> {
        // A recorded outcome is final, so it comes first.
        self.interim_outcome().or_else(|| self.failure()).or_else(|| self.indexed_outcome())
    }

    /// Returns the outcome already recorded in a `SuccessCriteriaMet` or `FailureTarget` condition.
    pub(super) fn interim_outcome(&self) -> Option<JobOutcome> {
        let condition = find_true_condition(self.job, &[SUCCESS_CRITERIA_MET, FAILURE_TARGET])?;
        Some(JobOutcome {
            success: condition.type_ == SUCCESS_CRITERIA_MET,
            reason: condition.reason.clone().unwrap_or_default(),
            message: condition.message.clone().unwrap_or_default(),
        })
    }

    /// Returns a success outcome if the Job has reached its completions and has no active pods.
    pub(super) fn completion_outcome(&self, active: i32) -> Option<JobOutcome> {
        // Without `completions`, the success of any pod signals that the work is done.
        let required = self.spec.completions.unwrap_or(1);
        if self.succeeded < required || active > 0 {
            return None;
        }
        Some(JobOutcome::succeeded("CompletionsReached", "Reached expected number of succeeded pods"))
    }

    /// Returns when the Job's `activeDeadlineSeconds` expires. A suspended Job has no deadline.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        if self.is_suspended() {
            return None;
        }
        let seconds = self.spec.active_deadline_seconds?;

        // A Job without `startTime` gets it in this reconcile.
        let start = self.status.start_time.as_ref().map_or(self.now, |time| time.0);
        start.checked_add(SignedDuration::from_secs(seconds)).ok()
    }

    /// Checks the pod failure policy, the backoff limit and the deadline, in that order.
    fn failure(&self) -> Option<JobOutcome> {
        for pod in &self.pods {
            if self.has_failed(pod)
                && let PodFailureAction::FailJob(message) = policy::match_pod_failure_policy(self.spec, pod)
            {
                return Some(JobOutcome::failed(POD_FAILURE_POLICY, message));
            }
        }

        let limit = self.spec.backoff_limit.unwrap_or(DEFAULT_BACKOFF_LIMIT);
        if self.failed > limit || self.restarts_reach_backoff_limit(limit) {
            let message = "Job has reached the specified backoff limit";
            return Some(JobOutcome::failed(BACKOFF_LIMIT_EXCEEDED, message));
        }

        if self.deadline().is_some_and(|deadline| deadline <= self.now) {
            let message = "Job was active longer than specified deadline";
            return Some(JobOutcome::failed(DEADLINE_EXCEEDED, message));
        }
        None
    }

    /// Whether container restarts have reached the backoff limit. With `restartPolicy: OnFailure`, the kubelet
    /// restarts a failed container in place, so its pod does not fail.
    fn restarts_reach_backoff_limit(&self, limit: i32) -> bool {
        let restart_policy = self.spec.template.spec.as_ref().and_then(|pod| pod.restart_policy.as_deref());
        if restart_policy != Some("OnFailure") {
            return false;
        }

        let running = self.pods.iter().filter(|pod| matches!(pods::phase(pod), "Running" | "Pending"));
        let restarts: i32 = running.map(|pod| restart_count(pod)).sum();
        // With a limit of 0, the Job fails at the first restart, not before.
        restarts > 0 && restarts >= limit
    }

    /// Checks the failed indexes and the success policy of an Indexed Job.
    fn indexed_outcome(&self) -> Option<JobOutcome> {
        if !self.is_indexed() {
            return None;
        }

        let failed = self.failed_indexes.as_ref().map_or(0, CompletionIndexes::len);
        if failed > 0 {
            if self.spec.max_failed_indexes.is_some_and(|max_failed| failed > max_failed) {
                let message = "Job has exceeded the specified maximal number of failed indexes";
                return Some(JobOutcome::failed(MAX_FAILED_INDEXES_EXCEEDED, message));
            }
            // Below that maximum, the other indexes run to their end first.
            if failed + self.completed_indexes.len() >= self.completions() {
                return Some(JobOutcome::failed(FAILED_INDEXES, "Job has failed indexes"));
            }
        }

        let message = policy::match_success_policy(self.spec, &self.completed_indexes)?;
        Some(JobOutcome::succeeded("SuccessPolicy", message))
    }
}

/// Returns a Job's true `Complete` or `Failed` condition, if any.
pub(crate) fn finished_condition(job: &Job) -> Option<&JobCondition> {
    find_true_condition(job, &[COMPLETE, FAILED])
}

/// Whether a Job has completed or failed.
pub(crate) fn is_finished(job: &Job) -> bool {
    finished_condition(job).is_some()
}

/// Creates a condition whose probe and transition times are `now`.
pub(super) fn condition(
    type_: &str,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> JobCondition {
    JobCondition {
        type_: type_.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    }
}

fn find_true_condition<'a>(job: &'a Job, types: &[&str]) -> Option<&'a JobCondition> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    conditions
        .iter()
        .find(|condition| types.contains(&condition.type_.as_str()) && condition.status == "True")
}

/// Sums the restarts of a pod's init containers and containers.
fn restart_count(pod: &Pod) -> i32 {
    let Some(status) = &pod.status else { return 0 };
    let init_containers = status.init_container_statuses.as_deref().unwrap_or_default();
    let containers = status.container_statuses.as_deref().unwrap_or_default();
    init_containers.iter().chain(containers).map(|container| container.restart_count).sum()
}
