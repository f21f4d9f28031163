//! Services and their ports.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::IngressServiceBackend;

/// The result of looking up a Service: the Service, if it exists, and its EndpointSlices.
pub(crate) type ServiceWithSlices = (Option<Arc<Service>>, Vec<Arc<EndpointSlice>>);

/// Returns the TCP port of a Service that an Ingress names or numbers.
pub(crate) fn find_port<'s>(
    service: &'s Service,
    reference: &IngressServiceBackend,
) -> Option<&'s ServicePort> {
    find_port_for("TCP", service, reference)
}

pub(crate) fn find_port_for<'s>(
    protocol: &str,
    service: &'s Service,
    reference: &IngressServiceBackend,
) -> Option<&'s ServicePort> {
    let wanted = reference.port.as_ref()?;
    let is_referenced = |port: &ServicePort| match &wanted.name {
        Some(_) => port.name == wanted.name,
        None => Some(port.port) == wanted.number,
    };
    service
        .spec
        .as_ref()?
        .ports
        .iter()
        .flatten()
        .find(|port| is_referenced(port) && port.protocol.as_deref().unwrap_or("TCP") == protocol)
}

pub(crate) fn is_tcp(port: &ServicePort) -> bool {
    port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
}
