//! The state that a pod worker keeps between syncs, beside the pod and the runtime's state.
//!
//! Each part owns one concern, and its transitions are its methods. The plan and the status only read them.
//!
//! A failed mount, sandbox or container start has its retry time in its own part, where the plan waits for it.
//! [`Operations`] holds back all other failed operations.

mod containers;
mod operations;
mod probes;
mod resize;
mod sandbox;
#[cfg(test)]
mod tests;
mod volumes;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceStatus;
use vecmap::VecMap;

use super::{
    status::NewerStatusFields,
    termination::{PodRejection, PodTermination},
};
use crate::seam::{ContainerId, ContainerUser};

pub(crate) use containers::{ContainerHistory, StopCause};
pub(crate) use operations::{Operations, PodOperationKey};
pub(crate) use probes::{ContainerProbeState, ProbeResults, ProbeType};
pub(crate) use resize::{ResizeEvent, ResizeState};
pub(crate) use sandbox::SandboxHistory;
pub(crate) use volumes::VolumeState;

/// The state that a pod worker keeps between syncs.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodWorkerState {
    /// When the pod worker started.
    pub(crate) started_at: Option<Timestamp>,
    /// Whether the runtime has listed the pod's containers, so that a missing one is known to be gone.
    pub(crate) has_observed: bool,
    pub(crate) operations: Operations,
    pub(crate) volumes: VolumeState,
    pub(crate) sandbox: SandboxHistory,
    pub(crate) containers: ContainerHistory,
    pub(crate) probes: ProbeResults,
    pub(crate) resize: ResizeState,
    pub(crate) details: StatusDetails,
    /// Set if the kubelet is terminating this pod permanently.
    pub(crate) termination: Option<ActiveTermination>,
    /// Set while the node shuts down, if the pod is to run again afterwards.
    pub(crate) suspension: Option<Suspension>,
    /// Whether the pod is being stopped, in which case container exits do not trigger `RestartAllContainers`.
    pub(crate) is_stopping: bool,
}

/// A permanent termination that the pod worker has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ActiveTermination {
    pub(crate) request: PodTermination,
    /// The start of the grace period.
    pub(crate) since: Timestamp,
}

/// The stop of a pod that runs again after the node's shutdown.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Suspension {
    /// The end of the pod's grace period.
    pub(crate) deadline: Timestamp,
    /// Whether the shutdown was cancelled. The pod stops completely before it runs again, because its preStop
    /// hooks may have run.
    pub(crate) is_cancelled: bool,
}

/// The facts that only go into the pod's status.
#[derive(Debug, Clone, Default)]
pub(crate) struct StatusDetails {
    /// The user that each container runs as, if the runtime reports it.
    pub(crate) users: VecMap<ContainerId, Option<ContainerUser>>,
    /// Whether the runtime supports recursive read-only mounts. Queried only for a pod that uses `IfPossible`.
    pub(crate) supports_recursive_read_only: Option<bool>,
    /// The health of each container's devices.
    pub(crate) device_health: Vec<(String, Vec<ResourceStatus>)>,
    /// The status fields that the API server drops, which would otherwise be resent forever.
    pub(crate) dropped_fields: NewerStatusFields,
}

impl PodWorkerState {
    /// Terminates the pod permanently. A pod that is already terminating keeps its first reason and gets the
    /// shorter grace period. `pod_grace` is its `terminationGracePeriodSeconds`.
    pub(crate) fn terminate(&mut self, termination: PodTermination, pod_grace: i64, now: Timestamp) {
        let Some(active) = &mut self.termination else {
            self.termination = Some(ActiveTermination { request: termination, since: now });
            return;
        };

        if let Some(grace) = termination.grace {
            // The new grace period starts now, but the stored one counts from the first request.
            let requested = now.duration_since(active.since).as_secs().saturating_add(grace);
            let current = active.request.grace.unwrap_or(pod_grace);
            active.request.grace = Some(current.min(requested));
        }
    }

    /// Suspends the pod with a grace period until `deadline`, or cancels its suspension for `None`.
    pub(crate) fn set_suspension(&mut self, deadline: Option<Timestamp>) {
        if let Some(deadline) = deadline {
            self.suspension = Some(Suspension { deadline, is_cancelled: false });
        } else if let Some(suspension) = &mut self.suspension {
            suspension.is_cancelled = true;
        }
    }

    /// Terminates a pod that failed admission, unless it is terminating already.
    pub(crate) fn reject(&mut self, PodRejection { reason, message }: PodRejection, now: Timestamp) {
        if self.termination.is_none() {
            let request = PodTermination::new(reason, format!("Pod was rejected: {message}"));
            self.termination = Some(ActiveTermination { request, since: now });
        }
    }

    /// Drops the state of containers that no longer exist.
    pub(crate) fn retain_containers(&mut self, exists: impl Fn(&ContainerId) -> bool) {
        self.containers.retain(&exists);
        self.resize.applied.retain(|id, _| exists(id));
        self.details.users.retain(|id, _| exists(id));
    }

    /// Ends all retry delays. A jump of the wall clock backwards would otherwise extend them by its length.
    pub(crate) fn end_retry_delays(&mut self, now: Timestamp) {
        self.operations.end_all_delays();
        self.sandbox.retry_at = None;
        if let Some(retry_at) = &mut self.volumes.retry_at {
            *retry_at = now;
        }
        for failure in self.containers.start_failures.values_mut() {
            failure.retry_at = now;
        }
    }
}
