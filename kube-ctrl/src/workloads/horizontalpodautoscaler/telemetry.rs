//! Prometheus metrics about HPA reconciles.

use super::{AutoscalerReconcileInput, plan};
use crate::metrics::MetricSample;
use crate::runner::ReconcileSummary;
use kube_ctrl_informer::Field;
use std::cmp::Ordering;
use std::time::Duration;

/// Returns the `action` label for a change of replicas: `scale_up`, `scale_down` or `none`.
fn action_label(from: i32, to: i32) -> &'static str {
    match to.cmp(&from) {
        Ordering::Greater => "scale_up",
        Ordering::Less => "scale_down",
        Ordering::Equal => "none",
    }
}

/// Returns a counter increment and the matching duration observation.
fn count_and_duration<const N: usize>(
    [total, duration]: [&'static str; 2],
    labels: [(&'static str, &str); N],
    elapsed: Duration,
) -> [MetricSample; 2] {
    [MetricSample::one(total, labels), MetricSample::of(duration, labels, elapsed.as_secs_f64())]
}

pub(super) fn reconcile_metrics(
    view: &AutoscalerReconcileInput,
    reconciliation: &ReconcileSummary<'_>,
) -> Vec<MetricSample> {
    let names = [
        "horizontal_pod_autoscaler_controller_reconciliations",
        "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds",
    ];
    let labels = [
        ("action", performed_action_label(view, reconciliation)),
        ("error", error_label(view, reconciliation)),
    ];
    let mut tallies = Vec::from(count_and_duration(names, labels, reconciliation.took));
    tallies.extend(computation_metrics(view));
    tallies
}

/// Returns the `action` label for the scaling that a reconcile performed.
fn performed_action_label(
    view: &AutoscalerReconcileInput,
    reconciliation: &ReconcileSummary<'_>,
) -> &'static str {
    let rescale = plan::rescale(view).filter(|_| reconciliation.outcome.is_ok());
    rescale.map_or("none", |rescale| action_label(rescale.from, rescale.to))
}

/// Returns the `error` label of a reconcile: `none`, `spec` for an invalid HPA, or `internal`.
fn error_label(view: &AutoscalerReconcileInput, reconciliation: &ReconcileSummary<'_>) -> &'static str {
    let version = view.hpa.spec.given().and_then(|spec| spec.scale_target_ref.api_version.as_deref());
    if version.is_some_and(|version| version.matches('/').count() > 1) {
        return "spec";
    }
    let is_ok =
        view.target.is_ok() && view.proposals.iter().all(Result::is_ok) && reconciliation.outcome.is_ok();
    if is_ok { "none" } else { "internal" }
}

fn computation_metrics(view: &AutoscalerReconcileInput) -> Vec<MetricSample> {
    let names = [
        "horizontal_pod_autoscaler_controller_metric_computation",
        "horizontal_pod_autoscaler_controller_metric_computation_duration_seconds",
    ];
    let current = view.hpa.status.as_ref().and_then(|status| status.current_replicas).unwrap_or(0);
    let metrics = view.hpa.spec.given().into_iter().flat_map(|spec| spec.metrics.iter().flatten());
    let computed = metrics.zip(&view.proposals).zip(&view.computation_times);
    let tallies = computed.flat_map(|((metric, proposal), elapsed)| {
        let (action, error) = match proposal {
            Ok(proposal) => (action_label(current, proposal.replicas), "none"),
            Err(failure) if failure.is_invalid_source_type() => ("none", "spec"),
            Err(_) => ("none", "internal"),
        };
        count_and_duration(
            names,
            [("action", action), ("error", error), ("metric_type", &metric.type_)],
            *elapsed,
        )
    });
    tallies.collect()
}
