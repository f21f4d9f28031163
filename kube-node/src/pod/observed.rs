//! The runtime's observed state of one pod, and the state that its pod worker keeps.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ResourceRequirements, ResourceStatus};
use vecmap::VecMap;

use super::{
    backoff::Backoff,
    names,
    resize::{CpuMemoryResources, PendingResize},
    status::NewerStatusFields,
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, ContainerUser, SandboxState, SandboxStatus};

/// A pod's sandboxes and containers in the runtime, newest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ObservedPod {
    sandboxes: Vec<SandboxStatus>,
    containers: Vec<ContainerStatus>,
    /// The [`names::CONTAINER_HASH`] and [`names::RESTART_ALL_ROUND`] annotations of each container.
    annotations: Vec<(Option<String>, u32)>,
}

impl ObservedPod {
    pub(crate) fn new(mut sandboxes: Vec<SandboxStatus>, mut containers: Vec<ContainerStatus>) -> Self {
        sandboxes.sort_by_key(|s| std::cmp::Reverse((s.attempt, s.created_at)));
        containers.sort_by_key(|c| std::cmp::Reverse((c.attempt, c.created_at)));
        // Drop the sandboxes' labels and annotations: the observed state lives as long as the pod, and even
        // the smallest map takes more memory than all other fields.
        for sandbox in &mut sandboxes {
            sandbox.labels.clear();
            sandbox.annotations =
                sandbox.annotations.remove_entry(names::RUNTIME_HANDLER).into_iter().collect();
        }
        containers.iter_mut().for_each(|container| container.labels.clear());
        let note = |c: &mut ContainerStatus| {
            let mut all = std::mem::take(&mut c.annotations);
            let round = all.get(names::RESTART_ALL_ROUND).and_then(|round| round.parse().ok());
            (all.remove(names::CONTAINER_HASH), round.unwrap_or(0))
        };
        let notes = containers.iter_mut().map(note).collect();
        sandboxes.shrink_to_fit();
        containers.shrink_to_fit();
        Self { sandboxes, containers, annotations: notes }
    }

    /// Returns the hash of the spec that a container was created from. See [`super::spec::PodContainer::hash`].
    pub(crate) fn hash(&self, id: &ContainerId) -> Option<&str> {
        self.annotations_of(id)?.0.as_deref()
    }

    /// Returns how many `RestartAllContainers` restarts the pod had been through when a container was
    /// created. See [`super::restart_all`].
    pub(crate) fn round(&self, id: &ContainerId) -> u32 {
        self.annotations_of(id).map_or(0, |(_, round)| *round)
    }

    fn annotations_of(&self, id: &ContainerId) -> Option<&(Option<String>, u32)> {
        self.containers
            .iter()
            .zip(&self.annotations)
            .find(|(container, _)| container.id == *id)
            .map(|(_, note)| note)
    }

    pub(crate) fn sandboxes(&self) -> &[SandboxStatus] {
        &self.sandboxes
    }

    pub(crate) fn containers(&self) -> &[ContainerStatus] {
        &self.containers
    }

    /// Returns the pod's newest sandbox.
    pub(crate) fn sandbox(&self) -> Option<&SandboxStatus> {
        self.sandboxes.first()
    }

    /// Returns the pod's newest sandbox if it is ready.
    pub(crate) fn ready_sandbox(&self) -> Option<&SandboxStatus> {
        self.sandbox().filter(|s| s.state == SandboxState::Ready)
    }

    /// Returns all instances of a container, newest first.
    pub(crate) fn instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ContainerStatus> + 'a {
        self.containers.iter().filter(move |c| c.name == name)
    }

    /// Returns the newest instance of a container.
    pub(crate) fn latest(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|c| c.name == name)
    }

    /// Returns the newest exited instance of a container, other than its latest instance.
    pub(crate) fn previous(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().filter(|c| c.name == name).skip(1).find(|c| c.state == ContainerState::Exited)
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.instances(name).any(is_alive)
    }
}

/// Returns whether a container may have a running process. The `Unknown` state counts, so that such a
/// container is stopped before another is started.
pub(crate) fn is_alive(c: &ContainerStatus) -> bool {
    matches!(c.state, ContainerState::Running | ContainerState::Unknown)
}

/// The key of an in-flight operation on a pod. Two operations with the same key never run concurrently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PodOperationKey {
    /// Volumes are being mounted or unmounted.
    Volumes,
    /// A sandbox is being created, stopped or removed.
    Sandbox,
    /// The container with this name is being started.
    Start(String),
    /// The preStop hook is running for a container that is not being stopped yet.
    PreStop(ContainerId),
    /// A container is being stopped.
    Stop(ContainerId),
    /// Running containers are being resized in place.
    Resize,
    /// A container is being removed.
    Remove(ContainerId),
    /// The pod is being deleted from the API server.
    Delete,
}

/// Whether the pod's volumes are mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum VolumeMountState {
    #[default]
    Unknown,
    Mounted,
    Unmounted,
}

/// Why a container failed to start, and when to retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ContainerStartFailure {
    /// The waiting reason, such as `ErrImagePull` or `CreateContainerConfigError`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// The time of the next start attempt.
    pub(crate) retry_at: Timestamp,
    pub(crate) backoff_reason: Option<BackoffReason>,
}

/// A waiting reason, such as `ImagePullBackOff`, that replaces a start failure's own in the container status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BackoffReason {
    /// The time from which this reason is reported.
    pub(crate) from: Timestamp,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl ContainerStartFailure {
    /// Returns the waiting reason and message to report at `now`.
    pub(crate) fn reason_at(&self, now: Timestamp) -> (&'static str, &str) {
        match &self.backoff_reason {
            Some(backoff) if now >= backoff.from => (backoff.reason, &backoff.message),
            _ => (self.reason, &self.message),
        }
    }
}

/// The probe results of a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ContainerProbeState {
    /// Whether the postStart hook has finished and the startup probe, if any, has succeeded.
    pub(crate) started: bool,
    /// Whether the readiness probe succeeds, or there is none.
    pub(crate) ready: bool,
    /// Whether the readiness probe has produced a result.
    pub(crate) probed: bool,
    /// Set if the liveness or startup probe failed: the reason for restarting the container, and the grace
    /// period to use.
    pub(crate) restart: Option<(String, Option<i64>)>,
}

/// The status reason of a pod that was evicted, or rejected under node pressure.
pub(crate) const EVICTED: &str = "Evicted";

/// Why and how the kubelet terminates a pod permanently, as for an eviction or a node shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodTermination {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// The grace period in seconds, if it overrides the pod's own.
    pub(crate) grace: Option<i64>,
    /// Whether the termination is a disruption rather than the pod's fault. If so, the pod gets the
    /// `DisruptionTarget` condition.
    pub(crate) is_disruption: bool,
}

/// The state that a pod worker keeps between syncs.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodWorkerState {
    /// When the pod worker started.
    pub(crate) started_at: Option<Timestamp>,
    /// Whether the runtime has listed the pod's containers, so that a missing one is known to be gone.
    pub(crate) has_observed: bool,
    pub(crate) in_flight: BTreeSet<PodOperationKey>,
    pub(crate) volumes: VolumeMountState,
    /// The crash loop backoff of each container.
    pub(crate) crash_backoffs: BTreeMap<String, Backoff>,
    /// The last start failure of each container.
    pub(crate) start_failures: BTreeMap<String, ContainerStartFailure>,
    /// The image pull backoff of each container.
    pub(crate) pull_backoffs: BTreeMap<String, Backoff>,
    pub(crate) health: VecMap<ContainerId, ContainerProbeState>,
    /// The grace period deadline of each container that is being stopped.
    pub(crate) stopping: BTreeMap<ContainerId, Timestamp>,
    /// The restart counts from the API server's status, for containers that the runtime no longer has.
    pub(crate) reported_restarts: BTreeMap<String, u32>,
    /// The earliest time for the next volume mount attempt.
    pub(crate) mount_retry: Option<Timestamp>,
    /// The backoff for recreating the pod's sandbox.
    pub(crate) sandbox_backoff: Option<Backoff>,
    /// The earliest time for the next attempt to create a sandbox.
    pub(crate) sandbox_retry: Option<Timestamp>,
    /// Containers whose preStop hook was started ahead of stopping them, each with the hook's deadline.
    pub(crate) pre_stop_deadlines: BTreeMap<ContainerId, Timestamp>,
    /// Containers that were stopped in order to be replaced by a new instance, regardless of the restart policy.
    pub(crate) replaced: BTreeSet<ContainerId>,
    /// Containers that were stopped for a failed probe, which counts as a failure whatever their exit code.
    pub(crate) failed_probe: BTreeSet<ContainerId>,
    /// The pod-level resources that each container was last started with, by name.
    pub(crate) started_with: VecMap<String, CpuMemoryResources>,
    /// The generation of the pod at which the resize in progress was allocated.
    pub(crate) resize_generation: Option<i64>,
    /// The resources currently applied to each running container.
    pub(crate) applied_resources: VecMap<ContainerId, ResourceRequirements>,
    /// The user that each container runs as, if the runtime reports it.
    pub(crate) users: VecMap<ContainerId, Option<ContainerUser>>,
    /// Whether the runtime supports recursive read-only mounts. Queried only for a pod that uses `IfPossible`.
    pub(crate) supports_recursive_read_only: Option<bool>,
    /// The error from the last failed attempt to resize running containers.
    pub(crate) resize_error: Option<String>,
    /// Why a requested in-place resize is pending.
    pub(crate) pending_resize: Option<PendingResize>,
    /// Set if the kubelet is terminating this pod permanently.
    pub(crate) termination: Option<PodTermination>,
    /// Whether the pod is being stopped, in which case container exits do not trigger `RestartAllContainers`.
    pub(crate) is_stopping: bool,
    /// The pod-level resources currently applied to the pod's cgroup.
    pub(crate) pod_level_resources: Option<Box<ResourceRequirements>>,
    /// The health of each container's devices.
    pub(crate) device_health: Vec<(String, Vec<ResourceStatus>)>,
    /// The status fields that the API server drops, which would otherwise be resent forever.
    pub(crate) dropped_fields: NewerStatusFields,
    /// The IPs of the last ready sandbox, kept while the pod terminates.
    pub(crate) pod_ips: Vec<std::net::IpAddr>,
}

impl PodWorkerState {
    pub(crate) fn is_starting(&self, name: &str) -> bool {
        self.in_flight.contains(&PodOperationKey::Start(name.to_owned()))
    }

    pub(crate) fn has_operation_on(&self, c: &ContainerStatus) -> bool {
        let keys = [
            PodOperationKey::PreStop(c.id.clone()),
            PodOperationKey::Stop(c.id.clone()),
            PodOperationKey::Remove(c.id.clone()),
        ];
        self.is_starting(&c.name) || keys.iter().any(|key| self.in_flight.contains(key))
    }

    /// Drops the state of containers that no longer exist.
    pub(crate) fn retain_containers(&mut self, exists: impl Fn(&ContainerId) -> bool) {
        self.stopping.retain(|id, _| exists(id));
        self.pre_stop_deadlines.retain(|id, _| exists(id));
        self.replaced.retain(&exists);
        self.failed_probe.retain(&exists);
        self.applied_resources.retain(|id, _| exists(id));
        self.users.retain(|id, _| exists(id));
    }

    /// Returns whether a container is being started, stopped or removed. Hooks and resizes do not count, so
    /// that a hung one cannot block the cleanup of a pod whose containers have exited.
    pub(crate) fn has_container_operation(&self) -> bool {
        self.in_flight.iter().any(|b| {
            matches!(b, PodOperationKey::Start(_) | PodOperationKey::Stop(_) | PodOperationKey::Remove(_))
        })
    }

    pub(crate) fn is_started(&self, id: &ContainerId) -> bool {
        self.health.get(id).is_some_and(|h| h.started)
    }

    pub(crate) fn is_sandbox_busy(&self) -> bool {
        self.in_flight.contains(&PodOperationKey::Sandbox)
    }

    /// Returns the attempt number for a container's next instance.
    pub(crate) fn next_attempt(&self, observed: &ObservedPod, name: &str) -> u32 {
        let from_runtime = observed.latest(name).map(|c| c.attempt + 1);
        let from_status = self.reported_restarts.get(name).map(|n| n + 1);
        from_runtime.max(from_status).unwrap_or(0)
    }
}
