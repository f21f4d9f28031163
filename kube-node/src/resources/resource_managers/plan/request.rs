//! The requests of a pod's containers to the CPU, memory and device managers.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

use crate::{
    ResourcePolicies,
    host::topology::MEMORY,
    pod::{
        quantity,
        resize::CpuMemoryResources,
        resources::{QosClass, qos_class},
        spec::{ContainerKind, PodContainer, containers},
    },
    resources::resource_managers::Units,
};

/// Amounts by resource name.
type Amounts = BTreeMap<String, i64>;

/// The devices with a NUMA affinity that a pod requests from device plugins.
#[derive(Debug, Default)]
pub(crate) struct DeviceInventory {
    /// The number of devices by container and resource.
    pub(crate) requests: BTreeMap<String, Amounts>,
    /// The node's devices by resource.
    pub(crate) units: BTreeMap<String, Units>,
}

#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) container: String,
    pub(super) is_init: bool,
    /// The number of exclusive CPUs.
    pub(super) cpus: usize,
    pub(super) memory: Amounts,
    pub(super) devices: Amounts,
}

/// Returns whether a container of the pod gets exclusive CPUs or pinned memory.
pub(crate) fn needs_assignment(policies: &ResourcePolicies, pod: &Pod) -> bool {
    (policies.pins_cpus() || policies.pins_memory())
        && container_requests(policies, pod, &DeviceInventory::default())
            .iter()
            .any(|request| request.cpus > 0 || !request.memory.is_empty())
}

/// Returns the requests of a pod's containers, in the order in which they start. As upstream, a pod with
/// pod-level resources is not pinned.
pub(super) fn container_requests(
    policies: &ResourcePolicies,
    pod: &Pod,
    devices: &DeviceInventory,
) -> Vec<Request> {
    let pod_level = pod.spec.iter().flat_map(|spec| &spec.resources);
    let has_pod_level =
        pod_level.flat_map(|all| all.requests.iter().chain(&all.limits)).any(|list| !list.is_empty());
    let is_pinned = qos_class(pod) == QosClass::Guaranteed && !has_pod_level;
    let request = |container: PodContainer| Request {
        is_init: container.kind == ContainerKind::Init,
        cpus: if is_pinned && policies.pins_cpus() { whole_cpus(&container) } else { 0 },
        memory: if is_pinned && policies.pins_memory() { memory(&container) } else { Amounts::new() },
        devices: devices.requests.get(container.name()).cloned().unwrap_or_default(),
        container: container.spec.name,
    };
    containers(pod)
        .into_iter()
        .filter(|container| container.kind != ContainerKind::Ephemeral)
        .map(request)
        .collect()
}

fn whole_cpus(container: &PodContainer) -> usize {
    let millis = CpuMemoryResources::from_requirements(container.spec.resources.as_ref()).cpu.request;
    usize::try_from(millis / 1000).ok().filter(|_| millis % 1000 == 0).unwrap_or(0)
}

/// Returns a container's limits of memory and huge pages, which equal its requests in a Guaranteed pod.
fn memory(container: &PodContainer) -> Amounts {
    let limits = container.spec.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
    let memory = limits.filter(|(name, _)| *name == MEMORY || name.starts_with("hugepages-"));
    memory
        .map(|(name, amount)| (name.clone(), quantity::value(amount)))
        .filter(|(_, bytes)| *bytes > 0)
        .collect()
}

/// Returns the most that the containers request at any time.
pub(super) fn pod_request(requests: &[Request]) -> Request {
    Request {
        cpus: peak(requests.iter().map(|one| (one.is_init, one.cpus as i64))) as usize,
        memory: peak_amounts(requests.iter().map(|one| (one.is_init, &one.memory))),
        devices: peak_amounts(requests.iter().map(|one| (one.is_init, &one.devices))),
        ..Request::default()
    }
}

/// Returns the peak of each resource. Each item tells whether its container is an init container.
pub(super) fn peak_amounts<'a>(containers: impl Iterator<Item = (bool, &'a Amounts)> + Clone) -> Amounts {
    let names = containers.clone().flat_map(|(_, amounts)| amounts.keys());
    let peak_of = |name: &String| {
        peak(containers.clone().map(|(is_init, amounts)| (is_init, amounts.get(name).copied().unwrap_or(0))))
    };
    names.map(|name| (name.clone(), peak_of(name))).collect()
}

fn peak(containers: impl Iterator<Item = (bool, i64)>) -> i64 {
    let mut total = kube_api_values::totals::PodResourceTotal::default();
    for (is_init, amount) in containers {
        if is_init {
            total.ends(amount);
        } else {
            total.stays(&amount);
        }
    }
    total.total()
}
