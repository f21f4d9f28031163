//! Resolves a Deployment's `maxSurge` and `maxUnavailable`.

use crate::workloads::int_or_percent::{Rounding, scaled_value};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;

/// A Deployment's replicas, `maxSurge` and `maxUnavailable` as absolute numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RolloutBounds {
    pub(super) replicas: i32,
    pub(super) max_surge: i32,
    pub(super) max_unavailable: i32,
}

impl RolloutBounds {
    pub(super) fn from_spec(spec: &DeploymentSpec) -> Self {
        let replicas = spec.replicas.unwrap_or(1);
        if !is_rolling(spec) {
            return Self { replicas, max_surge: 0, max_unavailable: 0 };
        }

        let rolling = spec.strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
        let default = IntOrString::String("25%".into());
        let surge = rolling.and_then(|rolling| rolling.max_surge.as_ref()).unwrap_or(&default);
        let unavailable = rolling.and_then(|rolling| rolling.max_unavailable.as_ref()).unwrap_or(&default);

        // Both are rounded in favour of availability.
        let max_surge = scaled_value(surge, replicas, Rounding::Up);
        let unavailable = scaled_value(unavailable, replicas, Rounding::Down);

        let max_unavailable = if replicas == 0 {
            0
        } else if max_surge == 0 && unavailable == 0 {
            // With both at zero, the rollout could never progress.
            1
        } else {
            unavailable.min(replicas)
        };
        Self { replicas, max_surge, max_unavailable }
    }

    /// Returns the maximum number of pods during a rollout.
    pub(super) fn max_total(self) -> i32 {
        self.replicas.saturating_add(self.max_surge)
    }

    /// Returns the minimum number of available pods during a rollout.
    pub(super) fn min_available(self) -> i32 {
        self.replicas - self.max_unavailable
    }
}

/// Whether the Deployment uses the `RollingUpdate` strategy.
pub(super) fn is_rolling(spec: &DeploymentSpec) -> bool {
    spec.strategy.as_ref().and_then(|strategy| strategy.type_.as_deref()) != Some("Recreate")
}

/// Returns `progressDeadlineSeconds`, or `None` if it is absent or `i32::MAX`, which disables the deadline.
pub(super) fn progress_deadline(deployment: &Deployment) -> Option<i32> {
    deployment.spec.given()?.progress_deadline_seconds.filter(|seconds| *seconds != i32::MAX)
}
