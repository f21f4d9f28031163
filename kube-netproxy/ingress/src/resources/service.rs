//! Services and their ports.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};

/// The result of looking up a Service.
#[derive(Debug, Default)]
pub(crate) struct ServiceWithSlices {
    /// The Service, if it exists.
    pub(crate) service: Option<Arc<Service>>,
    /// The EndpointSlices that name the Service. They may exist without it.
    pub(crate) slices: Vec<Arc<EndpointSlice>>,
}

pub(crate) fn service_ports(service: &Service) -> &[ServicePort] {
    service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default()
}

/// Returns the TCP port of a Service that a backend refers to, by name or by number.
pub(crate) fn find_port<'s>(
    service: &'s Service,
    reference: &IngressServiceBackend,
) -> Option<&'s ServicePort> {
    find_port_for("TCP", service, reference)
}

/// Returns the port of a Service that a backend refers to, among those with `protocol`.
pub(crate) fn find_port_for<'s>(
    protocol: &str,
    service: &'s Service,
    reference: &IngressServiceBackend,
) -> Option<&'s ServicePort> {
    let reference = reference.port.as_ref()?;
    service_ports(service).iter().find(|port| refers_to(reference, port) && port_protocol(port) == protocol)
}

pub(crate) fn is_tcp(port: &ServicePort) -> bool {
    port_protocol(port) == "TCP"
}

/// Returns an address's family, as Services and EndpointSlices spell it.
pub(crate) fn ip_family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn refers_to(reference: &ServiceBackendPort, port: &ServicePort) -> bool {
    if reference.name.is_some() { port.name == reference.name } else { Some(port.port) == reference.number }
}

fn port_protocol(port: &ServicePort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}
