//! What holds for all autoscalers.

use crate::{Error, Result};
use std::time::Duration;

/// Settings of the controller of HorizontalPodAutoscalers: upstream's flags `--horizontal-pod-autoscaler-…`.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct AutoscalingConfig {
    /// How often an autoscaler is looked at. Default: 15 s.
    pub sync_period: Duration,
    /// By what share usage may be off before anything changes, if the autoscaler says nothing. Default: 0.1.
    pub tolerance: f64,
    /// For so long nothing shrinks below what was asked for, if the autoscaler says nothing. Default: 5 min.
    pub downscale_stabilization: Duration,
    /// For so long after its start a pod's processor time says little, as it is busy with starting. Default: 5 min.
    pub cpu_initialization_period: Duration,
    /// A pod that turned unready no later than this after its start has never been ready. Default: 30 s.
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
    pub(crate) fn validate(&self) -> Result<()> {
        let checks = [
            (!self.sync_period.is_zero(), "the sync period of autoscalers is zero"),
            (self.tolerance >= 0.0, "the tolerance of autoscalers must not be negative"),
            (
                self.downscale_stabilization <= super::limits::LONGEST.unsigned_abs(),
                "the downscale stabilization of autoscalers must be an hour at most",
            ),
        ];
        checks.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, why)| Err(Error::Config(why)))
    }
}
