//! Read-only queries of the device manager, for the PodResources API and pod statuses.

use k8s_openapi::api::core::v1::{ResourceHealth, ResourceStatus};

use super::{allocation::DeviceAllocation, manager::DeviceManager};

/// A device with its resource name and NUMA nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeviceWithTopology {
    pub(crate) resource: String,
    pub(crate) id: String,
    pub(crate) numa_nodes: Vec<i64>,
}

impl DeviceManager {
    /// Returns all healthy devices, whether allocated or not.
    pub(crate) fn allocatable_devices(&self) -> Vec<DeviceWithTopology> {
        let state = self.state.lock();
        let healthy = state.resources.iter().flat_map(|(resource, entry)| {
            let healthy = entry.devices.iter().filter(|(_, device)| device.is_healthy);
            healthy.map(move |(id, device)| (resource, id, device))
        });
        let view =
            |(resource, id, device): (&String, &String, &super::selection::DeviceInfo)| DeviceWithTopology {
                resource: resource.clone(),
                id: id.clone(),
                numa_nodes: device.numa_nodes.clone(),
            };
        healthy.map(view).collect()
    }

    /// Returns the health of a pod's allocated devices, by container.
    pub(crate) fn health(&self, pod_uid: &str) -> Vec<(String, Vec<ResourceStatus>)> {
        let state = self.state.lock();
        let status = |grant: &DeviceAllocation| {
            let health_of = |id: &String| {
                let device = state.resources.get(&grant.resource).and_then(|entry| entry.devices.get(id));
                let label = device
                    .map_or("Unknown", |device| if device.is_healthy { "Healthy" } else { "Unhealthy" });
                #[allow(clippy::needless_update, reason = "the fields depend on the Kubernetes version")]
                ResourceHealth {
                    resource_id: id.clone(),
                    health: Some(label.to_owned()),
                    ..Default::default()
                }
            };
            ResourceStatus {
                name: grant.resource.clone(),
                resources: Some(grant.ids.iter().map(health_of).collect()),
            }
        };
        let containers = state.allocations.get(pod_uid).into_iter().flatten();
        containers.map(|(name, grants)| (name.clone(), grants.iter().map(status).collect())).collect()
    }

    /// Returns the devices allocated to a container.
    pub(crate) fn container_devices(&self, pod_uid: &str, container: &str) -> Vec<DeviceWithTopology> {
        let state = self.state.lock();
        let grants = state.allocations.get(pod_uid).and_then(|pod| pod.get(container)).into_iter().flatten();
        let ids = grants.flat_map(|grant| grant.ids.iter().map(move |id| (&grant.resource, id)));
        let view = |(resource, id): (&String, &String)| {
            let device = state.resources.get(resource).and_then(|entry| entry.devices.get(id));
            let nodes = device.map(|device| device.numa_nodes.clone()).unwrap_or_default();
            DeviceWithTopology { resource: resource.clone(), id: id.clone(), numa_nodes: nodes }
        };
        ids.map(view).collect()
    }
}
