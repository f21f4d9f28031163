//! How fast a size may follow what the metrics ask for.

use super::AutoscalingConfig;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};

/// No window and no period is longer.
pub(super) const LONGEST: SignedDuration = SignedDuration::from_hours(1);

/// What was asked for and done of late.
#[derive(Clone, Debug, Default)]
pub(super) struct Memory {
    asked: Vec<(Timestamp, i32)>,
    /// By how many replicas the target has grown or shrunk.
    changes: Vec<(Timestamp, i32)>,
    /// The step of the clock that these times are of.
    step: SignedDuration,
}

impl Memory {
    /// Keeps stabilization windows as long as they were when the clock is set. Changes are known by the time in the status, and stay.
    pub(super) fn follow(&mut self, step: SignedDuration) {
        let by = step - std::mem::replace(&mut self.step, step);
        self.asked.iter_mut().for_each(|(at, _)| *at = at.saturating_add(by).unwrap_or(*at));
    }

    /// Forgets what is long past. The first thing remembered is the size that there was.
    pub(super) fn begin(&mut self, now: Timestamp, replicas: i32) {
        let recent = |at: &Timestamp| now.duration_since(*at) <= LONGEST;
        self.asked.retain(|(at, _)| recent(at));
        self.changes.retain(|(at, _)| recent(at));
        if self.asked.is_empty() {
            self.asked.push((now, replicas));
        }
    }

    pub(super) fn asked(&mut self, now: Timestamp, replicas: i32) {
        self.asked.push((now, replicas));
    }

    /// Remembers a change, once.
    pub(super) fn scaled(&mut self, at: Timestamp, change: i32) {
        if change != 0 && self.changes.iter().all(|(known, _)| *known != at) {
            self.changes.push((at, change));
        }
    }

    fn asked_within(&self, seconds: i32, now: Timestamp) -> impl Iterator<Item = i32> {
        let window = SignedDuration::from_secs(seconds.into());
        self.asked
            .iter()
            .filter(move |(at, _)| now.duration_since(*at) < window)
            .map(|(_, replicas)| *replicas)
    }

    /// The size at the beginning of a period.
    fn before(&self, seconds: i32, current: i32, now: Timestamp) -> i32 {
        let period = SignedDuration::from_secs(seconds.into());
        let changes = self.changes.iter().filter(|(at, _)| now.duration_since(*at).abs() < period);
        current - changes.map(|(_, change)| change).sum::<i32>()
    }
}

/// A size, and why it is no other.
pub(super) type Limited = (i32, &'static str, &'static str);

/// An autoscaler's rules, with what they are applied to.
pub(super) struct Limits<'a> {
    pub(super) spec: &'a HorizontalPodAutoscalerSpec,
    pub(super) config: &'a AutoscalingConfig,
    pub(super) memory: &'a Memory,
    pub(super) current: i32,
    pub(super) now: Timestamp,
}

fn policy(type_: &str, value: i32) -> HPAScalingPolicy {
    HPAScalingPolicy { type_: type_.into(), value, period_seconds: 15 }
}

impl Limits<'_> {
    fn up(&self) -> HPAScalingRules {
        let rules =
            self.spec.behavior.as_ref().and_then(|behavior| behavior.scale_up.clone()).unwrap_or_default();
        let policies = rules.policies.or_else(|| Some(vec![policy("Pods", 4), policy("Percent", 100)]));
        HPAScalingRules { policies, ..rules }
    }

    fn down(&self) -> HPAScalingRules {
        let rules =
            self.spec.behavior.as_ref().and_then(|behavior| behavior.scale_down.clone()).unwrap_or_default();
        HPAScalingRules { policies: rules.policies.or_else(|| Some(vec![policy("Percent", 100)])), ..rules }
    }

    /// What has been asked for long enough.
    pub(super) fn stabilize(&self, wanted: i32) -> Limited {
        let up = self.up().stabilization_window_seconds.unwrap_or(0);
        let usual = i32::try_from(self.config.downscale_stabilization.as_secs()).unwrap_or(i32::MAX);
        let down = self.down().stabilization_window_seconds.unwrap_or(usual);
        let least = self.memory.asked_within(up, self.now).fold(wanted, i32::min);
        let most = self.memory.asked_within(down, self.now).fold(wanted, i32::max);
        let size = self.current.max(least).min(most);
        let (reason, message) = match size == wanted {
            true => ("ReadyForNewScale", "recommended size matches current size"),
            false if wanted >= self.current => (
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

    /// What the rates and the range allow of that.
    pub(super) fn limit(&self, wanted: i32) -> Limited {
        let (least, most) = super::range(self.spec);
        let (up, down) = (self.fastest_growth().max(self.current), self.fastest_decline().min(self.current));
        if wanted > self.current && wanted > most.min(up) {
            return if most > up {
                (
                    up,
                    "ScaleUpLimit",
                    "the desired replica count is increasing faster than the maximum scale rate",
                )
            } else {
                (most, "TooManyReplicas", "the desired replica count is more than the maximum replica count")
            };
        }
        if wanted < self.current && wanted < least.max(down) {
            return if least < down {
                (
                    down,
                    "ScaleDownLimit",
                    "the desired replica count is decreasing faster than the maximum scale rate",
                )
            } else {
                (least, "TooFewReplicas", "the desired replica count is less than the minimum replica count")
            };
        }
        (wanted, "DesiredWithinRange", "the desired count is within the acceptable range")
    }

    fn fastest_growth(&self) -> i32 {
        if self.spec.behavior.is_none() {
            return self.current.saturating_mul(2).max(4);
        }
        let rules = self.up();
        let sizes = rules.policies.iter().flatten().map(|policy| {
            let before = self.memory.before(policy.period_seconds, self.current, self.now);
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

    fn fastest_decline(&self) -> i32 {
        if self.spec.behavior.is_none() {
            return 0;
        }
        let rules = self.down();
        let sizes = rules.policies.iter().flatten().map(|policy| {
            let before = self.memory.before(policy.period_seconds, self.current, self.now);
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
