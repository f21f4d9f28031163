//! Applies an HPA's stabilization windows, scaling policies and replica bounds to the recommended replicas.

use crate::config::{AutoscalingConfig, MAX_SCALING_WINDOW};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};

/// An HPA's recent replica recommendations and scale events.
#[derive(Clone, Debug, Default)]
pub(super) struct ScalingHistory {
    recommendations: Vec<(Timestamp, i32)>,
    /// Scale events, each with its time and the change in replicas.
    scale_events: Vec<(Timestamp, i32)>,
    /// A scale event from a failed reconcile. The target's next replica count tells whether it happened.
    unconfirmed: Option<(Timestamp, Rescale)>,
    /// The time at which windows and periods end. It is fixed, so that planning again gives the same result.
    pub(super) observed_at: Timestamp,
    /// The total of the wall clock's jumps at the time when the recommendations were recorded.
    clock_offset: SignedDuration,
}

/// A change of the target's replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rescale {
    pub(super) from: i32,
    pub(super) to: i32,
}

impl ScalingHistory {
    /// Shifts the recorded times after a wall clock jump, so that windows and periods keep their length.
    pub(super) fn adjust_for_clock_jump(&mut self, step: SignedDuration) {
        let jump = step - std::mem::replace(&mut self.clock_offset, step);
        self.recommendations
            .iter_mut()
            .chain(&mut self.scale_events)
            .for_each(|(at, _)| *at = at.saturating_add(jump).unwrap_or(*at));
    }

    /// Removes history entries older than `MAX_SCALING_WINDOW`, and records the current replicas as a recommendation
    /// if there is none.
    pub(super) fn prune_and_seed(&mut self, now: Timestamp, replicas: i32) {
        self.observed_at = now;
        let recent = |at: &Timestamp| now.duration_since(*at) <= MAX_SCALING_WINDOW;
        self.recommendations.retain(|(at, _)| recent(at));
        self.scale_events.retain(|(at, _)| recent(at));
        if self.recommendations.is_empty() {
            self.recommendations.push((now, replicas));
        }
    }

    pub(super) fn record_recommendation(&mut self, now: Timestamp, replicas: i32) {
        self.recommendations.push((now, replicas));
    }

    pub(super) fn record_scale_event(&mut self, at: Timestamp, rescale: Rescale) {
        self.scale_events.push((at, rescale.to.saturating_sub(rescale.from)));
    }

    pub(super) fn record_unconfirmed_scale_event(&mut self, at: Timestamp, rescale: Rescale) {
        self.unconfirmed = Some((at, rescale));
    }

    pub(super) fn confirm_scale_event(&mut self, replicas: i32) {
        if let Some((at, rescale)) = self.unconfirmed.take().filter(|(_, rescale)| rescale.to == replicas) {
            self.record_scale_event(at, rescale);
        }
    }

    fn recommendations_within(&self, seconds: i32, now: Timestamp) -> impl Iterator<Item = i32> {
        let window = SignedDuration::from_secs(seconds.into());
        self.recommendations
            .iter()
            .filter(move |(at, _)| now.duration_since(*at) < window)
            .map(|(_, replicas)| *replicas)
    }

    /// Returns the replica count at the start of a scaling policy's period.
    fn replicas_at_period_start(&self, seconds: i32, current: i32, now: Timestamp) -> i32 {
        let period = SignedDuration::from_secs(seconds.into());
        let changes = self.scale_events.iter().filter(|(at, _)| now.duration_since(*at).abs() < period);
        changes.map(|(_, change)| *change).fold(current, i32::saturating_sub)
    }
}

/// A replica count, with the reason and message of the condition that explains it.
pub(super) type ReplicasWithReason = (i32, &'static str, &'static str);

/// An HPA's scaling behavior, with the history and current replicas that it applies to.
pub(super) struct ScalingLimits<'a> {
    pub(super) spec: &'a HorizontalPodAutoscalerSpec,
    pub(super) config: &'a AutoscalingConfig,
    pub(super) history: &'a ScalingHistory,
    pub(super) current: i32,
    pub(super) now: Timestamp,
}

fn policy(type_: &str, value: i32) -> HPAScalingPolicy {
    HPAScalingPolicy { type_: type_.into(), value, period_seconds: 15 }
}

impl ScalingLimits<'_> {
    fn scale_up_rules(&self) -> HPAScalingRules {
        let rules =
            self.spec.behavior.as_ref().and_then(|behavior| behavior.scale_up.clone()).unwrap_or_default();
        let policies = rules.policies.or_else(|| Some(vec![policy("Pods", 4), policy("Percent", 100)]));
        HPAScalingRules { policies, ..rules }
    }

    fn scale_down_rules(&self) -> HPAScalingRules {
        let rules =
            self.spec.behavior.as_ref().and_then(|behavior| behavior.scale_down.clone()).unwrap_or_default();
        HPAScalingRules { policies: rules.policies.or_else(|| Some(vec![policy("Percent", 100)])), ..rules }
    }

    /// Applies the scale-up and scale-down stabilization windows to the desired replicas.
    pub(super) fn stabilize(&self, desired: i32) -> ReplicasWithReason {
        let up = self.scale_up_rules().stabilization_window_seconds.unwrap_or(0);
        let default_window = i32::try_from(self.config.downscale_stabilization.as_secs()).unwrap_or(i32::MAX);
        let down = self.scale_down_rules().stabilization_window_seconds.unwrap_or(default_window);
        let lower_bound = self.history.recommendations_within(up, self.now).fold(desired, i32::min);
        let upper_bound = self.history.recommendations_within(down, self.now).fold(desired, i32::max);
        // Without `behavior`, a recent peak is still pursued after it has passed.
        let has_behavior = self.spec.behavior.is_some();
        let size = if has_behavior { self.current.max(lower_bound).min(upper_bound) } else { upper_bound };
        let (reason, message) = match size == desired {
            true => ("ReadyForNewScale", "recommended size matches current size"),
            false if has_behavior && desired >= self.current => (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            ),
            false => (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            ),
        };
        (size, reason, message)
    }

    /// Clamps the desired replicas by the scaling policies and by `minReplicas` and `maxReplicas`.
    pub(super) fn limit(&self, desired: i32) -> ReplicasWithReason {
        let (lower_bound, upper_bound) = super::replica_bounds(self.spec);
        let up = self.scale_up_limit().max(self.current);
        let down = self.scale_down_limit().min(self.current);
        if desired > self.current && desired > upper_bound.min(up) {
            return if upper_bound > up {
                (
                    up,
                    "ScaleUpLimit",
                    "the desired replica count is increasing faster than the maximum scale rate",
                )
            } else {
                (
                    upper_bound,
                    "TooManyReplicas",
                    "the desired replica count is more than the maximum replica count",
                )
            };
        }
        if desired < self.current && desired < lower_bound.max(down) {
            return if lower_bound < down {
                (
                    down,
                    "ScaleDownLimit",
                    "the desired replica count is decreasing faster than the maximum scale rate",
                )
            } else {
                (
                    lower_bound,
                    "TooFewReplicas",
                    "the desired replica count is less than the minimum replica count",
                )
            };
        }
        (desired, "DesiredWithinRange", "the desired count is within the acceptable range")
    }

    fn scale_up_limit(&self) -> i32 {
        if self.spec.behavior.is_none() {
            return self.current.saturating_mul(2).max(4);
        }
        let rules = self.scale_up_rules();
        let sizes = rules.policies.iter().flatten().map(|policy| {
            let before = self.history.replicas_at_period_start(policy.period_seconds, self.current, self.now);
            match policy.type_.as_str() {
                "Percent" => (f64::from(before) * (1.0 + f64::from(policy.value) / 100.0)).ceil() as i32,
                _ => before.saturating_add(policy.value),
            }
        });
        match rules.select_policy.as_deref() {
            Some("Disabled") => self.current,
            Some("Min") => sizes.min().unwrap_or(self.current),
            _ => sizes.max().unwrap_or(self.current),
        }
    }

    fn scale_down_limit(&self) -> i32 {
        if self.spec.behavior.is_none() {
            return 0;
        }
        let rules = self.scale_down_rules();
        let sizes = rules.policies.iter().flatten().map(|policy| {
            let before = self.history.replicas_at_period_start(policy.period_seconds, self.current, self.now);
            match policy.type_.as_str() {
                "Percent" => (f64::from(before) * (1.0 - f64::from(policy.value) / 100.0)) as i32,
                _ => before.saturating_sub(policy.value),
            }
        });
        match rules.select_policy.as_deref() {
            Some("Disabled") => self.current,
            Some("Min") => sizes.max().unwrap_or(self.current),
            _ => sizes.min().unwrap_or(self.current),
        }
    }
}
