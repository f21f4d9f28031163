//! Decides whether a Job has succeeded or failed, and why.

use super::policy::{self, PodFailureAction};
use super::sync_context::JobSyncContext;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The success or failure of a Job, with the reason and message for its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobOutcome {
    pub(super) success: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl JobOutcome {
    /// Returns the Job's interim and terminal condition types: `SuccessCriteriaMet` and `Complete`, or
    /// `FailureTarget` and `Failed`.
    pub(super) fn condition_types(&self) -> [&'static str; 2] {
        if self.success { ["SuccessCriteriaMet", "Complete"] } else { ["FailureTarget", "Failed"] }
    }

    pub(super) fn condition(&self, type_: &str, now: Timestamp) -> JobCondition {
        condition(type_, "True", &self.reason, &self.message, now)
    }
}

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
    let existing = job.status.as_ref()?.conditions.as_ref()?;
    existing.iter().find(|existing| types.contains(&existing.type_.as_str()) && existing.status == "True")
}

/// Returns a Job's true `Complete` or `Failed` condition, if any.
pub(crate) fn finished_condition(job: &Job) -> Option<&JobCondition> {
    find_true_condition(job, &["Complete", "Failed"])
}

/// Whether a Job has completed or failed.
pub(crate) fn is_finished(job: &Job) -> bool {
    finished_condition(job).is_some()
}

fn failure(reason: &str, message: &str) -> JobOutcome {
    JobOutcome { success: false, reason: reason.into(), message: message.into() }
}

impl JobSyncContext<'_> {
    /// Returns the success or failure that ends the Job now, even if pods are still running.
    pub(super) fn early_outcome(&self) -> Option<JobOutcome> {
        self.interim_outcome().or_else(|| self.failure()).or_else(|| self.indexed_outcome())
    }

    /// Returns the outcome already recorded in a `SuccessCriteriaMet` or `FailureTarget` condition.
    pub(super) fn interim_outcome(&self) -> Option<JobOutcome> {
        let existing = find_true_condition(self.job, &["SuccessCriteriaMet", "FailureTarget"])?;
        Some(JobOutcome {
            success: existing.type_ == "SuccessCriteriaMet",
            reason: existing.reason.clone().unwrap_or_default(),
            message: existing.message.clone().unwrap_or_default(),
        })
    }

    fn failure(&self) -> Option<JobOutcome> {
        let failed = self.pods.iter().filter(|pod| self.has_failed(pod));
        let mut fatal = failed.filter_map(|pod| match policy::match_pod_failure_policy(self.spec, pod) {
            PodFailureAction::FailJob(why) => Some(why),
            _ => None,
        });
        if let Some(why) = fatal.next() {
            return Some(failure("PodFailurePolicy", &why));
        }
        let limit = self.spec.backoff_limit.unwrap_or(6);
        if self.failed > limit || self.restarts_reach_backoff_limit(limit) {
            return Some(failure("BackoffLimitExceeded", "Job has reached the specified backoff limit"));
        }
        let is_past_deadline = self.deadline().is_some_and(|at| at <= self.now);
        is_past_deadline.then(|| failure("DeadlineExceeded", "Job was active longer than specified deadline"))
    }

    /// Whether container restarts under `restartPolicy: OnFailure` have reached the backoff limit.
    fn restarts_reach_backoff_limit(&self, limit: i32) -> bool {
        let policy = self.spec.template.spec.as_ref().and_then(|pod| pod.restart_policy.as_deref());
        if policy != Some("OnFailure") {
            return false;
        }
        let running =
            self.pods.iter().filter(|pod| matches!(crate::objects::pods::phase(pod), "Running" | "Pending"));
        let statuses = running.filter_map(|pod| pod.status.as_ref());
        let containers = statuses.flat_map(|status| {
            status.init_container_statuses.iter().chain(&status.container_statuses).flatten()
        });
        let restarts: i32 = containers.map(|container| container.restart_count).sum();
        restarts > 0 && restarts >= limit
    }

    /// Returns when the Job's `activeDeadlineSeconds` expires.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        let seconds = self.spec.active_deadline_seconds.filter(|_| !self.is_suspended())?;
        let start = self.status.start_time.as_ref().map_or(self.now, |time| time.0);
        start.checked_add(SignedDuration::from_secs(seconds)).ok()
    }

    fn indexed_outcome(&self) -> Option<JobOutcome> {
        if !self.is_indexed() {
            return None;
        }
        let failed = self.failed_indexes.as_ref().map_or(0, |failed| failed.len());
        if failed > 0 && self.spec.max_failed_indexes.is_some_and(|max_failed| failed > max_failed) {
            let message = "Job has exceeded the specified maximal number of failed indexes";
            return Some(failure("MaxFailedIndexesExceeded", message));
        }
        if failed > 0 && failed + self.completed_indexes.len() >= self.completions() {
            return Some(failure("FailedIndexes", "Job has failed indexes"));
        }
        let message = policy::match_success_policy(self.spec, &self.completed_indexes)?;
        Some(JobOutcome { success: true, reason: "SuccessPolicy".into(), message })
    }

    /// Returns a success outcome if the Job has reached its completions and has no active pods.
    pub(super) fn completion_outcome(&self, active: usize) -> Option<JobOutcome> {
        let enough = match self.spec.completions {
            Some(completions) => self.succeeded >= completions,
            None => self.succeeded > 0,
        };
        (enough && active == 0).then(|| JobOutcome {
            success: true,
            reason: "CompletionsReached".into(),
            message: "Reached expected number of succeeded pods".into(),
        })
    }
}
