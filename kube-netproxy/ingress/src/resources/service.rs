//! Services and their ports.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_ctrl_informer::Field;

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

/// Builds the EndpointSlice of the Service `name`, with the same name and in the IP family of `family_of`.
pub(crate) fn endpoint_slice(
    name: &str,
    managed_by: &str,
    family_of: IpAddr,
    ports: Vec<EndpointPort>,
    endpoints: &[Endpoint],
) -> EndpointSlice {
    let labels = BTreeMap::from([
        ("kubernetes.io/service-name".to_owned(), name.to_owned()),
        ("endpointslice.kubernetes.io/managed-by".to_owned(), managed_by.to_owned()),
    ]);
    let mut slice = EndpointSlice {
        metadata: ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..ObjectMeta::default() },
        address_type: ip_family(family_of).to_owned(),
        ports: Some(ports),
        ..EndpointSlice::default()
    };

    // The field is an `Option` only in some of the supported Kubernetes versions.
    slice.endpoints.given_mut().extend_from_slice(endpoints);
    slice
}

pub(crate) fn endpoint_port(name: String, number: u16, protocol: &str) -> EndpointPort {
    EndpointPort {
        name: Some(name),
        port: Some(number.into()),
        protocol: Some(protocol.to_owned()),
        app_protocol: None,
    }
}

fn refers_to(reference: &ServiceBackendPort, port: &ServicePort) -> bool {
    if reference.name.is_some() { port.name == reference.name } else { Some(port.port) == reference.number }
}

fn port_protocol(port: &ServicePort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}
