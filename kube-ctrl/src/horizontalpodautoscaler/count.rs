//! What is counted of looks at autoscalers.

use super::{View, plan};
use crate::metrics::Tally;
use crate::runner::{Action, Look};
use kube_ctrl_informer::Field;
use std::cmp::Ordering;
use std::time::Duration;

/// Which way a size goes.
fn action(from: i32, to: i32) -> &'static str {
    match to.cmp(&from) {
        Ordering::Greater => "scale_up",
        Ordering::Less => "scale_down",
        Ordering::Equal => "none",
    }
}

/// One more of something, and how long it took.
fn both<const N: usize>(
    [total, duration]: [&'static str; 2],
    labels: [(&'static str, &str); N],
    took: Duration,
) -> [Tally; 2] {
    [Tally::one(total, labels), Tally::of(duration, labels, took.as_secs_f64())]
}

pub(super) fn count(view: &View, look: &Look<'_>) -> Vec<Tally> {
    let names = [
        "horizontal_pod_autoscaler_controller_reconciliations",
        "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds",
    ];
    let labels = [("action", rescaled(view, look)), ("error", error(view, look))];
    let mut tallies = Vec::from(both(names, labels, look.took));
    tallies.extend(computations(view));
    tallies
}

/// What was done to the target.
fn rescaled(view: &View, look: &Look<'_>) -> &'static str {
    let Some(target) = view.target.as_ref().ok().filter(|_| look.outcome.is_ok()) else { return "none" };
    let size = plan::plan(view, look.now).actions.iter().find_map(|action| match action {
        Action::Amend(patch) => patch.body["spec"]["replicas"].as_i64(),
        _ => None,
    });
    let size = size.and_then(|size| i32::try_from(size).ok());
    action(target.wanted, size.unwrap_or(target.wanted))
}

/// Whose fault it is if something went wrong.
fn error(view: &View, look: &Look<'_>) -> &'static str {
    let version = view.scaler.spec.given().and_then(|spec| spec.scale_target_ref.api_version.as_deref());
    if version.is_some_and(|version| version.matches('/').count() > 1) {
        return "spec";
    }
    let is_well = view.target.is_ok() && view.proposals.iter().all(Result::is_ok) && look.outcome.is_ok();
    if is_well { "none" } else { "internal" }
}

fn computations(view: &View) -> Vec<Tally> {
    let names = [
        "horizontal_pod_autoscaler_controller_metric_computation",
        "horizontal_pod_autoscaler_controller_metric_computation_duration_seconds",
    ];
    let current = view.scaler.status.as_ref().and_then(|status| status.current_replicas).unwrap_or(0);
    let metrics = view.scaler.spec.given().into_iter().flat_map(|spec| spec.metrics.iter().flatten());
    let computed = metrics.zip(&view.proposals).zip(&view.took);
    let tallies = computed.flat_map(|((metric, proposal), took)| {
        let (action, error) = match proposal {
            Ok(proposal) => (action(current, proposal.replicas), "none"),
            Err(refusal) if refusal.reason == "InvalidMetricSourceType" => ("none", "spec"),
            Err(_) => ("none", "internal"),
        };
        both(names, [("action", action), ("error", error), ("metric_type", &metric.type_)], *took)
    });
    tallies.collect()
}
