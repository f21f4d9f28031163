//! Finds the Services behind an address.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use kube_ctrl_informer::Field;

use super::policy::Pods;
use crate::Found;

/// The Services that select pods, by their own addresses and those of their pods.
#[derive(Debug, Default)]
pub(super) struct Index(HashMap<IpAddr, Vec<Arc<Selecting>>>);

#[derive(Debug)]
struct Selecting {
    service: Arc<Service>,
    slices: Vec<Arc<EndpointSlice>>,
}

impl Index {
    pub(super) fn new(services: impl Iterator<Item = Found>) -> Self {
        let mut index = Self::default();
        for (service, mut slices) in services {
            let Some(service) = service.filter(|service| has_selector(service)) else { continue };
            slices.retain(|slice| !is_hand_written(slice));
            let selecting = Arc::new(Selecting { service, slices });
            for ip in frontends(&selecting.service)
                .chain(selecting.slices.iter().flat_map(|slice| addresses(slice)))
            {
                index.0.entry(ip).or_default().push(selecting.clone());
            }
        }
        index
    }

    /// The pods that an address leads to, as each Service knows them.
    pub(super) fn pods(&self, address: SocketAddr) -> impl Iterator<Item = Pods<'_>> {
        self.0.get(&address.ip()).into_iter().flatten().filter_map(move |selecting| selecting.pods(address))
    }
}

impl Selecting {
    fn pods(&self, address: SocketAddr) -> Option<Pods<'_>> {
        let (spec, asked) = (self.service.spec.as_ref()?, i32::from(address.port()));
        let mut ports =
            spec.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|is| is == "TCP"));
        let (service_port, port) = match frontends(&self.service).any(|ip| ip == address.ip()) {
            true => ports.find(|port| port.port == asked).map(|port| (Some(port), self.target_port(port)))?,
            false => (ports.find(|port| self.target_port(port) == Some(asked)), Some(asked)),
        };
        let port_name = service_port.and_then(|port| match port.target_port.as_ref()? {
            IntOrString::String(name) => Some(name.as_str()),
            IntOrString::Int(_) => None,
        });
        let namespace = self.service.metadata.namespace.as_deref()?;
        Some(Pods { namespace, labels: spec.selector.as_ref()?, port, port_name })
    }

    fn target_port(&self, port: &ServicePort) -> Option<i32> {
        let name = port.name.as_deref().unwrap_or_default();
        let mut ports = self.slices.iter().flat_map(|slice| slice.ports.iter().flatten());
        ports.find(|other| other.name.as_deref().unwrap_or_default() == name)?.port
    }
}

pub(super) fn has_selector(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.selector.as_ref()).is_some_and(|selector| !selector.is_empty())
}

/// Whether a slice is not managed by the EndpointSlice controller.
pub(super) fn is_hand_written(slice: &EndpointSlice) -> bool {
    let manager = slice.labels().get("endpointslice.kubernetes.io/managed-by");
    manager.is_none_or(|manager| manager != "endpointslice-controller.k8s.io")
}

pub(super) fn addresses(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok())
}

/// Cluster IPs, external IPs and those of the load balancer.
fn frontends(service: &Service) -> impl Iterator<Item = IpAddr> {
    let own =
        service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().chain(&spec.external_ips).flatten());
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let balanced = balancer.into_iter().flatten().filter_map(|point| point.ip.as_ref());
    own.chain(balanced).filter_map(|ip| ip.parse().ok())
}
