//! Read-only queries of the device manager, for the PodResources API and the statuses of the Node and its pods.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceHealth, ResourceStatus};

use super::{
    allocation::DeviceAllocation,
    manager::{DeviceManager, DeviceManagerState},
    selection::DeviceInfo,
};

/// A device with its resource name and NUMA nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeviceWithTopology {
    pub(crate) resource: String,
    pub(crate) id: String,
    pub(crate) numa_nodes: Vec<i64>,
}

/// The number of devices of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeviceCount {
    pub(crate) total: usize,
    pub(crate) healthy: usize,
}

impl DeviceManager {
    /// Returns the device counts by resource name.
    pub(crate) fn device_counts(&self) -> BTreeMap<String, DeviceCount> {
        let state = self.state.lock();
        let mut counts = BTreeMap::new();
        for (name, entry) in &state.resources {
            let healthy = entry.devices.values().filter(|device| device.is_healthy).count();
            counts.insert(name.clone(), DeviceCount { total: entry.devices.len(), healthy });
        }
        counts
    }

    /// Returns all healthy devices, whether allocated or not.
    pub(crate) fn allocatable_devices(&self) -> Vec<DeviceWithTopology> {
        let state = self.state.lock();
        let mut devices = Vec::new();
        for (resource, entry) in &state.resources {
            for (id, device) in &entry.devices {
                if device.is_healthy {
                    let numa_nodes = device.numa_nodes.clone();
                    devices.push(DeviceWithTopology {
                        resource: resource.clone(),
                        id: id.clone(),
                        numa_nodes,
                    });
                }
            }
        }
        devices
    }

    /// Returns the devices allocated to a container. A device that its plugin no longer lists has no NUMA nodes.
    pub(crate) fn container_devices(&self, pod_uid: &str, container: &str) -> Vec<DeviceWithTopology> {
        let state = self.state.lock();
        let mut devices = Vec::new();
        for DeviceAllocation { resource, ids, .. } in state.container_allocations(pod_uid, container) {
            for id in ids {
                let numa_nodes =
                    state.device(resource, id).map_or_default(|device| device.numa_nodes.clone());
                devices.push(DeviceWithTopology { resource: resource.clone(), id: id.clone(), numa_nodes });
            }
        }
        devices
    }

    /// Returns the health of a pod's allocated devices, by container.
    pub(crate) fn health(&self, pod_uid: &str) -> Vec<(String, Vec<ResourceStatus>)> {
        let state = self.state.lock();
        let Some(containers) = state.allocations.get(pod_uid) else { return Vec::new() };

        let mut health = Vec::new();
        for (name, allocations) in containers {
            let statuses = allocations.iter().map(|allocation| resource_status(&state, allocation));
            health.push((name.clone(), statuses.collect()));
        }
        health
    }
}

fn resource_status(state: &DeviceManagerState, allocation: &DeviceAllocation) -> ResourceStatus {
    let devices = allocation.ids.iter().map(|id| device_health(id, state.device(&allocation.resource, id)));
    ResourceStatus { name: allocation.resource.clone(), resources: Some(devices.collect()) }
}

#[allow(clippy::needless_update, reason = "the fields depend on the Kubernetes version")]
fn device_health(id: &str, device: Option<&DeviceInfo>) -> ResourceHealth {
    let health = match device {
        Some(device) if device.is_healthy => "Healthy",
        Some(_) => "Unhealthy",
        None => "Unknown",
    };
    ResourceHealth { resource_id: id.to_owned(), health: Some(health.to_owned()), ..Default::default() }
}
