//! Prometheus metrics about Job reconciles.

use super::outcome::finished_condition;
use crate::metrics::MetricSample;
use crate::runner::{Action, ReconcileSummary};
use k8s_openapi::api::batch::v1::{Job, JobStatus};

pub(super) fn sync_metrics(job: &Job, reconciliation: &ReconcileSummary<'_>) -> Vec<MetricSample> {
    let mode = job.spec.as_ref().and_then(|spec| spec.completion_mode.as_deref()).unwrap_or("NonIndexed");
    let result = if reconciliation.outcome.is_ok() { "success" } else { "error" };
    let action = match reconciliation.steps {
        steps if steps.created > 0 => "pods_created",
        steps if steps.deleted > 0 => "pods_deleted",
        _ => "tracking",
    };
    let labels = [("completion_mode", mode), ("result", result), ("action", action)];
    let duration = MetricSample::of(
        "job_controller_job_sync_duration_seconds",
        labels,
        reconciliation.took.as_secs_f64(),
    );
    let mut tallies = vec![MetricSample::one("job_controller_job_syncs", labels), duration];
    if reconciliation.steps.created > 0 {
        let status = if reconciliation.outcome.is_ok() { "succeeded" } else { "failed" };
        let labels = [("reason", creation_reason(job)), ("status", status)];
        tallies.push(MetricSample::of(
            "job_controller_job_pods_creation",
            labels,
            reconciliation.steps.created as f64,
        ));
    }
    let written = reconciliation.report.actions.iter().find_map(|action| match action {
        Action::UpdateStatus(object) => object.get::<Job>(),
        _ => None,
    });
    tallies.extend(written.into_iter().flat_map(|new| finished_metrics(job, new, mode)));
    tallies
}

/// Returns the `reason` label of the pod creation metric.
fn creation_reason(job: &Job) -> &'static str {
    let policy = job.spec.as_ref().and_then(|spec| spec.pod_replacement_policy.as_deref());
    let count = |field: fn(&JobStatus) -> Option<i32>| job.status.as_ref().and_then(field).unwrap_or(0);
    let failed = count(|status| status.failed);
    let terminating = count(|status| status.terminating);
    match policy {
        Some("Failed") if failed > 0 => "recreate_failed",
        Some("TerminatingOrFailed") if failed + terminating > 0 => "recreate_terminating_or_failed",
        _ => "new",
    }
}

/// Returns the metrics for pods and Jobs that finished between the old and the new status.
fn finished_metrics(old: &Job, new: &Job, mode: &str) -> Vec<MetricSample> {
    let increase = |field: fn(&JobStatus) -> Option<i32>| {
        let count = |job: &Job| job.status.as_ref().and_then(field).unwrap_or(0);
        f64::from(count(new) - count(old))
    };
    let pods =
        [("succeeded", increase(|status| status.succeeded)), ("failed", increase(|status| status.failed))];
    let pods = pods.into_iter().filter(|(_, count)| *count > 0.0).map(|(result, count)| {
        MetricSample::of(
            "job_controller_job_pods_finished",
            [("completion_mode", mode), ("result", result)],
            count,
        )
    });
    let condition = finished_condition(new).map(|condition| {
        let result = if condition.type_ == "Complete" { "succeeded" } else { "failed" };
        let reason = condition.reason.as_deref().unwrap_or_default();
        MetricSample::one(
            "job_controller_jobs_finished",
            [("completion_mode", mode), ("result", result), ("reason", reason)],
        )
    });
    pods.chain(condition).collect()
}
