//! Devices as others are told of them.

use k8s_openapi::api::core::v1::{ResourceHealth, ResourceStatus};

use super::manager::{Devices, Grant};

/// A device, and the NUMA nodes that it is near to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) resource: String,
    pub(crate) id: String,
    pub(crate) nodes: Vec<i64>,
}

impl Devices {
    /// Those that can be used, whoever has them.
    pub(crate) fn usable(&self) -> Vec<View> {
        let state = self.state.lock();
        let healthy = state.resources.iter().flat_map(|(resource, known)| {
            let healthy = known.devices.iter().filter(|(_, device)| device.is_healthy);
            healthy.map(move |(id, device)| (resource, id, device))
        });
        let view = |(resource, id, device): (&String, &String, &super::choice::Device)| View {
            resource: resource.clone(),
            id: id.clone(),
            nodes: device.nodes.clone(),
        };
        healthy.map(view).collect()
    }

    /// The health of a pod's devices, by container.
    pub(crate) fn health(&self, pod_uid: &str) -> Vec<(String, Vec<ResourceStatus>)> {
        let state = self.state.lock();
        let status = |grant: &Grant| {
            let of = |id: &String| {
                let device = state.resources.get(&grant.resource).and_then(|known| known.devices.get(id));
                let word = device
                    .map_or("Unknown", |device| if device.is_healthy { "Healthy" } else { "Unhealthy" });
                let mut health = ResourceHealth::default();
                (health.resource_id, health.health) = (id.clone(), Some(word.to_owned()));
                health
            };
            ResourceStatus {
                name: grant.resource.clone(),
                resources: Some(grant.ids.iter().map(of).collect()),
            }
        };
        let containers = state.grants.get(pod_uid).into_iter().flatten();
        containers.map(|(name, grants)| (name.clone(), grants.iter().map(status).collect())).collect()
    }

    /// Those that a container has.
    pub(crate) fn held(&self, pod_uid: &str, container: &str) -> Vec<View> {
        let state = self.state.lock();
        let grants = state.grants.get(pod_uid).and_then(|pod| pod.get(container)).into_iter().flatten();
        let ids = grants.flat_map(|grant| grant.ids.iter().map(move |id| (&grant.resource, id)));
        let view = |(resource, id): (&String, &String)| {
            let device = state.resources.get(resource).and_then(|known| known.devices.get(id));
            let nodes = device.map(|device| device.nodes.clone()).unwrap_or_default();
            View { resource: resource.clone(), id: id.clone(), nodes }
        };
        ids.map(view).collect()
    }
}
