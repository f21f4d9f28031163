//! Finds the Services that an IP address belongs to.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use kube_ctrl_informer::Field;

use super::policy::NetworkPolicyTargetPods;
use crate::ServiceWithSlices;

/// Services with a selector, indexed by their own IPs and their pods' IPs.
#[derive(Debug, Default)]
pub(super) struct ServicesByIp(HashMap<IpAddr, Vec<Arc<IndexedService>>>);

#[derive(Debug)]
struct IndexedService {
    service: Arc<Service>,
    slices: Vec<Arc<EndpointSlice>>,
}

impl ServicesByIp {
    pub(super) fn new(services: impl Iterator<Item = ServiceWithSlices>) -> Self {
        let mut index = Self::default();
        for (service, mut slices) in services {
            let Some(service) = service.filter(|service| has_selector(service)) else { continue };
            slices.retain(|slice| !is_manually_managed(slice));
            let indexed = Arc::new(IndexedService { service, slices });
            for ip in service_ips(&indexed.service)
                .chain(indexed.slices.iter().flat_map(|slice| endpoint_ips(slice)))
            {
                index.0.entry(ip).or_default().push(indexed.clone());
            }
        }
        index
    }

    /// Returns the pods that an address leads to, as described by each matching Service.
    pub(super) fn pods<'a>(
        &'a self,
        address: SocketAddr,
        protocol: &'a str,
    ) -> impl Iterator<Item = NetworkPolicyTargetPods<'a>> {
        self.0
            .get(&address.ip())
            .into_iter()
            .flatten()
            .filter_map(move |indexed| indexed.pods(address, protocol))
    }
}

impl IndexedService {
    fn pods<'a>(&'a self, address: SocketAddr, protocol: &'a str) -> Option<NetworkPolicyTargetPods<'a>> {
        let (spec, requested_port) = (self.service.spec.as_ref()?, i32::from(address.port()));
        let mut ports =
            spec.ports.iter().flatten().filter(|port| port.protocol.as_deref().unwrap_or("TCP") == protocol);
        let (service_port, port) = match service_ips(&self.service).any(|ip| ip == address.ip()) {
            true => ports
                .find(|port| port.port == requested_port)
                .map(|port| (Some(port), self.target_port(port)))?,
            false => {
                (ports.find(|port| self.target_port(port) == Some(requested_port)), Some(requested_port))
            }
        };
        let port_name = service_port.and_then(|port| match port.target_port.as_ref()? {
            IntOrString::String(name) => Some(name.as_str()),
            IntOrString::Int(_) => None,
        });
        let namespace = self.service.metadata.namespace.as_deref()?;
        Some(NetworkPolicyTargetPods {
            namespace,
            labels: spec.selector.as_ref()?,
            protocol,
            port,
            port_name,
        })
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

/// Whether an EndpointSlice is managed by something other than the EndpointSlice controller.
pub(super) fn is_manually_managed(slice: &EndpointSlice) -> bool {
    let manager = slice.labels().get("endpointslice.kubernetes.io/managed-by");
    manager.is_none_or(|manager| manager != "endpointslice-controller.k8s.io")
}

pub(crate) fn endpoint_ips(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok())
}

/// Returns a Service's cluster IPs, external IPs and load balancer IPs.
pub(crate) fn service_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    let spec_ips =
        service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().chain(&spec.external_ips).flatten());
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let balancer_ips = balancer.into_iter().flatten().filter_map(|ingress| ingress.ip.as_ref());
    spec_ips.chain(balancer_ips).filter_map(|ip| ip.parse().ok())
}
