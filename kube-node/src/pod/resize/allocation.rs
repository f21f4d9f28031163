//! The resources that the kubelet has allocated to a pod, which lag behind its spec while a resize is pending.

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};

use super::{CpuMemoryResources, ResourceList, amounts_differ};
use crate::pod::{
    conditions::is_resize_condition, quantity, resources::spec_pod_resources, spec::regular_containers,
    status::reported,
};

/// A pod's pod-level resources, boxed because few pods have them.
pub(crate) type PodLevelResources = Option<Box<ResourceRequirements>>;

/// The resources that the kubelet has allocated to a pod.
#[derive(Debug, Default)]
pub(crate) struct PodResourceAllocation {
    /// The resources by container name. A slice, because even the smallest `BTreeMap` allocates room for
    /// eleven entries.
    pub(super) containers: Box<[(String, ResourceRequirements)]>,
    pub(super) pod_level: PodLevelResources,
}

impl PodResourceAllocation {
    fn get(&self, container: &str) -> Option<&ResourceRequirements> {
        let (_, resources) = self.containers.iter().find(|(name, _)| name == container)?;
        Some(resources)
    }
}

/// Returns the resources that are allocated to a pod when this kubelet first sees it. For a pod that has
/// already run on this node they come from its status, because a resize may have been pending.
pub(crate) fn initial_allocation(pod: &Pod) -> PodResourceAllocation {
    let containers = regular_containers(pod)
        .map(|container| (container.name.clone(), initial_container_allocation(pod, container)))
        .collect();

    // `status.resources` has the actual requests, which lag behind the allocated ones during a resize.
    let mut pod_level = initial_pod_level_resources(pod);
    if let Some(pod_level) = &mut pod_level
        && let Some(status) = &pod.status
        && status.resources.is_some()
        && let Some(allocated) = &status.allocated_resources
    {
        let desired = spec_pod_resources(pod).and_then(|resources| resources.requests.as_ref());
        pod_level.requests = pod_level_part(pod, desired, Some(allocated));
    }

    PodResourceAllocation { containers, pod_level }
}

fn initial_container_allocation(pod: &Pod, container: &Container) -> ResourceRequirements {
    let status = reported::regular_statuses(pod)
        .find(|status| status.name == container.name && status.container_id.is_some());

    if let Some(status) = status
        && let Some(actual) = status.resources.clone()
    {
        let requests = status.allocated_resources.clone().or(actual.requests);
        return ResourceRequirements { requests, ..actual };
    }
    container.resources.clone().unwrap_or_default()
}

/// Returns the pod-level resources in a pod's spec.
pub(crate) fn pod_level_resources(pod: &Pod) -> PodLevelResources {
    spec_pod_resources(pod).cloned().map(Box::new)
}

/// Returns the pod-level resources that a pod starts with in this kubelet: those in its status if it has
/// already run on this node, otherwise those in its spec.
pub(crate) fn initial_pod_level_resources(pod: &Pod) -> PodLevelResources {
    let desired = spec_pod_resources(pod)?;
    let Some(totals) = pod.status.as_ref().and_then(|status| status.resources.as_ref()) else {
        return pod_level_resources(pod);
    };

    Some(Box::new(ResourceRequirements {
        requests: pod_level_part(pod, desired.requests.as_ref(), totals.requests.as_ref()),
        limits: pod_level_part(pod, desired.limits.as_ref(), totals.limits.as_ref()),
        claims: desired.claims.clone(),
    }))
}

/// Recovers the pod-level resources named in `desired` from the `totals` in a pod's status, which also count the
/// containers' other resources and the overhead.
fn pod_level_part(
    pod: &Pod,
    desired: Option<&ResourceList>,
    totals: Option<&ResourceList>,
) -> Option<ResourceList> {
    let desired = desired?;
    let totals = totals?;
    let overhead = pod.spec.as_ref()?.overhead.as_ref();

    let mut pod_level = ResourceList::new();
    for (name, total) in totals.iter().filter(|(name, _)| desired.contains_key(*name)) {
        let amount = match overhead.and_then(|overhead| overhead.get(name)) {
            Some(overhead) => quantity::subtract(total, overhead),
            None => Some(total.clone()),
        };
        if let Some(amount) = amount {
            pod_level.insert(name.clone(), amount);
        }
    }
    Some(pod_level)
}

/// Returns whether a pod's desired resources differ from its allocation.
pub(crate) fn differs_from_allocation(pod: &Pod, allocation: &PodResourceAllocation) -> bool {
    let container_differs = regular_containers(pod)
        .any(|container| amounts_differ(container.resources.as_ref(), allocation.get(&container.name)));
    container_differs || amounts_differ(spec_pod_resources(pod), allocation.pod_level.as_deref())
}

/// Returns the pod with its desired resources replaced by `allocation`.
pub(crate) fn with_allocation(pod: &Pod, allocation: &PodResourceAllocation) -> Pod {
    let mut pod = pod.clone();
    let Some(spec) = &mut pod.spec else { return pod };

    spec.resources = allocation.pod_level.as_deref().cloned();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        if let Some(resources) = allocation.get(&container.name) {
            container.resources = Some(resources.clone());
        }
    }
    pod
}

/// Returns whether two versions of a pod differ in CPU or memory.
pub(crate) fn is_resized(old: &Pod, new: &Pod) -> bool {
    !container_amounts(old).eq(container_amounts(new))
        || amounts_differ(spec_pod_resources(old), spec_pod_resources(new))
}

fn container_amounts(pod: &Pod) -> impl Iterator<Item = CpuMemoryResources> {
    regular_containers(pod)
        .map(|container| CpuMemoryResources::from_requirements(container.resources.as_ref()))
}

/// Returns whether a pod's status shows that no resize is pending or in progress.
pub(crate) fn is_resize_settled(pod: &Pod) -> bool {
    !differs_from_allocation(pod, &initial_allocation(pod))
        && !reported::conditions(pod).iter().any(|condition| is_resize_condition(&condition.type_))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod(resources: Value, status: Value) -> Pod {
        let spec = json!({"containers": [{"name": "c", "resources": resources}]});
        from_value(json!({"spec": spec, "status": {"containerStatuses": [status]}})).expect("a pod")
    }

    #[test]
    fn allocation_comes_from_status_until_resize_is_admitted() {
        let small =
            json!({"requests": {"cpu": "20m", "memory": "20Mi"}, "limits": {"cpu": "30m", "memory": "30Mi"}});
        let large =
            json!({"requests": {"cpu": "25m", "memory": "20Mi"}, "limits": {"cpu": "35m", "memory": "30Mi"}});
        let running = json!({
            "name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "containerID": "x://1",
            "resources": small, "allocatedResources": small["requests"],
        });

        let resized = pod(large.clone(), running);
        let allocation = initial_allocation(&resized);
        assert!(differs_from_allocation(&resized, &allocation));
        let granted = with_allocation(&resized, &allocation);
        assert!(!differs_from_allocation(&granted, &allocation));

        let waiting = json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0});
        let new = pod(large, waiting);
        assert!(
            !differs_from_allocation(&new, &initial_allocation(&new)),
            "a new pod may use what it was admitted with"
        );
    }
}
