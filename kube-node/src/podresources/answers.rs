//! PodResources API responses.

use std::sync::Arc;

use k8s_openapi::api::core::v1 as api;

use super::messages::{
    Allocatable, CdiDevice, Claim, ClaimedDevice, Container, Devices as Group, GetAnswer, GetRequest,
    NumaNode, Pod, Pods, Topology,
};
use crate::{
    Error, Result,
    agent::PodTable,
    claims::{Claims, Device},
    devices::{Devices, View},
    pod::{
        phase::is_over,
        spec::{Kind, containers, pod_ref},
    },
};

/// Where the answers come from.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) pods: PodTable,
    pub(crate) devices: Arc<Devices>,
    pub(crate) claims: Arc<Claims>,
}

impl Sources {
    /// The pods that are not over.
    pub(super) fn list(&self) -> Pods {
        Pods { pods: self.pods.all().iter().filter(|pod| !is_over(pod)).map(|pod| self.pod(pod)).collect() }
    }

    pub(super) fn get(&self, request: &GetRequest) -> Result<GetAnswer> {
        let GetRequest { name, namespace } = request;
        let missing = || Error::Failed(format!("pod {name} in namespace {namespace} not found"));
        let pod = self.pods.find(namespace, name).ok_or_else(missing)?;
        Ok(GetAnswer { pod: Some(self.pod(&pod)) })
    }

    pub(super) fn allocatable(&self) -> Allocatable {
        Allocatable { devices: self.devices.usable().into_iter().flat_map(groups).collect() }
    }

    /// A pod with the containers that stay: its init containers have nothing of their own once it runs.
    fn pod(&self, pod: &api::Pod) -> Pod {
        let whose = pod_ref(pod);
        let stay = containers(pod).into_iter().filter(|c| matches!(c.kind, Kind::Sidecar | Kind::App));
        let container = |container: api::Container| Container {
            devices: self.devices.held(&whose.uid, &container.name).into_iter().flat_map(groups).collect(),
            claims: self.claims.look(pod, &container, claim),
            name: container.name,
        };
        Pod {
            containers: stay.map(|c| container(c.spec)).collect(),
            name: whose.name,
            namespace: whose.namespace,
        }
    }
}

/// A device, once for each NUMA node that it is near to.
fn groups(device: View) -> Vec<Group> {
    let View { resource, id, nodes } = device;
    let group = |topology| Group { resource: resource.clone(), ids: vec![id.clone()], topology };
    match nodes.is_empty() {
        true => vec![group(None)],
        false => nodes.into_iter().map(|id| group(Some(Topology { nodes: vec![NumaNode { id }] }))).collect(),
    }
}

fn claim(namespace: &str, name: &str, devices: Vec<Device<'_>>) -> Claim {
    let device = |(driver, device): Device<'_>| ClaimedDevice {
        cdi_devices: device.cdi_devices.iter().map(|name| CdiDevice { name: name.clone() }).collect(),
        driver: driver.to_owned(),
        pool: device.pool_name.clone(),
        device: device.device_name.clone(),
    };
    Claim {
        name: name.to_owned(),
        namespace: namespace.to_owned(),
        devices: devices.into_iter().map(device).collect(),
    }
}
