//! Builds and writes the status of an HPA.

use crate::runner::{Action, Patch, Target};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

// The condition types.
pub(super) const ABLE_TO_SCALE: &str = "AbleToScale";
pub(super) const SCALING_ACTIVE: &str = "ScalingActive";
pub(super) const SCALING_LIMITED: &str = "ScalingLimited";
pub(super) const SCALED_TO_ZERO: &str = "ScaledToZero";

/// Builds an HPA's new status, starting from the stored one.
pub(super) struct HpaStatusBuilder {
    pub(super) status: HorizontalPodAutoscalerStatus,
    /// The types of the conditions that this reconcile has set.
    observed: Vec<&'static str>,
    now: Timestamp,
}

impl HpaStatusBuilder {
    pub(super) fn new(hpa: &HorizontalPodAutoscaler, now: Timestamp) -> Self {
        let mut status = hpa.status.clone().unwrap_or_default();
        status.observed_generation = hpa.metadata.generation;
        Self { status, observed: Vec::new(), now }
    }

    pub(super) fn is_true(&self, type_: &str) -> bool {
        find_condition(&self.status, type_).is_some_and(|condition| condition.status == "True")
    }

    pub(super) fn set_true(&mut self, type_: &'static str, reason: &str, message: impl Into<String>) {
        self.set_condition(type_, "True", reason, message.into());
    }

    pub(super) fn set_false(&mut self, type_: &'static str, reason: &str, message: impl Into<String>) {
        self.set_condition(type_, "False", reason, message.into());
    }

    /// Returns the action that writes the status.
    pub(super) fn into_update(self, hpa: &HorizontalPodAutoscaler) -> Action {
        let Some(generation) = hpa.metadata.generation else {
            let updated = HorizontalPodAutoscaler { status: Some(self.status), ..hpa.clone() };
            return Action::UpdateStatus(updated.into());
        };

        // An HPA has a generation from Kubernetes 1.37 on, and its conditions then carry an `observedGeneration`.
        // The types of older versions lack that field, so it is added to the JSON.
        let mut status = json!(self.status);
        if let Some(conditions) = status["conditions"].as_array_mut() {
            for condition in conditions {
                if self.observed.iter().any(|&type_| condition["type"] == type_) {
                    condition["observedGeneration"] = generation.into();
                }
            }
        }

        // A merge keeps the fields that it does not name, so absent metrics need an explicit null.
        status["currentMetrics"] = json!(self.status.current_metrics);

        let body = json!({"metadata": {"resourceVersion": hpa.metadata.resource_version}, "status": status});
        Patch { target: Target::of(hpa), subresource: Some("status"), body }.amend()
    }

    fn set_condition(&mut self, type_: &'static str, status: &str, reason: &str, message: String) {
        self.observed.push(type_);

        let conditions = self.status.conditions.get_or_insert_default();
        let condition = match conditions.iter().position(|condition| condition.type_ == type_) {
            Some(position) => &mut conditions[position],
            None => conditions.push_mut(HorizontalPodAutoscalerCondition::default()),
        };

        // Only a change of status starts a new condition, with a new `lastTransitionTime`.
        if condition.status != status {
            *condition = HorizontalPodAutoscalerCondition {
                type_: type_.into(),
                status: status.into(),
                ..HorizontalPodAutoscalerCondition::default()
            };
        }
        condition.last_transition_time.get_or_insert(Time(self.now));
        condition.reason = Some(reason.into());
        condition.message = Some(message);
    }
}

/// Returns the HPA condition of the given type.
pub(super) fn find_condition<'a>(
    status: &'a HorizontalPodAutoscalerStatus,
    type_: &str,
) -> Option<&'a HorizontalPodAutoscalerCondition> {
    status.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}
