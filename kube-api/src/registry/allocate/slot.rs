//! The Service fields that need a ClusterIP or NodePort.

use kube_api_kinds::kinds::service_needs;
use kube_api_schema::error::Error;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

use super::allocation::ServiceIpOrPort;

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
/// Explicitly requested ports come first, so that they are not allocated dynamically to another field.
pub(super) fn allocation_slots(spec: &Value) -> Vec<ServiceIpOrPortField> {
    let has_address = service_needs::needs_cluster_ip(spec) && text(spec, "/clusterIP") != "None";
    let addresses =
        (0..list(spec, "/ipFamilies").len()).filter(|_| has_address).map(ServiceIpOrPortField::Address);
    let ports = (0..list(spec, "/ports").len())
        .filter(|_| service_needs::needs_node_ports(spec))
        .map(ServiceIpOrPortField::Port);
    let ports =
        ports.filter(|slot| service_needs::allocates_node_ports(spec) || slot.requested(spec).is_some());
    let mut ports: Vec<ServiceIpOrPortField> = ports
        .chain(service_needs::needs_health_check_node_port(spec).then_some(ServiceIpOrPortField::HealthCheck))
        .collect();
    ports.sort_by_key(|slot| slot.requested(spec).is_none());
    addresses.chain(ports).collect()
}

impl ServiceIpOrPortField {
    /// Returns the ClusterIP or NodePort that the Service spec requests in this field.
    pub(super) fn requested(self, spec: &Value) -> Option<ServiceIpOrPort> {
        ServiceIpOrPort::from_field(match self {
            Self::Address(at) => &spec["clusterIPs"][at],
            Self::Port(at) => &spec["ports"][at]["nodePort"],
            Self::HealthCheck => &spec["healthCheckNodePort"],
        })
    }

    /// Returns the NodePort of a Service port with the same port number and another protocol.
    pub(super) fn same_port_allocation(self, spec: &Value) -> Option<ServiceIpOrPort> {
        let Self::Port(at) = self else { return None };
        let same_port = list(spec, "/ports").iter().filter(|port| port["port"] == spec["ports"][at]["port"]);
        same_port.map(|port| &port["nodePort"]).find_map(ServiceIpOrPort::from_field)
    }

    /// Writes an allocated ClusterIP or NodePort into this field of the Service spec.
    pub(super) fn assign(self, spec: &mut Value, allocation: ServiceIpOrPort) {
        match self {
            Self::Address(at) => {
                let mut addresses = list(spec, "/clusterIPs").to_vec();
                addresses.resize(addresses.len().max(at + 1), Value::Null);
                addresses[at] = allocation.to_value();
                spec["clusterIP"] = addresses[0].clone();
                spec["clusterIPs"] = addresses.into();
            }
            Self::Port(at) => spec["ports"][at]["nodePort"] = allocation.to_value(),
            Self::HealthCheck => spec["healthCheckNodePort"] = allocation.to_value(),
        }
    }

    /// Builds the error for a requested ClusterIP or NodePort that cannot be allocated.
    pub(super) fn unavailable_error(
        self,
        spec: &Value,
        allocation: ServiceIpOrPort,
        reason: &str,
    ) -> Result<FieldError, Error> {
        let name = allocation.name();
        match self {
            Self::Address(_) => {
                let detail = format!("failed to allocate IP {name}: {reason}");
                Ok(FieldError::invalid("spec.clusterIPs", json!(spec["clusterIPs"]), detail))
            }
            Self::Port(at) => {
                Ok(FieldError::invalid(format!("spec.ports[{at}].nodePort"), allocation.to_value(), reason))
            }
            Self::HealthCheck => Err(Error::internal(format!(
                "failed to allocate requested HealthCheck NodePort {name}: {reason}"
            ))),
        }
    }

    /// Builds the error for an exhausted ClusterIP or NodePort range.
    pub(super) fn range_full_error(self) -> Error {
        let what = match self {
            Self::Address(_) => "serviceIP",
            Self::Port(_) => "nodePort",
            Self::HealthCheck => "HealthCheck NodePort 0",
        };
        Error::internal(format!("failed to allocate a {what}: range is full"))
    }
}
