//! Settings shared by all HorizontalPodAutoscalers.

use crate::error::{Error, Result};
use jiff::SignedDuration;
use std::time::Duration;

/// The maximum length of a stabilization window or scaling policy period.
pub(crate) const MAX_SCALING_WINDOW: SignedDuration = SignedDuration::from_hours(1);

/// Settings of the HorizontalPodAutoscaler (HPA) controller: upstream's flags `--horizontal-pod-autoscaler-…`.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct AutoscalingConfig {
    /// How often each HPA is reconciled. Default: 15 s.
    pub sync_period: Duration,
    /// The fraction by which usage may deviate from the target without scaling, unless the HPA sets its own. Default:
    /// 0.1.
    pub tolerance: f64,
    /// The scale-down stabilization window, unless the HPA sets its own: replicas do not drop below any recommendation
    /// made within it. Default: 5 min.
    pub downscale_stabilization: Duration,
    /// The period after a pod's start in which its CPU samples are unreliable. Default: 5 min.
    pub cpu_initialization_period: Duration,
    /// A pod that became unready within this delay after its start counts as never having been ready. Default: 30 s.
    pub initial_readiness_delay: Duration,
}

impl Default for AutoscalingConfig {
    fn default() -> Self {
        Self {
            sync_period: Duration::from_secs(15),
            tolerance: 0.1,
            downscale_stabilization: Duration::from_secs(300),
            cpu_initialization_period: Duration::from_secs(300),
            initial_readiness_delay: Duration::from_secs(30),
        }
    }
}

impl AutoscalingConfig {
    pub(super) fn validate(&self) -> Result<()> {
        if self.sync_period.is_zero() {
            return Err(Error::Config("the sync period of autoscalers is zero"));
        }
        if self.tolerance < 0.0 || self.tolerance.is_nan() {
            return Err(Error::Config("the tolerance of autoscalers must not be negative"));
        }
        if self.downscale_stabilization > MAX_SCALING_WINDOW.unsigned_abs() {
            return Err(Error::Config("the downscale stabilization of autoscalers must be an hour at most"));
        }
        Ok(())
    }
}
