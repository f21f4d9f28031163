//! In-place pod resize: compares desired, allocated and actual resources, and reconciles them.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, ContainerStatus as Told, Pod, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

use super::{
    conditions::RESIZE_CONDITIONS,
    plan::PodSyncInput,
    quantity,
    resources::{DEFAULT_CFS_PERIOD, millicpu_to_quota, millicpu_to_shares},
    spec::{ContainerKind, PodContainer},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, Resources};

type ResourceList = BTreeMap<String, Quantity>;

/// A pod's pod-level resources, boxed because few pods have them.
pub(crate) type PodLevelResources = Option<Box<ResourceRequirements>>;

/// The resources that the kubelet has allocated to a pod.
#[derive(Debug, Default)]
pub(crate) struct PodResourceAllocation {
    /// The resources by container name. A slice, because even the smallest `BTreeMap` allocates room for
    /// eleven entries.
    containers: Box<[(String, ResourceRequirements)]>,
    pod_level: PodLevelResources,
}

impl PodResourceAllocation {
    fn get(&self, name: &str) -> Option<&ResourceRequirements> {
        self.containers
            .iter()
            .find(|(container_name, _)| container_name == name)
            .map(|(_, resources)| resources)
    }
}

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

/// CPU in millicores and memory in bytes, each as `[request, limit]`. 0 means unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CpuMemoryResources {
    pub(crate) cpu: [i64; 2],
    pub(crate) memory: [i64; 2],
}

impl CpuMemoryResources {
    pub(crate) fn from_requirements(resources: Option<&ResourceRequirements>) -> Self {
        let amount = |name: &str, read: fn(&Quantity) -> i64| {
            let of =
                |list: Option<&BTreeMap<String, Quantity>>| list.and_then(|list| list.get(name)).map(read);
            let limit = of(resources.and_then(|r| r.limits.as_ref()));
            // A missing request defaults to the limit, even if no API server has applied that default.
            let request = of(resources.and_then(|r| r.requests.as_ref())).or(limit);
            [request, limit].map(Option::unwrap_or_default)
        };
        Self { cpu: amount("cpu", quantity::millis), memory: amount("memory", quantity::value) }
    }

    /// Returns the requests and limits for a container's cgroup, using the pod-level limits where the
    /// container has none.
    fn with_pod_limits(self, pod: Self) -> Self {
        let limited = |[request, own]: [i64; 2], [_, pod_level]: [i64; 2]| {
            [request, if own > 0 { own } else { pod_level }]
        };
        Self { cpu: limited(self.cpu, pod.cpu), memory: limited(self.memory, pod.memory) }
    }
}

/// Returns the pod's containers whose resources can be resized.
fn resizable(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

fn spec_pod_resources(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref()
}

/// Returns the pod-level resources in a pod's spec.
pub(crate) fn pod_level_resources(pod: &Pod) -> PodLevelResources {
    spec_pod_resources(pod).cloned().map(Box::new)
}

/// Returns the pod-level resources that a pod starts with in this kubelet: those in its status if it has
/// already run on this node, otherwise those in its spec.
pub(crate) fn initial_pod_level_resources(pod: &Pod) -> PodLevelResources {
    let own = spec_pod_resources(pod)?;
    let Some(reported) = pod.status.as_ref().and_then(|status| status.resources.as_ref()) else {
        return pod_level_resources(pod);
    };
    Some(Box::new(ResourceRequirements {
        requests: pod_level_part(pod, own.requests.as_ref(), reported.requests.as_ref()),
        limits: pod_level_part(pod, own.limits.as_ref(), reported.limits.as_ref()),
        claims: own.claims.clone(),
    }))
}

/// Recovers the pod-level resources named in `own` from the `totals` in a pod's status, which also count the
/// containers' other resources and the overhead.
fn pod_level_part(
    pod: &Pod,
    own: Option<&ResourceList>,
    totals: Option<&ResourceList>,
) -> Option<ResourceList> {
    let own = own?;
    let overhead = pod.spec.as_ref()?.overhead.as_ref();
    let part = |(name, total): (&String, &Quantity)| match overhead.and_then(|overhead| overhead.get(name)) {
        Some(overhead) => Some((name.clone(), quantity::subtract(total, overhead)?)),
        None => Some((name.clone(), total.clone())),
    };
    Some(totals?.iter().filter(|(name, _)| own.contains_key(*name)).filter_map(part).collect())
}

fn find_container_status(pod: &Pod, predicate: impl Fn(&Told) -> bool) -> Option<&Told> {
    let status = pod.status.as_ref()?;
    let all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    all.into_iter().find(|reported| predicate(reported))
}

/// Returns the resources that are allocated to a pod when this kubelet first sees it. For a pod that has
/// already run on this node they come from its status, because a resize may have been pending.
pub(crate) fn initial_allocation(pod: &Pod) -> PodResourceAllocation {
    let of = |container: &Container| {
        let reported = find_container_status(pod, |reported| {
            reported.name == container.name && reported.container_id.is_some()
        });
        let before = reported
            .and_then(|reported| Some((reported.resources.clone()?, reported.allocated_resources.clone())));
        match before {
            Some((resources, requests)) => {
                ResourceRequirements { requests: requests.or(resources.requests), ..resources }
            }
            None => container.resources.clone().unwrap_or_default(),
        }
    };
    let mut pod_level = initial_pod_level_resources(pod);
    let status = pod.status.as_ref().filter(|status| status.resources.is_some());
    if let Some((pod_level, requests)) =
        pod_level.as_mut().zip(status.and_then(|s| s.allocated_resources.as_ref()))
    {
        let own = spec_pod_resources(pod).and_then(|own| own.requests.as_ref());
        pod_level.requests = pod_level_part(pod, own, Some(requests));
    }
    PodResourceAllocation { containers: resizable(pod).map(|c| (c.name.clone(), of(c))).collect(), pod_level }
}

/// Returns whether a pod's desired resources differ from its allocation.
pub(crate) fn differs_from_allocation(pod: &Pod, allocation: &PodResourceAllocation) -> bool {
    let is_changed = |c: &Container| {
        CpuMemoryResources::from_requirements(c.resources.as_ref())
            != CpuMemoryResources::from_requirements(allocation.get(&c.name))
    };
    resizable(pod).any(is_changed)
        || CpuMemoryResources::from_requirements(spec_pod_resources(pod))
            != CpuMemoryResources::from_requirements(allocation.pod_level.as_deref())
}

/// Returns whether two versions of a pod differ in CPU or memory.
pub(crate) fn is_resized(old: &Pod, new: &Pod) -> bool {
    let amounts = |pod: &Pod| -> Vec<CpuMemoryResources> {
        let all = resizable(pod).map(|c| c.resources.as_ref()).chain([spec_pod_resources(pod)]);
        all.map(CpuMemoryResources::from_requirements).collect()
    };
    amounts(old) != amounts(new)
}

/// Returns whether a pod's status shows that no resize is pending or in progress.
pub(crate) fn is_resize_settled(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    !differs_from_allocation(pod, &initial_allocation(pod))
        && !conditions.any(|condition| RESIZE_CONDITIONS.contains(&condition.type_.as_str()))
}

/// Returns the pod with the actual resources of its running containers, or `None` if those already match its
/// allocation.
pub(crate) fn with_actual_resources(input: &PodSyncInput<'_>) -> Option<Pod> {
    let actual = |(_, change): (_, ContainerResize)| {
        Some((change.name, input.state.resize.applied.get(&change.id)?.clone()))
    };
    let containers: Box<[_]> = outdated_containers(input).filter_map(actual).collect();
    let differs = !containers.is_empty() || pod_level_differs(input);
    differs.then(|| {
        with_allocation(
            input.pod,
            &PodResourceAllocation { containers, pod_level: input.state.resize.pod_level.clone() },
        )
    })
}

/// Returns the pod with its desired resources replaced by `allocation`.
pub(crate) fn with_allocation(pod: &Pod, allocation: &PodResourceAllocation) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = &mut pod.spec {
        spec.resources = allocation.pod_level.as_deref().cloned();
        let all = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        for container in all {
            if let Some(resources) = allocation.get(&container.name) {
                container.resources = Some(resources.clone());
            }
        }
    }
    pod
}

/// An in-place resize of one running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ContainerResize {
    pub(crate) id: ContainerId,
    pub(crate) name: String,
    pub(crate) from: CpuMemoryResources,
    pub(crate) to: CpuMemoryResources,
}

impl ContainerResize {
    /// Returns whether the resize lowers or adds a memory limit, which the container's current usage may exceed.
    pub(crate) fn lowers_memory_limit(&self) -> bool {
        let [from, to] = [self.from.memory[1], self.to.memory[1]];
        to > 0 && (from == 0 || to < from)
    }
}

/// Returns the running containers, each with its actual and allocated resources.
fn running_containers<'a>(
    input: &'a PodSyncInput<'_>,
) -> impl Iterator<Item = (&'a PodContainer, ContainerResize)> {
    let containers = input.containers.iter().filter(|c| c.kind != ContainerKind::Ephemeral);
    containers.filter_map(|container| {
        let status = input.observed.latest(container.name())?;
        let is_up = status.state == ContainerState::Running && !input.is_starting(status);
        let from = CpuMemoryResources::from_requirements(Some(
            input.state.resize.applied.get(&status.id).filter(|_| is_up)?,
        ));
        let to = CpuMemoryResources::from_requirements(container.spec.resources.as_ref());
        Some((container, ContainerResize { id: status.id.clone(), name: status.name.clone(), from, to }))
    })
}

/// Returns the running containers whose actual resources differ from their allocation.
fn outdated_containers<'a>(
    input: &'a PodSyncInput<'_>,
) -> impl Iterator<Item = (&'a PodContainer, ContainerResize)> {
    running_containers(input).filter(move |(container, change)| {
        change.from != change.to || needs_restart(input, container, change)
    })
}

/// Returns whether the pod cgroup's actual pod-level resources differ from the allocated ones.
pub(super) fn pod_level_differs(input: &PodSyncInput<'_>) -> bool {
    CpuMemoryResources::from_requirements(input.state.resize.pod_level.as_deref())
        != CpuMemoryResources::from_requirements(spec_pod_resources(input.pod))
}

/// Returns whether the container's `resizePolicy` requires a restart for this resize, which includes a change
/// of the pod-level limits that it inherits.
fn needs_restart(input: &PodSyncInput<'_>, container: &PodContainer, change: &ContainerResize) -> bool {
    let [actual, allocated] = [input.state.resize.pod_level.as_deref(), spec_pod_resources(input.pod)]
        .map(CpuMemoryResources::from_requirements);
    let inherited = input.state.resize.started_with.get(&change.name).copied().unwrap_or(actual);
    let from = change.from.with_pod_limits(inherited);
    let to = change.to.with_pod_limits(allocated);
    let policies = container.spec.resize_policy.iter().flatten();
    let mut restarting = policies.filter(|policy| policy.restart_policy == "RestartContainer");
    restarting.any(|policy| match policy.resource_name.as_str() {
        "cpu" => from.cpu != to.cpu,
        "memory" => from.memory != to.memory,
        _ => false,
    })
}

/// Returns whether any container is still running that must restart for a resize.
pub(super) fn awaits_restart(input: &PodSyncInput<'_>) -> bool {
    running_containers(input).any(|(container, change)| needs_restart(input, container, &change))
}

/// Returns whether a running container must be restarted to get its allocated resources.
pub(super) fn requires_restart(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    status: &ContainerStatus,
) -> bool {
    outdated_containers(input).any(|(candidate, change)| {
        candidate.name() == container.name()
            && change.id == status.id
            && needs_restart(input, container, &change)
    })
}

/// Returns the in-place resizes to apply, including those caused by changed pod-level limits. Memory
/// decreases come first.
pub(super) fn in_place_resizes(input: &PodSyncInput<'_>) -> Vec<ContainerResize> {
    let [old_pod_level, new_pod_level] =
        [input.state.resize.pod_level.as_deref(), spec_pod_resources(input.pod)]
            .map(CpuMemoryResources::from_requirements);
    let in_place =
        running_containers(input).filter(|(container, change)| !needs_restart(input, container, change));
    let limited = |change: ContainerResize| ContainerResize {
        from: change.from.with_pod_limits(old_pod_level),
        to: change.to.with_pod_limits(new_pod_level),
        ..change
    };
    let differs = |change: &ContainerResize| {
        change.from != change.to
            || change.from.with_pod_limits(old_pod_level) != change.to.with_pod_limits(new_pod_level)
    };
    let is_not_stopping =
        |change: &ContainerResize| !input.state.containers.stopping.contains_key(&change.id);
    let mut changes: Vec<ContainerResize> =
        in_place.map(|(_, change)| change).filter(differs).map(limited).filter(is_not_stopping).collect();
    changes.sort_by_key(|change| change.to.memory[1].saturating_sub(change.from.memory[1]));
    changes
}

/// Returns whether a resize is in progress: the pod or a container does not have its allocated resources yet.
pub(crate) fn is_resize_in_progress(input: &PodSyncInput<'_>) -> bool {
    outdated_containers(input).next().is_some() || pod_level_differs(input)
}

/// Returns the resources to report in a container's status, which are its actual ones while it runs.
pub(super) fn status_resources(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    status: &ContainerStatus,
) -> ResourceRequirements {
    let allocated = container.spec.resources.clone().unwrap_or_default();
    let actual =
        input.state.resize.applied.get(&status.id).filter(|_| status.state == ContainerState::Running);
    actual
        .filter(|actual| {
            CpuMemoryResources::from_requirements(Some(actual))
                != CpuMemoryResources::from_requirements(Some(&allocated))
        })
        .cloned()
        .unwrap_or(allocated)
}

/// Returns the actual resources of a container started by an earlier kubelet: those in its status, corrected
/// by what the runtime reports.
pub(crate) fn adopted_resources(
    pod: &Pod,
    status: &ContainerStatus,
    found: Option<&Resources>,
) -> ResourceRequirements {
    let same = |reported: &Told| {
        reported.container_id.as_deref().is_some_and(|id| id.ends_with(&format!("//{}", status.id)))
    };
    let from_spec = || resizable(pod).find(|c| c.name == status.name)?.resources.clone();
    let reported = find_container_status(pod, same)
        .and_then(|reported| reported.resources.clone())
        .or_else(from_spec)
        .unwrap_or_default();
    match found {
        Some(found) => {
            let own = without_inherited(pod, &reported, found.clone());
            merge_runtime_resources(reported, &own)
        }
        None => reported,
    }
}

/// Clears the cgroup settings that a container with the resources `own` takes from the pod-level limits.
fn without_inherited(pod: &Pod, own: &ResourceRequirements, mut found: Resources) -> Resources {
    let [own, pod_level] = [Some(own), spec_pod_resources(pod)].map(CpuMemoryResources::from_requirements);
    if own.memory[1] == 0 && pod_level.memory[1] > 0 {
        found.memory_limit = None;
    }
    if own.cpu[1] == 0 && pod_level.cpu[1] > 0 {
        found.cpu_quota = None;
        found.cpu_shares = found.cpu_shares.filter(|_| own.cpu[0] > 0);
    }
    found
}

fn merge_runtime_resources(mut reported: ResourceRequirements, found: &Resources) -> ResourceRequirements {
    let share = CpuMemoryResources::from_requirements(Some(&reported));
    let mut set = |limit: bool, name: &str, amount: Quantity| {
        let list = if limit { &mut reported.limits } else { &mut reported.requests };
        list.get_or_insert_default().insert(name.to_owned(), amount);
    };
    if let Some(bytes) = found.memory_limit.filter(|bytes| *bytes > 0 && *bytes != share.memory[1]) {
        set(true, "memory", quantity::from_bytes(bytes));
    }
    let period = found.cpu_period.unwrap_or(DEFAULT_CFS_PERIOD).max(1);
    if let Some(quota) =
        found.cpu_quota.filter(|quota| *quota > 0 && *quota != millicpu_to_quota(share.cpu[1], period))
    {
        set(true, "cpu", quantity::from_millis(quota.saturating_mul(1000) / period.cast_signed()));
    }
    if let Some(found) = found.cpu_shares.filter(|found| *found != millicpu_to_shares(share.cpu[0])) {
        let millis = i64::try_from((found * 1000).div_ceil(1024)).unwrap_or(i64::MAX);
        set(false, "cpu", quantity::from_millis(millis));
    }
    reported
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod(resources: Value, status: Value) -> Pod {
        let spec = json!({"containers": [{"name": "c", "resources": resources}]});
        from_value(json!({"spec": spec, "status": {"containerStatuses": [status]}})).expect("a pod")
    }

    fn small() -> Value {
        json!({"requests": {"cpu": "20m", "memory": "20Mi"}, "limits": {"cpu": "30m", "memory": "30Mi"}})
    }

    #[test]
    fn allocation_comes_from_status_until_resize_is_admitted() {
        let large =
            json!({"requests": {"cpu": "25m", "memory": "20Mi"}, "limits": {"cpu": "35m", "memory": "30Mi"}});
        let reported = json!({"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "containerID": "x://1",
            "resources": small(), "allocatedResources": small()["requests"]});
        let pod = pod(large.clone(), reported.clone());
        let allocation = initial_allocation(&pod);
        assert!(differs_from_allocation(&pod, &allocation));
        let granted = with_allocation(&pod, &allocation);
        assert!(!differs_from_allocation(&granted, &allocation));
        let new = self::pod(
            large,
            json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0}),
        );
        assert!(
            !differs_from_allocation(&new, &initial_allocation(&new)),
            "a new pod may use what it was admitted with"
        );
    }

    #[test]
    fn adopted_container_resources_prefer_runtime_over_pod_status() {
        let found = |memory_limit, cpu_quota, cpu_shares| Resources {
            memory_limit: Some(memory_limit),
            cpu_quota: Some(cpu_quota),
            cpu_shares: Some(cpu_shares),
            ..Resources::default()
        };
        let reported: ResourceRequirements = from_value(small()).expect("resources");
        let same = found(30 << 20, 3000, 20);
        assert_eq!(merge_runtime_resources(reported.clone(), &same), reported);
        assert_eq!(merge_runtime_resources(reported.clone(), &Resources::default()), reported);
        let only_limits = ResourceRequirements { requests: None, ..reported.clone() };
        assert_eq!(
            merge_runtime_resources(only_limits.clone(), &found(30 << 20, 3000, 30)),
            only_limits,
            "of a static pod"
        );
        let other = merge_runtime_resources(reported, &found(35 << 20, 3500, 25));
        let expected =
            json!({"requests": {"cpu": "25m", "memory": "20Mi"}, "limits": {"cpu": "35m", "memory": "35Mi"}});
        assert_eq!(other, from_value(expected).expect("resources"));
    }
}
