//! Finds the Services that an IP address belongs to.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use kube_ctrl_informer::Field;

use super::policy::NetworkPolicyTargetPods;
use crate::resources::service::ServiceWithSlices;

/// Services, indexed by their own IPs, their selected pods' IPs and their node ports.
#[derive(Debug, Default)]
pub(super) struct ServicesByIp {
    by_ip: HashMap<IpAddr, Vec<Arc<IndexedService>>>,
    by_node_port: HashMap<i32, Vec<Arc<IndexedService>>>,
}

#[derive(Debug)]
struct IndexedService {
    service: Arc<Service>,
    /// The slices of the selected pods.
    slices: Vec<Arc<EndpointSlice>>,
    manual_slices: Vec<Arc<EndpointSlice>>,
}

impl ServicesByIp {
    /// `is_forged` tells whether an address cannot be a pod of a namespace.
    pub(super) fn new(
        services: impl Iterator<Item = ServiceWithSlices>,
        is_forged: impl Fn(&str, IpAddr) -> bool,
    ) -> Self {
        let mut index = Self::default();
        for ServiceWithSlices { service, slices } in services {
            let Some(service) = service else { continue };
            let namespace = service.namespace().unwrap_or_default();
            let (slices, mut manual_slices): (Vec<_>, Vec<_>) =
                slices.into_iter().partition(|slice| follows_selector(&service, slice));
            // A slice with a forged address is checked as a hand-written one too.
            for slice in &slices {
                if endpoint_ips(slice).any(|ip| is_forged(&namespace, ip)) {
                    manual_slices.push(slice.clone());
                }
            }
            let indexed = Arc::new(IndexedService { service, slices, manual_slices });

            let pod_ips = indexed.slices.iter().flat_map(|slice| endpoint_ips(slice));
            for ip in service_ips(&indexed.service).chain(pod_ips) {
                index.by_ip.entry(ip).or_default().push(indexed.clone());
            }
            let ports = indexed.service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
            for node_port in ports.filter_map(|port| port.node_port) {
                index.by_node_port.entry(node_port).or_default().push(indexed.clone());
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
        self.at(address.ip())
            .filter(|indexed| has_selector(&indexed.service))
            .filter_map(move |indexed| indexed.pods(address, protocol))
    }

    /// Returns the Services that have `ip` as their own address, or as that of a pod.
    fn at(&self, ip: IpAddr) -> impl Iterator<Item = &Arc<IndexedService>> {
        self.by_ip.get(&ip).into_iter().flatten()
    }

    /// Returns the manually managed endpoints to which a Service's own address forwards.
    pub(super) fn manual_endpoints(&self, address: SocketAddr, protocol: &str) -> Vec<SocketAddr> {
        let mut endpoints = Vec::new();
        for indexed in self.at(address.ip()).filter(|indexed| indexed.has_ip(address.ip())) {
            for port in indexed.ports(protocol).filter(|port| port.port == i32::from(address.port())) {
                endpoints.extend(indexed.manual_slices.iter().flat_map(|slice| endpoints_of(slice, port)));
            }
        }
        endpoints
    }

    /// Returns the cluster IP and port of each Service that has `address` as its external or load balancer address.
    pub(super) fn resolve_external(&self, address: SocketAddr, protocol: &str) -> Vec<SocketAddr> {
        self.at(address.ip())
            .filter(|indexed| indexed.has_ip(address.ip()))
            .filter(|indexed| indexed.ports(protocol).any(|port| port.port == i32::from(address.port())))
            .filter_map(|indexed| {
                Some(SocketAddr::new(service_ips(&indexed.service).next()?, address.port()))
            })
            .collect()
    }

    /// Returns the cluster IP and port that a node port stands for.
    pub(super) fn resolve_node_port(&self, node_port: u16, protocol: &str) -> Option<SocketAddr> {
        let node_port = i32::from(node_port);
        self.by_node_port.get(&node_port)?.iter().find_map(|indexed| {
            let port = indexed.ports(protocol).find(|port| port.node_port == Some(node_port))?;
            Some(SocketAddr::new(service_ips(&indexed.service).next()?, port.port.try_into().ok()?))
        })
    }
}

impl IndexedService {
    /// Whether `ip` is an address of the Service itself, and not of one of its pods.
    fn has_ip(&self, ip: IpAddr) -> bool {
        service_ips(&self.service).any(|own| own == ip)
    }

    fn ports<'a>(&'a self, protocol: &'a str) -> impl Iterator<Item = &'a ServicePort> {
        let ports = self.service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        ports.filter(move |port| port.protocol.as_deref().unwrap_or("TCP") == protocol)
    }

    fn pods<'a>(&'a self, address: SocketAddr, protocol: &'a str) -> Option<NetworkPolicyTargetPods<'a>> {
        let spec = self.service.spec.as_ref()?;
        let requested_port = i32::from(address.port());
        let mut ports = self.ports(protocol);
        // At the Service's address the port is the Service's, while at a pod's address it is the target port.
        let (service_port, port) = if self.has_ip(address.ip()) {
            let service_port = ports.find(|port| port.port == requested_port)?;
            (Some(service_port), self.target_port(service_port))
        } else {
            (ports.find(|port| self.target_port(port) == Some(requested_port)), Some(requested_port))
        };
        let port_name = service_port.and_then(|port| match port.target_port.as_ref()? {
            IntOrString::String(name) => Some(name.as_str()),
            IntOrString::Int(_) => None,
        });
        let namespace = self.service.metadata.namespace.as_deref()?;
        Some(NetworkPolicyTargetPods {
            namespace,
            service: service_port.and(self.service.metadata.name.as_deref()),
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

/// Whether a Service has a selector that the EndpointSlice controller acts on.
pub(super) fn has_selector(service: &Service) -> bool {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"));
    let selector = spec.and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| !selector.is_empty()) && service.metadata.deletion_timestamp.is_none()
}

/// Whether the EndpointSlice controller keeps a slice equal to the selected pods. Its label alone does not show
/// that, because a slice's author can set it, and the controller ignores a slice that a finalizer holds.
pub(super) fn follows_selector(service: &Service, slice: &EndpointSlice) -> bool {
    has_selector(service) && !is_manually_managed(slice) && slice.metadata.deletion_timestamp.is_none()
}

fn endpoints_of(slice: &EndpointSlice, port: &ServicePort) -> Vec<SocketAddr> {
    let name = port.name.as_deref().unwrap_or_default();
    let named =
        slice.ports.iter().flatten().filter(|other| other.name.as_deref().unwrap_or_default() == name);
    let numbers = named.filter_map(|other| u16::try_from(other.port?).ok());
    numbers.flat_map(|number| endpoint_ips(slice).map(move |ip| SocketAddr::new(ip, number))).collect()
}

/// Whether an EndpointSlice is managed by something other than the EndpointSlice controller.
pub(super) fn is_manually_managed(slice: &EndpointSlice) -> bool {
    let manager = slice.labels().get("endpointslice.kubernetes.io/managed-by");
    manager.is_none_or(|manager| manager != "endpointslice-controller.k8s.io")
}

pub(crate) fn endpoint_ips(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    slice.endpoints.items().iter().filter_map(endpoint_ip)
}

pub(super) fn endpoint_ip(endpoint: &Endpoint) -> Option<IpAddr> {
    endpoint.addresses.first()?.parse().ok()
}

pub(super) fn cluster_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().flatten()).filter_map(|ip| ip.parse().ok())
}

/// Returns a Service's cluster IPs, external IPs and load balancer IPs.
pub(crate) fn service_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    let spec_ips =
        service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().chain(&spec.external_ips).flatten());
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let balancer_ips = balancer.into_iter().flatten().filter_map(|ingress| ingress.ip.as_ref());
    spec_ips.chain(balancer_ips).filter_map(|ip| ip.parse().ok())
}
