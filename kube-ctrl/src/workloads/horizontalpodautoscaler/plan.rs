//! Plans the scaling and the status update of one HPA.

use super::limits::{Rescale, ScalingLimits};
use super::proposal::{highest_proposal, metric_statuses};
use super::{AutoscalerReconcileInput, ScaleTarget, is_paused, replica_bounds};
use crate::runner::{Action, EventToRecord, Key, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerSpec,
    HorizontalPodAutoscalerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::cmp::Ordering;

pub(super) const SCALED_TO_ZERO: &str = "ScaledToZero";

/// Builds an HPA's new status and conditions.
struct HpaStatusBuilder {
    status: HorizontalPodAutoscalerStatus,
    /// The types of the conditions that this reconcile has set.
    observed: Vec<String>,
    now: Timestamp,
}

impl HpaStatusBuilder {
    fn new(hpa: &HorizontalPodAutoscaler, now: Timestamp) -> Self {
        let status = hpa.status.clone().unwrap_or_default();
        let status = HorizontalPodAutoscalerStatus { observed_generation: hpa.metadata.generation, ..status };
        Self { status, observed: Vec::new(), now }
    }

    /// Writes the status. An HPA has a generation from Kubernetes 1.37 on, and its conditions then carry an
    /// `observedGeneration`, which the typed status may lack.
    fn into_update(self, hpa: &HorizontalPodAutoscaler) -> Action {
        let Some(generation) = hpa.metadata.generation else {
            return Action::UpdateStatus(
                HorizontalPodAutoscaler { status: Some(self.status), ..hpa.clone() }.into(),
            );
        };
        let mut status = json!(self.status);
        // A merge keeps the fields that it does not name.
        status["currentMetrics"] = json!(self.status.current_metrics);
        for condition in status["conditions"].as_array_mut().into_iter().flatten() {
            if self.observed.iter().any(|type_| condition["type"] == *type_) {
                condition["observedGeneration"] = generation.into();
            }
        }
        let body = json!({"metadata": {"resourceVersion": hpa.metadata.resource_version}, "status": status});
        Action::Amend(Box::new(Patch { target: Target::of(hpa), subresource: Some("status"), body }))
    }

    fn set_condition(&mut self, type_: &str, status: bool, reason: &str, message: impl Into<String>) {
        let status = if status { "True" } else { "False" };
        self.observed.push(type_.into());
        let all = self.status.conditions.get_or_insert_default();
        let at = all.iter().position(|existing| existing.type_ == type_);
        let existing = at.and_then(|at| all.get(at)).filter(|existing| existing.status == status);
        let since =
            existing.and_then(|existing| existing.last_transition_time.clone()).or(Some(Time(self.now)));
        #[allow(clippy::needless_update, reason = "1.37 has a field more")]
        let condition = HorizontalPodAutoscalerCondition {
            type_: type_.into(),
            status: status.into(),
            reason: Some(reason.into()),
            message: Some(message.into()),
            last_transition_time: since,
            ..existing.cloned().unwrap_or_default()
        };
        match at.and_then(|at| all.get_mut(at)) {
            Some(existing) => *existing = condition,
            None => all.push(condition),
        }
    }
}

/// The result of evaluating an HPA, before its target is scaled.
struct Evaluation {
    builder: HpaStatusBuilder,
    events: Vec<Action>,
    /// The rescale that is due, with its event message.
    rescale: Option<(Rescale, String)>,
}

/// Plans one reconcile of an HPA, and requeues it after the sync period.
pub(super) fn plan(view: &AutoscalerReconcileInput, now: Timestamp) -> Plan {
    let hpa = view.hpa.as_ref();
    let Evaluation { mut builder, events: mut actions, rescale } = evaluate(view, now);

    if let Some((Rescale { to, .. }, message)) = rescale {
        actions.extend(scale_to(view, to));
        actions.push(EventToRecord::normal(hpa, "SuccessfulRescale", message).into());

        let message = format!("the HPA controller was able to update the target scale to {to}");
        builder.set_condition("AbleToScale", true, "SucceededRescale", message);
        builder.status.desired_replicas = to;
        builder.status.last_scale_time = Some(Time(now));
    }
    if hpa.status.as_ref() != Some(&builder.status) {
        actions.push(builder.into_update(hpa));
    }
    Plan::of(actions).again_after(view.config.sync_period)
}

/// Returns the rescale that [`plan`] makes.
pub(super) fn rescale(view: &AutoscalerReconcileInput) -> Option<Rescale> {
    evaluate(view, view.history.observed_at).rescale.map(|(rescale, _)| rescale)
}

/// Plans the Event and condition that report a failed rescale or status update.
pub(super) fn report_failure(
    view: &AutoscalerReconcileInput,
    error: &crate::error::Error,
    now: Timestamp,
) -> Plan {
    let hpa = view.hpa.as_ref();
    let Evaluation { mut builder, rescale: Some((rescale, rescale_message)), .. } = evaluate(view, now)
    else {
        return Plan::of(vec![EventToRecord::warning(hpa, "FailedUpdateStatus", error.to_string()).into()]);
    };

    // A target that failed to leave zero must not look paused.
    if rescale.from == 0 {
        update_scaled_to_zero(&mut builder, 0, true);
    }
    let message = format!("the HPA controller was unable to update the target scale: {error}");
    builder.set_condition("AbleToScale", false, "FailedUpdateScale", message);
    let event = EventToRecord::warning(hpa, "FailedRescale", format!("{rescale_message}; error: {error}"));
    Plan::of(vec![event.into(), builder.into_update(hpa)])
}

fn evaluate(view: &AutoscalerReconcileInput, now: Timestamp) -> Evaluation {
    let hpa = view.hpa.as_ref();
    let mut builder = HpaStatusBuilder::new(hpa, now);
    let mut events = Vec::new();

    let rescale = match &view.target {
        Ok(target) => evaluate_target(view, target, &mut builder, &mut events),
        Err(why) => {
            events.push(EventToRecord::warning(hpa, "FailedGetScale", why.clone()).into());
            let message = format!("the HPA controller was unable to get the target's current scale: {why}");
            builder.set_condition("AbleToScale", false, "FailedGetScale", message);
            None
        }
    };
    Evaluation { builder, events, rescale }
}

fn evaluate_target(
    view: &AutoscalerReconcileInput,
    target: &ScaleTarget,
    builder: &mut HpaStatusBuilder,
    events: &mut Vec<Action>,
) -> Option<(Rescale, String)> {
    let from = target.spec_replicas;
    let message = "the HPA controller was able to get the target's current scale";
    builder.set_condition("AbleToScale", true, "SucceededGetScale", message);
    builder.status.current_metrics = metric_statuses(&view.proposals);
    builder.status.current_replicas = Some(from);
    for failure in view.proposals.iter().filter_map(|proposal| proposal.as_ref().err()) {
        events.push(
            EventToRecord::warning(view.hpa.as_ref(), failure.event_reason, failure.cause.clone()).into(),
        );
    }

    let (to, reason) = desired_replicas(view, view.hpa.spec.given()?, target, builder, events)?;
    if !update_scaled_to_zero(builder, to, !is_paused(&view.hpa, target)) || to == from {
        builder.status.desired_replicas = to;
        return None;
    }
    Some((Rescale { from, to }, format!("New size: {to}; reason: {reason}")))
}

fn scale_to(view: &AutoscalerReconcileInput, replicas: i32) -> Option<Action> {
    let target = view.target.as_ref().ok()?;
    let namespace = view.hpa.metadata.namespace.clone().unwrap_or_default();
    let key = Key::new(namespace, &view.hpa.spec.given()?.scale_target_ref.name);

    let target = Target::new(target.resource.clone(), key, &target.uid);
    Some(Patch { target, subresource: Some("scale"), body: json!({"spec": {"replicas": replicas}}) }.amend())
}

/// Updates the `ScaledToZero` condition, and returns whether the target may be scaled now. The condition is
/// written one sync period before scaling to zero, because a target at zero without it would be treated as
/// paused forever.
fn update_scaled_to_zero(builder: &mut HpaStatusBuilder, size: i32, is_active: bool) -> bool {
    let existing =
        builder.status.conditions.iter().flatten().find(|existing| existing.type_ == SCALED_TO_ZERO);
    let was_scaled_to_zero = existing.is_some_and(|existing| existing.status == "True");
    if size == 0 && is_active {
        builder.set_condition(
            SCALED_TO_ZERO,
            true,
            SCALED_TO_ZERO,
            "the HPA controller scaled the workload to zero",
        );
    } else if was_scaled_to_zero {
        builder.set_condition(
            SCALED_TO_ZERO,
            false,
            "NotScaledToZero",
            "the HPA controller did not scale the workload to zero",
        );
    }
    size > 0 || was_scaled_to_zero
}

/// Returns the desired replicas and the reason for rescaling, or `None` if the metrics could not be computed.
fn desired_replicas(
    view: &AutoscalerReconcileInput,
    spec: &HorizontalPodAutoscalerSpec,
    target: &ScaleTarget,
    builder: &mut HpaStatusBuilder,
    actions: &mut Vec<Action>,
) -> Option<(i32, String)> {
    let (min_replicas, max_replicas) = replica_bounds(spec);
    let current = target.spec_replicas;
    if is_paused(&view.hpa, target) {
        let message = "scaling is disabled since the replica count of the target is zero";
        builder.set_condition("ScalingActive", false, "ScalingDisabled", message);
        return Some((0, String::new()));
    }
    if current > max_replicas {
        return Some((max_replicas, "Current number of replicas above Spec.MaxReplicas".into()));
    }
    if current < min_replicas {
        return Some((min_replicas, "Current number of replicas below Spec.MinReplicas".into()));
    }
    let (proposed, metric) = match highest_proposal(&view.proposals, current) {
        Ok(highest) => highest,
        Err((failure, count)) => {
            builder.set_condition("ScalingActive", false, failure.reason, failure.message.clone());
            let all = view.proposals.len();
            let summary =
                |prefix| format!("invalid metrics ({count} invalid out of {all}), first error is: {prefix}");
            let message = failure.summary_prefix.as_ref().map(summary).unwrap_or_default() + &failure.cause;
            actions.push(
                EventToRecord::warning(view.hpa.as_ref(), "FailedComputeMetricsReplicas", message).into(),
            );
            return None;
        }
    };
    let message = format!("the HPA was able to successfully calculate a replica count from {metric}");
    builder.set_condition("ScalingActive", true, "ValidMetricFound", message);
    let limits = ScalingLimits {
        spec,
        config: &view.config,
        history: &view.history,
        current,
        now: view.history.observed_at,
    };
    let (stable, why, message) = limits.stabilize(proposed);
    builder.set_condition("AbleToScale", true, why, message);
    let (size, why, message) = limits.limit(stable);
    builder.set_condition("ScalingLimited", size != stable, why, message);
    let reason = match proposed.cmp(&current) {
        Ordering::Greater => format!("{metric} above target"),
        Ordering::Less => "All metrics below target".into(),
        Ordering::Equal => String::new(),
    };
    Some((size, reason))
}
