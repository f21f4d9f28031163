//! Prometheus metrics about HPA reconciles.

use super::{AutoscalerReconcileInput, plan};
use crate::metrics::MetricSample;
use crate::runner::ReconcileSummary;
use kube_ctrl_informer::Field;
use std::cmp::Ordering;

const RECONCILIATIONS: &str = "horizontal_pod_autoscaler_controller_reconciliations";
const RECONCILIATION_DURATION: &str = "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds";
const COMPUTATIONS: &str = "horizontal_pod_autoscaler_controller_metric_computation";
const COMPUTATION_DURATION: &str = "horizontal_pod_autoscaler_controller_metric_computation_duration_seconds";

/// Returns the samples for one reconcile of an HPA, and for each metric that it has computed.
pub(super) fn reconcile_metrics(
    view: &AutoscalerReconcileInput,
    summary: &ReconcileSummary<'_>,
) -> Vec<MetricSample> {
    let labels = [("action", performed_action_label(view, summary)), ("error", error_label(view, summary))];
    let mut samples = vec![
        MetricSample::one(RECONCILIATIONS, labels),
        MetricSample::of(RECONCILIATION_DURATION, labels, summary.took.as_secs_f64()),
    ];

    samples.extend(computation_metrics(view));
    samples
}

fn computation_metrics(view: &AutoscalerReconcileInput) -> Vec<MetricSample> {
    let metrics = view.hpa.spec.given().and_then(|spec| spec.metrics.as_deref()).unwrap_or_default();
    let current = view.hpa.status.as_ref().and_then(|status| status.current_replicas).unwrap_or(0);

    // A failure of the target's selector has no computation time, so it yields no sample.
    let mut samples = Vec::new();
    for ((metric, proposal), elapsed) in metrics.iter().zip(&view.proposals).zip(&view.computation_times) {
        let (action, error) = match proposal {
            Ok(proposal) => (action_label(current, proposal.replicas), "none"),
            Err(failure) if failure.is_invalid_source_type() => ("none", "spec"),
            Err(_) => ("none", "internal"),
        };

        let labels = [("action", action), ("error", error), ("metric_type", metric.type_.as_str())];
        samples.push(MetricSample::one(COMPUTATIONS, labels));
        samples.push(MetricSample::of(COMPUTATION_DURATION, labels, elapsed.as_secs_f64()));
    }
    samples
}

/// Returns the `action` label for the scaling that a reconcile performed.
fn performed_action_label(view: &AutoscalerReconcileInput, summary: &ReconcileSummary<'_>) -> &'static str {
    if summary.outcome.is_err() {
        return "none";
    }
    match plan::rescale(view) {
        Some(rescale) => action_label(rescale.from, rescale.to),
        None => "none",
    }
}

/// Returns the `action` label for a change of replicas: `scale_up`, `scale_down` or `none`.
fn action_label(from: i32, to: i32) -> &'static str {
    match to.cmp(&from) {
        Ordering::Greater => "scale_up",
        Ordering::Less => "scale_down",
        Ordering::Equal => "none",
    }
}

/// Returns the `error` label of a reconcile: `none`, `spec` for an invalid HPA, or `internal`.
fn error_label(view: &AutoscalerReconcileInput, summary: &ReconcileSummary<'_>) -> &'static str {
    // A valid `apiVersion` is `version` or `group/version`.
    let api_version = view.hpa.spec.given().and_then(|spec| spec.scale_target_ref.api_version.as_deref());
    if api_version.is_some_and(|api_version| api_version.matches('/').count() > 1) {
        return "spec";
    }

    let is_ok = view.target.is_ok() && view.proposals.iter().all(Result::is_ok) && summary.outcome.is_ok();
    if is_ok { "none" } else { "internal" }
}
