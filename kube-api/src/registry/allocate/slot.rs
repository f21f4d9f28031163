//! The Service fields that need a ClusterIP or NodePort.

use kube_api_kinds::kinds::service_needs;
use kube_api_schema::error::Error;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

use super::allocation::{ServiceIpOrPort, UnavailableError};
use crate::registry::{ExpectedBodyKind, ResourceRequestContext};

/// A field of a Service spec that holds a ClusterIP or NodePort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServiceIpOrPortField {
    /// The entry of `clusterIPs` at this index.
    Address(usize),
    /// The `nodePort` of the port at this index.
    Port(usize),
    /// The `healthCheckNodePort`, on which load balancers probe whether a node has endpoints of the Service.
    HealthCheck,
}

/// Returns the fields that need a ClusterIP or NodePort, in a spec whose IP families are filled in.
pub(super) fn allocation_slots(spec: &Value) -> Vec<ServiceIpOrPortField> {
    let mut slots = Vec::new();
    if service_needs::needs_cluster_ip(spec) && text(spec, "/clusterIP") != "None" {
        let family_count = list(spec, "/ipFamilies").len();
        slots.extend((0..family_count).map(ServiceIpOrPortField::Address));
    }

    let first_port = slots.len();
    if service_needs::needs_node_ports(spec) {
        for index in 0..list(spec, "/ports").len() {
            // A LoadBalancer that opts out of NodePorts still gets those that it names.
            let slot = ServiceIpOrPortField::Port(index);
            if service_needs::allocates_node_ports(spec) || slot.requested(spec).is_some() {
                slots.push(slot);
            }
        }
    }
    if service_needs::needs_health_check_node_port(spec) {
        slots.push(ServiceIpOrPortField::HealthCheck);
    }

    // Explicitly requested ports come first, so that they are not allocated dynamically to another field.
    slots[first_port..].sort_by_key(|slot| slot.requested(spec).is_none());
    slots
}

impl ServiceIpOrPortField {
    /// Returns the ClusterIP or NodePort that the Service spec requests in this field.
    pub(super) fn requested(self, spec: &Value) -> Option<ServiceIpOrPort> {
        let field = match self {
            Self::Address(index) => &spec["clusterIPs"][index],
            Self::Port(index) => &spec["ports"][index]["nodePort"],
            Self::HealthCheck => &spec["healthCheckNodePort"],
        };
        ServiceIpOrPort::from_field(field)
    }

    /// Returns the NodePort of a Service port with the same port number and another protocol.
    pub(super) fn same_port_allocation(self, spec: &Value) -> Option<ServiceIpOrPort> {
        let Self::Port(index) = self else { return None };
        let number = &spec["ports"][index]["port"];
        list(spec, "/ports")
            .iter()
            .filter(|port| port["port"] == *number)
            .find_map(|port| ServiceIpOrPort::from_field(&port["nodePort"]))
    }

    /// Writes an allocated ClusterIP or NodePort into this field of the Service spec.
    pub(super) fn assign(self, spec: &mut Value, allocation: ServiceIpOrPort) {
        match self {
            Self::Address(index) => {
                let mut addresses = list(spec, "/clusterIPs").to_vec();
                addresses.resize(addresses.len().max(index + 1), Value::Null);
                addresses[index] = allocation.to_value();

                spec["clusterIP"] = addresses[0].clone();
                spec["clusterIPs"] = addresses.into();
            }
            Self::Port(index) => spec["ports"][index]["nodePort"] = allocation.to_value(),
            Self::HealthCheck => spec["healthCheckNodePort"] = allocation.to_value(),
        }
    }

    /// Builds the error for a requested ClusterIP or NodePort that cannot be allocated.
    pub(super) fn unavailable_error(
        self,
        subject: &ResourceRequestContext,
        spec: &Value,
        allocation: ServiceIpOrPort,
        reason: &UnavailableError,
    ) -> Error {
        let name = allocation.name();
        let error = match self {
            Self::Address(_) => {
                let detail = format!("failed to allocate IP {name}: {reason}");
                FieldError::invalid("spec.clusterIPs", json!(spec["clusterIPs"]), detail)
            }
            Self::Port(index) => {
                let path = format!("spec.ports[{index}].nodePort");
                FieldError::invalid(path, allocation.to_value(), reason.to_string())
            }
            Self::HealthCheck => {
                let message = format!("failed to allocate requested HealthCheck NodePort {name}: {reason}");
                return Error::internal(message);
            }
        };
        ExpectedBodyKind::for_kind(&subject.kind).invalid_error(&subject.name, vec![error])
    }

    /// Builds the error for an exhausted ClusterIP or NodePort range.
    pub(super) fn range_full_error(self) -> Error {
        let field = match self {
            Self::Address(_) => "serviceIP",
            Self::Port(_) => "nodePort",
            // Upstream's message includes the port, which is 0 because none was allocated.
            Self::HealthCheck => "HealthCheck NodePort 0",
        };
        Error::internal(format!("failed to allocate a {field}: range is full"))
    }
}
