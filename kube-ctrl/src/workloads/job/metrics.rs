//! Prometheus metrics about Job reconciles.

use super::outcome::finished_condition;
use crate::metrics::MetricSample;
use crate::runner::{Action, ReconcileSummary};
use k8s_openapi::api::batch::v1::Job;

const SYNCS: &str = "job_controller_job_syncs";
const SYNC_DURATION: &str = "job_controller_job_sync_duration_seconds";
const PODS_CREATION: &str = "job_controller_job_pods_creation";
const PODS_FINISHED: &str = "job_controller_job_pods_finished";
const JOBS_FINISHED: &str = "job_controller_jobs_finished";

/// Returns the samples for one reconcile of a Job.
pub(super) fn sync_metrics(job: &Job, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
    let mode = job.spec.as_ref().and_then(|spec| spec.completion_mode.as_deref()).unwrap_or("NonIndexed");
    let result = if summary.outcome.is_ok() { "success" } else { "error" };
    let action = if summary.steps.created > 0 {
        "pods_created"
    } else if summary.steps.deleted > 0 {
        "pods_deleted"
    } else {
        "tracking"
    };

    let labels = [("completion_mode", mode), ("result", result), ("action", action)];
    let mut samples = vec![
        MetricSample::one(SYNCS, labels),
        MetricSample::of(SYNC_DURATION, labels, summary.took.as_secs_f64()),
    ];

    if summary.steps.created > 0 {
        let status = if summary.outcome.is_ok() { "succeeded" } else { "failed" };
        let labels = [("reason", creation_reason(job)), ("status", status)];
        samples.push(MetricSample::of(PODS_CREATION, labels, summary.steps.created as f64));
    }

    // Samples are recorded only if the status update succeeds, so each finished pod and Job is counted once.
    if let Some(updated) = updated_job(summary) {
        samples.extend(finished_metrics(job, updated, mode));
    }
    samples
}

/// Returns the Job with the status that the reconcile writes, if it writes one.
fn updated_job<'a>(summary: &ReconcileSummary<'a>) -> Option<&'a Job> {
    summary.report.actions.iter().find_map(|action| match action {
        Action::UpdateStatus(object) => object.get::<Job>(),
        _ => None,
    })
}

/// Returns the `reason` label of the pod creation metric.
fn creation_reason(job: &Job) -> &'static str {
    let failed = failed_pods(job);
    let terminating = job.status.as_ref().and_then(|status| status.terminating).unwrap_or(0);

    match job.spec.as_ref().and_then(|spec| spec.pod_replacement_policy.as_deref()) {
        Some("Failed") if failed > 0 => "recreate_failed",
        Some("TerminatingOrFailed") if failed + terminating > 0 => "recreate_terminating_or_failed",
        _ => "new",
    }
}

/// Returns the samples for the pods and the Job that finished between the old and the new status.
fn finished_metrics(old: &Job, new: &Job, mode: &str) -> Vec<MetricSample> {
    let mut samples = Vec::new();

    let succeeded = succeeded_pods(new) - succeeded_pods(old);
    if succeeded > 0 {
        let labels = [("completion_mode", mode), ("result", "succeeded")];
        samples.push(MetricSample::of(PODS_FINISHED, labels, succeeded.into()));
    }

    let failed = failed_pods(new) - failed_pods(old);
    if failed > 0 {
        let labels = [("completion_mode", mode), ("result", "failed")];
        samples.push(MetricSample::of(PODS_FINISHED, labels, failed.into()));
    }

    if let Some(condition) = finished_condition(new) {
        let result = if condition.type_ == "Complete" { "succeeded" } else { "failed" };
        let reason = condition.reason.as_deref().unwrap_or_default();
        let labels = [("completion_mode", mode), ("result", result), ("reason", reason)];
        samples.push(MetricSample::one(JOBS_FINISHED, labels));
    }
    samples
}

fn succeeded_pods(job: &Job) -> i32 {
    job.status.as_ref().and_then(|status| status.succeeded).unwrap_or(0)
}

fn failed_pods(job: &Job) -> i32 {
    job.status.as_ref().and_then(|status| status.failed).unwrap_or(0)
}
