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
    let is_pinned = qos_class(pod) == QosClass::Guaranteed && !has_pod_level_resources(pod);

    let mut requests = Vec::new();
    for container in containers(pod) {
        if container.kind == ContainerKind::Ephemeral {
            continue;
        }
        requests.push(Request {
            is_init: container.kind == ContainerKind::Init,
            cpus: if is_pinned && policies.pins_cpus() { whole_cpus(&container) } else { 0 },
            memory: if is_pinned && policies.pins_memory() { memory(&container) } else { Amounts::new() },
            devices: devices.requests.get(container.name()).cloned().unwrap_or_default(),
            container: container.spec.name,
        });
    }
    requests
}

fn has_pod_level_resources(pod: &Pod) -> bool {
    let Some(resources) = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()) else { return false };
    resources.requests.as_ref().is_some_and(|requests| !requests.is_empty())
        || resources.limits.as_ref().is_some_and(|limits| !limits.is_empty())
}

/// Returns the number of CPUs that a container requests, or 0 if it is fractional and so cannot be exclusive.
fn whole_cpus(container: &PodContainer) -> usize {
    let millis = CpuMemoryResources::from_requirements(container.spec.resources.as_ref()).cpu.request;
    if millis % 1000 != 0 {
        return 0;
    }
    usize::try_from(millis / 1000).unwrap_or(0)
}

/// Returns a container's limits of memory and huge pages, which equal its requests in a Guaranteed pod.
fn memory(container: &PodContainer) -> Amounts {
    let Some(limits) = container.spec.resources.as_ref().and_then(|resources| resources.limits.as_ref())
    else {
        return Amounts::new();
    };
    limits
        .iter()
        .filter(|(name, _)| *name == MEMORY || name.starts_with("hugepages-"))
        .map(|(name, amount)| (name.clone(), quantity::value(amount)))
        .filter(|(_, bytes)| *bytes > 0)
        .collect()
}

/// Returns the most that the containers request at any time.
pub(super) fn pod_request(requests: &[Request]) -> Request {
    let cpus = requests.iter().map(|request| Usage { is_init: request.is_init, amount: request.cpus as i64 });
    let memory = requests.iter().map(|request| Usage { is_init: request.is_init, amount: &request.memory });
    let devices = requests.iter().map(|request| Usage { is_init: request.is_init, amount: &request.devices });
    Request {
        cpus: peak(cpus) as usize,
        memory: peak_amounts(memory),
        devices: peak_amounts(devices),
        ..Request::default()
    }
}

/// The amount of one or several resources that a container holds while it runs.
pub(super) struct Usage<T> {
    /// Whether the container gives its amount back before the next container starts.
    pub(super) is_init: bool,
    pub(super) amount: T,
}

/// Returns the peak of each resource, for containers in the order in which they start.
pub(super) fn peak_amounts<'a>(containers: impl Iterator<Item = Usage<&'a Amounts>> + Clone) -> Amounts {
    let mut peaks = Amounts::new();
    for name in containers.clone().flat_map(|usage| usage.amount.keys()) {
        let of_resource = containers.clone().map(|usage| Usage {
            is_init: usage.is_init,
            amount: usage.amount.get(name).copied().unwrap_or(0),
        });
        peaks.insert(name.clone(), peak(of_resource));
    }
    peaks
}

/// Returns the peak of one resource.
fn peak(containers: impl Iterator<Item = Usage<i64>>) -> i64 {
    let mut total = kube_api_values::totals::PodResourceTotal::default();
    for Usage { is_init, amount } in containers {
        if is_init {
            total.ends(amount);
        } else {
            total.stays(&amount);
        }
    }
    total.total()
}
