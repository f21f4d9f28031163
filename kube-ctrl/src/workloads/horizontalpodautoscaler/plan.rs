//! Plans the scaling and the status update of one HPA.

use super::history::Rescale;
use super::limits::ScalingLimits;
use super::proposal::{FailedProposals, FailureOrigin, HighestProposal, highest_proposal, metric_statuses};
use super::status::{ABLE_TO_SCALE, HpaStatusBuilder, SCALED_TO_ZERO, SCALING_ACTIVE, SCALING_LIMITED};
use super::{AutoscalerReconcileInput, ScaleTarget, is_paused, min_replicas};
use crate::error::Error;
use crate::runner::{Action, EventToRecord, Key, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscalerSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::cmp::Ordering;

/// Plans one reconcile of an HPA, and requeues it after the sync period.
pub(super) fn plan(view: &AutoscalerReconcileInput, now: Timestamp) -> Plan {
    let hpa = view.hpa.as_ref();
    let mut evaluator = Evaluator::new(view, now);
    let due = evaluator.evaluate();
    let Evaluator { mut builder, events: mut actions, .. } = evaluator;

    // The Event and the status can claim success, because a failed rescale skips the actions after it.
    if let Some(DueRescale { rescale, write, message }) = due {
        actions.push(write);
        actions.push(EventToRecord::normal(hpa, "SuccessfulRescale", message).into());

        let message = format!("the HPA controller was able to update the target scale to {}", rescale.to);
        builder.set_true(ABLE_TO_SCALE, "SucceededRescale", message);
        builder.status.desired_replicas = rescale.to;
        builder.status.last_scale_time = Some(Time(now));
    }

    if hpa.status.as_ref() != Some(&builder.status) {
        actions.push(builder.into_update(hpa));
    }
    Plan::of(actions).again_after(view.config.sync_period)
}

/// Returns the rescale that [`plan`] makes.
pub(super) fn rescale(view: &AutoscalerReconcileInput) -> Option<Rescale> {
    let due = Evaluator::new(view, view.history.observed_at).evaluate()?;
    Some(due.rescale)
}

/// Plans the Event and condition that report a failed rescale or status update.
pub(super) fn report_failure(view: &AutoscalerReconcileInput, error: &Error, now: Timestamp) -> Plan {
    let hpa = view.hpa.as_ref();
    let mut evaluator = Evaluator::new(view, now);

    // Without a rescale, the status update was the plan's only write.
    let Some(due) = evaluator.evaluate() else {
        return Plan::of(vec![EventToRecord::warning(hpa, "FailedUpdateStatus", error.to_string()).into()]);
    };

    // A target that failed to leave zero must not look paused.
    if due.rescale.from == 0 {
        evaluator.mark_scaled_to_zero();
    }
    let message = format!("the HPA controller was unable to update the target scale: {error}");
    evaluator.builder.set_false(ABLE_TO_SCALE, "FailedUpdateScale", message);

    let event = EventToRecord::warning(hpa, "FailedRescale", format!("{}; error: {error}", due.message));
    Plan::of(vec![event.into(), evaluator.builder.into_update(hpa)])
}

/// A rescale that an HPA has to make.
struct DueRescale {
    rescale: Rescale,
    /// The update of the target's `scale` subresource.
    write: Action,
    /// The message of the Event that reports the rescale.
    message: String,
}

/// The replica count that a target should have.
struct DesiredReplicas {
    replicas: i32,
    /// The explanation for the Event, if that count differs from the current one.
    reason: String,
}

/// Decides whether to scale an HPA's target, and collects the conditions and Events that explain the decision.
struct Evaluator<'a> {
    view: &'a AutoscalerReconcileInput,
    builder: HpaStatusBuilder,
    events: Vec<Action>,
}

impl<'a> Evaluator<'a> {
    fn new(view: &'a AutoscalerReconcileInput, now: Timestamp) -> Self {
        Self { view, builder: HpaStatusBuilder::new(&view.hpa, now), events: Vec::new() }
    }

    /// Returns the rescale that is due, if any.
    fn evaluate(&mut self) -> Option<DueRescale> {
        let view = self.view;
        let target = match &view.target {
            Ok(target) => target,
            Err(error) => {
                self.warn("FailedGetScale", error.to_string());
                let message =
                    format!("the HPA controller was unable to get the target's current scale: {error}");
                self.builder.set_false(ABLE_TO_SCALE, "FailedGetScale", message);
                return None;
            }
        };
        self.record_observations(target);

        let spec = view.hpa.spec.given()?;
        let DesiredReplicas { replicas, reason } = self.desired_replicas(spec, target)?;

        let was_marked = self.builder.is_true(SCALED_TO_ZERO);
        if replicas == 0 && !is_paused(&view.hpa, target) {
            self.mark_scaled_to_zero();
        } else if was_marked {
            let message = "the HPA controller did not scale the workload to zero";
            self.builder.set_false(SCALED_TO_ZERO, "NotScaledToZero", message);
        }

        // `ScaledToZero` is written one sync period before scaling to zero, because a target at zero without it would
        // be treated as paused forever.
        let may_scale = replicas > 0 || was_marked;
        if !may_scale || replicas == target.spec_replicas {
            self.builder.status.desired_replicas = replicas;
            return None;
        }

        let namespace = view.hpa.metadata.namespace.as_deref().unwrap_or_default();
        Some(DueRescale {
            rescale: Rescale { from: target.spec_replicas, to: replicas },
            write: scale_to(target, Key::new(namespace, &spec.scale_target_ref.name), replicas),
            message: format!("New size: {replicas}; reason: {reason}"),
        })
    }

    /// Records the target's replicas and the metrics' values, with a warning for each failed metric.
    fn record_observations(&mut self, target: &ScaleTarget) {
        let view = self.view;

        let message = "the HPA controller was able to get the target's current scale";
        self.builder.set_true(ABLE_TO_SCALE, "SucceededGetScale", message);
        self.builder.status.current_replicas = Some(target.spec_replicas);
        self.builder.status.current_metrics = metric_statuses(&view.proposals);

        for failure in view.proposals.iter().filter_map(|proposal| proposal.as_ref().err()) {
            self.warn(failure.event_reason, failure.cause.clone());
        }
    }

    /// Returns the desired replicas, or `None` if the metrics could not be computed.
    fn desired_replicas(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        target: &ScaleTarget,
    ) -> Option<DesiredReplicas> {
        let view = self.view;
        let current = target.spec_replicas;

        if is_paused(&view.hpa, target) {
            let message = "scaling is disabled since the replica count of the target is zero";
            self.builder.set_false(SCALING_ACTIVE, "ScalingDisabled", message);
            return Some(DesiredReplicas { replicas: 0, reason: String::new() });
        }

        // The bounds apply at once, regardless of metrics and scaling policies.
        if current > spec.max_replicas {
            let reason = "Current number of replicas above Spec.MaxReplicas".into();
            return Some(DesiredReplicas { replicas: spec.max_replicas, reason });
        }
        if current < min_replicas(spec) {
            let reason = "Current number of replicas below Spec.MinReplicas".into();
            return Some(DesiredReplicas { replicas: min_replicas(spec), reason });
        }

        match highest_proposal(&view.proposals, current) {
            Ok(proposal) => Some(self.apply_limits(spec, current, &proposal)),
            Err(failures) => {
                self.record_failed_metrics(&failures);
                None
            }
        }
    }

    /// Stabilizes and limits a proposal, and sets the conditions that explain the result.
    fn apply_limits(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        current: i32,
        proposal: &HighestProposal<'_>,
    ) -> DesiredReplicas {
        let view = self.view;
        let message =
            format!("the HPA was able to successfully calculate a replica count from {}", proposal.metric);
        self.builder.set_true(SCALING_ACTIVE, "ValidMetricFound", message);

        let history = &view.history;
        let limits = ScalingLimits { spec, config: &view.config, history, current, now: history.observed_at };
        let stabilized = limits.stabilize(proposal.replicas);
        self.builder.set_true(ABLE_TO_SCALE, stabilized.reason, stabilized.message);

        let limited = limits.limit(stabilized.replicas);
        if limited.replicas == stabilized.replicas {
            self.builder.set_false(SCALING_LIMITED, limited.reason, limited.message);
        } else {
            self.builder.set_true(SCALING_LIMITED, limited.reason, limited.message);
        }

        let reason = match proposal.replicas.cmp(&current) {
            Ordering::Greater => format!("{} above target", proposal.metric),
            Ordering::Less => "All metrics below target".into(),
            Ordering::Equal => String::new(),
        };
        DesiredReplicas { replicas: limited.replicas, reason }
    }

    fn record_failed_metrics(&mut self, failures: &FailedProposals<'_>) {
        let first = failures.first;
        self.builder.set_false(SCALING_ACTIVE, first.reason, first.message.clone());

        let message = match &first.origin {
            FailureOrigin::Metric { subject, .. } => format!(
                "invalid metrics ({} invalid out of {}), first error is: failed to get {subject} metric value: {}",
                failures.count,
                self.view.proposals.len(),
                first.cause
            ),
            FailureOrigin::Selector => first.cause.clone(),
        };
        self.warn("FailedComputeMetricsReplicas", message);
    }

    fn mark_scaled_to_zero(&mut self) {
        let message = "the HPA controller scaled the workload to zero";
        self.builder.set_true(SCALED_TO_ZERO, "ScaledToZero", message);
    }

    fn warn(&mut self, reason: &'static str, message: String) {
        self.events.push(EventToRecord::warning(self.view.hpa.as_ref(), reason, message).into());
    }
}

/// Returns the action that sets a target's replicas through its `scale` subresource.
fn scale_to(target: &ScaleTarget, key: Key, replicas: i32) -> Action {
    let target = Target::new(target.resource.clone(), key, &target.uid);
    Patch { target, subresource: Some("scale"), body: json!({"spec": {"replicas": replicas}}) }.amend()
}
