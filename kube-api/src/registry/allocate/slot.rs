//! The Service fields that need a ClusterIP or NodePort.

use kube_api_kinds::kinds::service_needs;
use kube_api_schema::error::Error;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

use super::allocation::Allocation;

/// A field of a Service spec that holds an allocated value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AllocationSlot {
    /// The entry of `clusterIPs` at this index.
    Address(usize),
    /// The `nodePort` of the port at this index.
    Port(usize),
    /// The `healthCheckNodePort`, on which load balancers probe whether a node has endpoints of the Service.
    HealthCheck,
}

/// Returns all slots of a spec whose IP families are filled in. Explicitly requested ports come first, so
/// that they are not allocated dynamically to another slot.
pub(super) fn allocation_slots(spec: &Value) -> Vec<AllocationSlot> {
    let has_address = service_needs::needs_cluster_ip(spec) && text(spec, "/clusterIP") != "None";
    let addresses = (0..list(spec, "/ipFamilies").len()).filter(|_| has_address).map(AllocationSlot::Address);
    let ports = (0..list(spec, "/ports").len())
        .filter(|_| service_needs::needs_node_ports(spec))
        .map(AllocationSlot::Port);
    let ports =
        ports.filter(|slot| service_needs::allocates_node_ports(spec) || slot.requested(spec).is_some());
    let mut ports: Vec<AllocationSlot> = ports
        .chain(service_needs::needs_health_check_node_port(spec).then_some(AllocationSlot::HealthCheck))
        .collect();
    ports.sort_by_key(|slot| slot.requested(spec).is_none());
    addresses.chain(ports).collect()
}

impl AllocationSlot {
    /// Returns the value that the spec requests in this field.
    pub(super) fn requested(self, spec: &Value) -> Option<Allocation> {
        Allocation::from_field(match self {
            Self::Address(at) => &spec["clusterIPs"][at],
            Self::Port(at) => &spec["ports"][at]["nodePort"],
            Self::HealthCheck => &spec["healthCheckNodePort"],
        })
    }

    /// Returns the NodePort of an entry with the same port and another protocol.
    pub(super) fn same_port_allocation(self, spec: &Value) -> Option<Allocation> {
        let Self::Port(at) = self else { return None };
        let same_port = list(spec, "/ports").iter().filter(|port| port["port"] == spec["ports"][at]["port"]);
        same_port.map(|port| &port["nodePort"]).find_map(Allocation::from_field)
    }

    /// Writes an allocated value into the field.
    pub(super) fn assign(self, spec: &mut Value, allocation: Allocation) {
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

    /// Builds the error for a requested value that cannot be allocated.
    pub(super) fn unavailable_error(
        self,
        spec: &Value,
        allocation: Allocation,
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

    /// Builds the error for a full range.
    pub(super) fn range_full_error(self) -> Error {
        let what = match self {
            Self::Address(_) => "serviceIP",
            Self::Port(_) => "nodePort",
            Self::HealthCheck => "HealthCheck NodePort 0",
        };
        Error::internal(format!("failed to allocate a {what}: range is full"))
    }
}
