//! In-place pod resize.
//!
//! As upstream, a pod has three sets of resources. The *desired* ones are in its spec in the API server, the
//! *allocated* ones are those that the kubelet has admitted, and the *actual* ones are applied to its cgroups.
//!
//! [`allocation`] compares the desired with the allocated resources. This module compares the allocated resources,
//! which are in the spec of [`PodSyncInput::pod`], with the actual ones. [`adoption`] recovers the actual resources
//! after a restart of the kubelet.

mod adoption;
mod allocation;

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Pod, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

use super::{
    plan::PodSyncInput,
    quantity,
    resources::spec_pod_resources,
    spec::{ContainerKind, PodContainer},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus};

pub(crate) use adoption::adopted_resources;
pub(crate) use allocation::{
    PodLevelResources, PodResourceAllocation, differs_from_allocation, initial_allocation,
    initial_pod_level_resources, is_resize_settled, is_resized, pod_level_resources, with_allocation,
};

type ResourceList = BTreeMap<String, Quantity>;

/// Why a resize is pending, as reported in the `PodResizePending` condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingResize {
    pub(crate) reason: PendingResizeReason,
    pub(crate) message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingResizeReason {
    /// The new resources do not fit beside the other pods now.
    Deferred,
    /// The node can never provide them.
    Infeasible,
}

impl PendingResizeReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Deferred => "Deferred",
            Self::Infeasible => "Infeasible",
        }
    }
}

/// The request and the limit for one resource. 0 means unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RequestAndLimit {
    pub(crate) request: i64,
    pub(crate) limit: i64,
}

impl RequestAndLimit {
    fn of(resources: &ResourceRequirements, name: &str, parse: fn(&Quantity) -> i64) -> Self {
        let limit = resources.limits.as_ref().and_then(|limits| limits.get(name)).map_or(0, parse);
        // A missing request defaults to the limit, even if no API server has applied that default.
        let request =
            resources.requests.as_ref().and_then(|requests| requests.get(name)).map_or(limit, parse);
        Self { request, limit }
    }

    fn with_default_limit(self, limit: i64) -> Self {
        if self.limit > 0 { self } else { Self { limit, ..self } }
    }
}

/// The resources that can be resized: CPU in millicores and memory in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CpuMemoryResources {
    pub(crate) cpu: RequestAndLimit,
    pub(crate) memory: RequestAndLimit,
}

impl CpuMemoryResources {
    pub(crate) fn from_requirements(resources: Option<&ResourceRequirements>) -> Self {
        let Some(resources) = resources else { return Self::default() };
        Self {
            cpu: RequestAndLimit::of(resources, "cpu", quantity::millis),
            memory: RequestAndLimit::of(resources, "memory", quantity::value),
        }
    }

    /// Returns the requests and limits for a container's cgroup, using the pod-level limits where the
    /// container has none.
    fn with_pod_limits(self, pod: Self) -> Self {
        Self {
            cpu: self.cpu.with_default_limit(pod.cpu.limit),
            memory: self.memory.with_default_limit(pod.memory.limit),
        }
    }
}

/// An in-place resize of one running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ContainerResize {
    pub(crate) id: ContainerId,
    pub(crate) name: String,
    /// The actual resources.
    pub(crate) from: CpuMemoryResources,
    /// The allocated resources.
    pub(crate) to: CpuMemoryResources,
}

impl ContainerResize {
    /// Returns whether the resize lowers or adds a memory limit, which the container's current usage may exceed.
    pub(crate) fn lowers_memory_limit(&self) -> bool {
        let old_limit = self.from.memory.limit;
        let new_limit = self.to.memory.limit;
        new_limit > 0 && (old_limit == 0 || new_limit < old_limit)
    }
}

/// Returns whether a resize is in progress: the pod or a container does not have its allocated resources yet.
pub(crate) fn is_resize_in_progress(input: &PodSyncInput<'_>) -> bool {
    outdated_containers(input).next().is_some() || pod_level_differs(input)
}

/// Returns the pod with the actual resources of its running containers, or `None` if those already match its
/// allocation.
pub(crate) fn with_actual_resources(input: &PodSyncInput<'_>) -> Option<Pod> {
    let state = &input.state.resize;
    let mut containers = Vec::new();
    for (_, change) in outdated_containers(input) {
        if let Some(actual) = state.applied.get(&change.id) {
            containers.push((change.name, actual.clone()));
        }
    }
    if containers.is_empty() && !pod_level_differs(input) {
        return None;
    }

    let actual = PodResourceAllocation { containers: containers.into(), pod_level: state.pod_level.clone() };
    Some(with_allocation(input.pod, &actual))
}

/// Returns the in-place resizes to apply, including those caused by changed pod-level limits. Memory
/// decreases come first.
pub(super) fn in_place_resizes(input: &PodSyncInput<'_>) -> Vec<ContainerResize> {
    let old_pod_level = actual_pod_level(input);
    let new_pod_level = allocated_pod_level(input);

    let mut changes = Vec::new();
    for (container, change) in running_containers(input) {
        let is_stopping = input.state.containers.stopping.contains_key(&change.id);
        if is_stopping || needs_restart(input, container, &change) {
            continue;
        }

        let from = change.from.with_pod_limits(old_pod_level);
        let to = change.to.with_pod_limits(new_pod_level);
        if change.from != change.to || from != to {
            changes.push(ContainerResize { from, to, ..change });
        }
    }

    changes.sort_by_key(|change| change.to.memory.limit.saturating_sub(change.from.memory.limit));
    changes
}

/// Returns whether the pod cgroup's actual pod-level resources differ from the allocated ones.
pub(super) fn pod_level_differs(input: &PodSyncInput<'_>) -> bool {
    actual_pod_level(input) != allocated_pod_level(input)
}

/// Returns whether any container is still running that must restart for a resize.
pub(super) fn awaits_restart(input: &PodSyncInput<'_>) -> bool {
    running_containers(input).any(|(container, change)| needs_restart(input, container, &change))
}

/// Returns whether a running container must be restarted to get its allocated resources.
pub(super) fn requires_restart(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    instance: &ContainerStatus,
) -> bool {
    resize_of(input, container)
        .is_some_and(|change| change.id == instance.id && needs_restart(input, container, &change))
}

/// Returns the resources to report in a container's status, which are its actual ones while it runs.
pub(super) fn status_resources(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    instance: &ContainerStatus,
) -> ResourceRequirements {
    let allocated = container.spec.resources.as_ref();
    if instance.state == ContainerState::Running
        && let Some(actual) = input.state.resize.applied.get(&instance.id)
        && amounts_differ(Some(actual), allocated)
    {
        return actual.clone();
    }
    allocated.cloned().unwrap_or_default()
}

/// Returns the running containers, each with its actual and allocated resources.
fn running_containers<'a>(
    input: &'a PodSyncInput<'_>,
) -> impl Iterator<Item = (&'a PodContainer, ContainerResize)> {
    input.containers.iter().filter_map(|container| Some((container, resize_of(input, container)?)))
}

/// Returns the running containers whose actual resources differ from their allocation.
fn outdated_containers<'a>(
    input: &'a PodSyncInput<'_>,
) -> impl Iterator<Item = (&'a PodContainer, ContainerResize)> {
    running_containers(input).filter(move |(container, change)| {
        change.from != change.to || needs_restart(input, container, change)
    })
}

/// Returns a container's actual and allocated resources, which may be equal. Returns `None` unless the
/// container is running and can be resized.
fn resize_of(input: &PodSyncInput<'_>, container: &PodContainer) -> Option<ContainerResize> {
    if container.kind == ContainerKind::Ephemeral {
        return None;
    }
    let instance = input.observed.latest(container.name())?;
    if instance.state != ContainerState::Running || input.is_starting(instance) {
        return None;
    }

    let actual = input.state.resize.applied.get(&instance.id)?;
    Some(ContainerResize {
        id: instance.id.clone(),
        name: instance.name.clone(),
        from: CpuMemoryResources::from_requirements(Some(actual)),
        to: CpuMemoryResources::from_requirements(container.spec.resources.as_ref()),
    })
}

/// Returns whether the container's `resizePolicy` requires a restart for this resize, which includes a change
/// of the pod-level limits that it inherits.
fn needs_restart(input: &PodSyncInput<'_>, container: &PodContainer, change: &ContainerResize) -> bool {
    let inherited = match input.state.resize.started_with.get(&change.name) {
        Some(pod_level) => *pod_level,
        None => actual_pod_level(input),
    };
    let from = change.from.with_pod_limits(inherited);
    let to = change.to.with_pod_limits(allocated_pod_level(input));

    let policies = container.spec.resize_policy.iter().flatten();
    let mut restarting = policies.filter(|policy| policy.restart_policy == "RestartContainer");
    restarting.any(|policy| match policy.resource_name.as_str() {
        "cpu" => from.cpu != to.cpu,
        "memory" => from.memory != to.memory,
        _ => false,
    })
}

fn actual_pod_level(input: &PodSyncInput<'_>) -> CpuMemoryResources {
    CpuMemoryResources::from_requirements(input.state.resize.pod_level.as_deref())
}

fn allocated_pod_level(input: &PodSyncInput<'_>) -> CpuMemoryResources {
    CpuMemoryResources::from_requirements(spec_pod_resources(input.pod))
}

/// Compares CPU and memory by value, because one amount has many spellings as a quantity.
fn amounts_differ(left: Option<&ResourceRequirements>, right: Option<&ResourceRequirements>) -> bool {
    CpuMemoryResources::from_requirements(left) != CpuMemoryResources::from_requirements(right)
}
