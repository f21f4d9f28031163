//! PodResources API responses.

use std::sync::Arc;

use k8s_openapi::api::core::v1 as api;

use super::messages::{
    AllocatableResourcesResponse, CdiDevice, ClaimResource, ContainerDevices, ContainerMemory,
    ContainerResources, DynamicResource, GetPodResourcesRequest, GetPodResourcesResponse,
    ListPodResourcesResponse, NumaNode, PodResources, Topology,
};
use crate::{
    Error, Result,
    pod::{
        phase::is_pod_terminal,
        spec::{ContainerKind, containers, pod_ref},
    },
    resources::{
        claims::{DraManager, DriverDevice},
        devices::{DeviceManager, DeviceWithTopology},
        resource_managers::{MemoryBlock, ResourceManager},
    },
    state::pod_table::PodTable,
};

/// The kubelet state from which PodResources responses are built.
#[derive(Clone)]
pub(crate) struct PodResourcesProviders {
    pub(crate) pods: PodTable,
    pub(crate) devices: Arc<DeviceManager>,
    pub(crate) claims: Arc<DraManager>,
    pub(crate) resource_manager: Arc<ResourceManager>,
}

impl PodResourcesProviders {
    /// Lists the resources of all pods that are not in a terminal phase.
    pub(super) fn list(&self) -> ListPodResourcesResponse {
        ListPodResourcesResponse {
            pods: self
                .pods
                .all()
                .iter()
                .filter(|pod| !is_pod_terminal(pod))
                .map(|pod| self.pod_resources(pod))
                .collect(),
        }
    }

    pub(super) fn get(&self, request: &GetPodResourcesRequest) -> Result<GetPodResourcesResponse> {
        let GetPodResourcesRequest { name, namespace } = request;
        let Some(pod) = self.pods.find(namespace, name) else {
            return Err(Error::Failed(format!("pod {name} in namespace {namespace} not found")));
        };
        Ok(GetPodResourcesResponse { pod: Some(self.pod_resources(&pod)) })
    }

    pub(super) fn allocatable(&self) -> AllocatableResourcesResponse {
        AllocatableResourcesResponse {
            devices: self.devices.allocatable_devices().into_iter().flat_map(entries_per_numa_node).collect(),
            cpu_ids: self.resource_manager.allocatable_cpus().into_iter().map(i64::from).collect(),
            memory: self.resource_manager.allocatable_memory().into_iter().flat_map(memory_entries).collect(),
        }
    }

    /// Returns the resources of a pod's sidecar and app containers. Regular init containers hold no resources
    /// once the pod runs.
    fn pod_resources(&self, pod: &api::Pod) -> PodResources {
        let reference = pod_ref(pod);
        let long_running = containers(pod)
            .into_iter()
            .filter(|c| matches!(c.kind, ContainerKind::Sidecar | ContainerKind::App));
        PodResources {
            containers: long_running
                .map(|container| self.container_resources(pod, &reference.uid, container.spec))
                .collect(),
            name: reference.name,
            namespace: reference.namespace,
        }
    }

    fn container_resources(
        &self,
        pod: &api::Pod,
        uid: &str,
        container: api::Container,
    ) -> ContainerResources {
        let assignment = self.resource_manager.assignment(uid, &container.name);
        let devices = self.devices.container_devices(uid, &container.name);
        ContainerResources {
            cpu_ids: assignment.cpus.into_iter().map(i64::from).collect(),
            memory: memory_entries(assignment.memory).collect(),
            devices: devices.into_iter().flat_map(entries_per_numa_node).collect(),
            claims: self.claims.map_container_claims(pod, &container, claim),
            name: container.name,
        }
    }
}

/// Returns one entry for each NUMA node that the device is attached to, or a single entry if it has no topology.
fn entries_per_numa_node(device: DeviceWithTopology) -> Vec<ContainerDevices> {
    let DeviceWithTopology { resource, id, numa_nodes } = device;
    let entry = ContainerDevices { resource, ids: vec![id], topology: None };
    if numa_nodes.is_empty() {
        return vec![entry];
    }

    numa_nodes
        .into_iter()
        .map(|id| ContainerDevices {
            topology: Some(Topology { nodes: vec![NumaNode { id }] }),
            ..entry.clone()
        })
        .collect()
}

fn memory_entries(MemoryBlock { nodes, amounts }: MemoryBlock) -> impl Iterator<Item = ContainerMemory> {
    amounts.into_iter().map(move |(memory_type, bytes)| ContainerMemory {
        memory_type,
        size: bytes.unsigned_abs(),
        topology: Some(Topology { nodes: nodes.ids().map(|id| NumaNode { id: id.into() }).collect() }),
    })
}

fn claim(namespace: &str, name: &str, devices: Vec<DriverDevice<'_>>) -> DynamicResource {
    let devices = devices.into_iter().map(|(driver, device)| ClaimResource {
        cdi_devices: device.cdi_devices.iter().map(|name| CdiDevice { name: name.clone() }).collect(),
        driver: driver.to_owned(),
        pool: device.pool_name.clone(),
        device: device.device_name.clone(),
    });
    DynamicResource { name: name.to_owned(), namespace: namespace.to_owned(), devices: devices.collect() }
}
