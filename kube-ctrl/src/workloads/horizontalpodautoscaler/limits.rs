//! Applies an HPA's stabilization windows, scaling policies and replica bounds to the recommended replicas.

use super::history::ScalingHistory;
use super::min_replicas;
use crate::config::AutoscalingConfig;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};

/// Without `behavior`, one reconcile may multiply the replicas by this factor.
const SCALE_UP_LIMIT_FACTOR: i32 = 2;
/// Without `behavior`, one reconcile may always scale up to this many replicas.
const SCALE_UP_LIMIT_MINIMUM: i32 = 4;
/// The period of the default scaling policies.
const DEFAULT_PERIOD_SECONDS: i32 = 15;

/// An HPA's scaling behavior, with the history and current replicas that it applies to.
pub(super) struct ScalingLimits<'a> {
    pub(super) spec: &'a HorizontalPodAutoscalerSpec,
    pub(super) config: &'a AutoscalingConfig,
    pub(super) history: &'a ScalingHistory,
    pub(super) current: i32,
    pub(super) now: Timestamp,
}

/// A replica count, with the reason and message of the condition that explains it.
pub(super) struct ReplicasWithReason {
    pub(super) replicas: i32,
    pub(super) reason: &'static str,
    pub(super) message: &'static str,
}

impl ScalingLimits<'_> {
    /// Applies the scale-up and scale-down stabilization windows to the desired replicas.
    pub(super) fn stabilize(&self, desired: i32) -> ReplicasWithReason {
        let default_down_window =
            i32::try_from(self.config.downscale_stabilization.as_secs()).unwrap_or(i32::MAX);
        let up_window = self.scale_up_rules().stabilization_window_seconds.unwrap_or(0);
        let down_window = self.scale_down_rules().stabilization_window_seconds.unwrap_or(default_down_window);

        // The target grows only as far as every recent recommendation agrees, and likewise shrinks.
        let lowest = self.history.recommendations_within(up_window, self.now).fold(desired, i32::min);
        let highest = self.history.recommendations_within(down_window, self.now).fold(desired, i32::max);

        // Without `behavior`, a recent peak is still pursued after it has passed.
        let has_behavior = self.spec.behavior.is_some();
        let replicas = if has_behavior { self.current.max(lowest).min(highest) } else { highest };

        let (reason, message) = if replicas == desired {
            ("ReadyForNewScale", "recommended size matches current size")
        } else if has_behavior && desired >= self.current {
            (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            )
        } else {
            (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            )
        };
        ReplicasWithReason { replicas, reason, message }
    }

    /// Clamps the desired replicas by the scaling policies and by `minReplicas` and `maxReplicas`.
    pub(super) fn limit(&self, desired: i32) -> ReplicasWithReason {
        // A policy that is used up stops a change, but never reverses it.
        if desired > self.current {
            let allowed = self.upper_limit(self.scale_up_limit().max(self.current));
            if desired > allowed.replicas {
                return allowed;
            }
        } else if desired < self.current {
            let allowed = self.lower_limit(self.scale_down_limit().min(self.current));
            if desired < allowed.replicas {
                return allowed;
            }
        }

        ReplicasWithReason {
            replicas: desired,
            reason: "DesiredWithinRange",
            message: "the desired count is within the acceptable range",
        }
    }

    /// Returns the stricter of `maxReplicas` and the policies' limit.
    fn upper_limit(&self, policy_limit: i32) -> ReplicasWithReason {
        if policy_limit < self.spec.max_replicas {
            let message = "the desired replica count is increasing faster than the maximum scale rate";
            ReplicasWithReason { replicas: policy_limit, reason: "ScaleUpLimit", message }
        } else {
            let message = "the desired replica count is more than the maximum replica count";
            ReplicasWithReason { replicas: self.spec.max_replicas, reason: "TooManyReplicas", message }
        }
    }

    /// Returns the stricter of `minReplicas` and the policies' limit.
    fn lower_limit(&self, policy_limit: i32) -> ReplicasWithReason {
        let min_replicas = min_replicas(self.spec);
        if policy_limit > min_replicas {
            let message = "the desired replica count is decreasing faster than the maximum scale rate";
            ReplicasWithReason { replicas: policy_limit, reason: "ScaleDownLimit", message }
        } else {
            let message = "the desired replica count is less than the minimum replica count";
            ReplicasWithReason { replicas: min_replicas, reason: "TooFewReplicas", message }
        }
    }

    /// Returns the highest replica count that the scale-up policies allow.
    fn scale_up_limit(&self) -> i32 {
        if self.spec.behavior.is_none() {
            return self.current.saturating_mul(SCALE_UP_LIMIT_FACTOR).max(SCALE_UP_LIMIT_MINIMUM);
        }

        let rules = self.scale_up_rules();
        let limits = rules.policies.iter().flatten().map(|policy| grow(self.replicas_before(policy), policy));
        match rules.select_policy.as_deref() {
            Some("Disabled") => self.current,
            Some("Min") => limits.min().unwrap_or(self.current),
            _ => limits.max().unwrap_or(self.current),
        }
    }

    /// Returns the lowest replica count that the scale-down policies allow.
    fn scale_down_limit(&self) -> i32 {
        if self.spec.behavior.is_none() {
            return 0;
        }

        let rules = self.scale_down_rules();
        let limits =
            rules.policies.iter().flatten().map(|policy| shrink(self.replicas_before(policy), policy));
        // `selectPolicy` refers to the size of the change, and the smallest change leaves the most replicas.
        match rules.select_policy.as_deref() {
            Some("Disabled") => self.current,
            Some("Min") => limits.max().unwrap_or(self.current),
            _ => limits.min().unwrap_or(self.current),
        }
    }

    fn replicas_before(&self, policy: &HPAScalingPolicy) -> i32 {
        self.history.replicas_at_period_start(policy.period_seconds, self.current, self.now)
    }

    /// Returns `behavior.scaleUp`. By default, a period may add 4 pods or double them.
    fn scale_up_rules(&self) -> HPAScalingRules {
        let mut rules =
            self.spec.behavior.as_ref().and_then(|behavior| behavior.scale_up.clone()).unwrap_or_default();
        rules.policies.get_or_insert_with(|| vec![default_policy("Pods", 4), default_policy("Percent", 100)]);
        rules
    }

    /// Returns `behavior.scaleDown`. By default, a period may remove all pods.
    fn scale_down_rules(&self) -> HPAScalingRules {
        let mut rules =
            self.spec.behavior.as_ref().and_then(|behavior| behavior.scale_down.clone()).unwrap_or_default();
        rules.policies.get_or_insert_with(|| vec![default_policy("Percent", 100)]);
        rules
    }
}

fn default_policy(type_: &str, value: i32) -> HPAScalingPolicy {
    HPAScalingPolicy { type_: type_.into(), value, period_seconds: DEFAULT_PERIOD_SECONDS }
}

/// Applies a scale-up policy. A percentage is rounded up, so that a small target can grow at all.
fn grow(replicas: i32, policy: &HPAScalingPolicy) -> i32 {
    if policy.type_ == "Percent" {
        (f64::from(replicas) * (1.0 + f64::from(policy.value) / 100.0)).ceil() as i32
    } else {
        replicas.saturating_add(policy.value)
    }
}

/// Applies a scale-down policy. A percentage is rounded down, so that a small target can shrink at all.
fn shrink(replicas: i32, policy: &HPAScalingPolicy) -> i32 {
    if policy.type_ == "Percent" {
        (f64::from(replicas) * (1.0 - f64::from(policy.value) / 100.0)) as i32
    } else {
        replicas.saturating_sub(policy.value)
    }
}
