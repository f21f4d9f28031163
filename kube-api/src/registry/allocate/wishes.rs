//! What a service wants, and where it is written.

use kube_api_kinds::kinds::needs;
use kube_api_schema::error::Error;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

use super::share::Share;

/// A field of a service's specification that holds a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wish {
    /// The address of the family at this place.
    Address(usize),
    /// That of the nodes for the port at this place.
    Port(usize),
    /// The port by which load balancers find out which nodes have pods of the service.
    HealthCheck,
}

/// All wishes of a specification whose families are complete. Ports that are named come before the others, so that none of them is
/// handed out by chance.
pub(super) fn wishes(spec: &Value) -> Vec<Wish> {
    let has_address = needs::address(spec) && text(spec, "/clusterIP") != "None";
    let addresses = (0..list(spec, "/ipFamilies").len()).filter(|_| has_address).map(Wish::Address);
    let ports = (0..list(spec, "/ports").len()).filter(|_| needs::node_ports(spec)).map(Wish::Port);
    let ports = ports.filter(|wish| needs::free_node_ports(spec) || wish.named(spec).is_some());
    let mut ports: Vec<Wish> = ports.chain(needs::health_check(spec).then_some(Wish::HealthCheck)).collect();
    ports.sort_by_key(|wish| wish.named(spec).is_none());
    addresses.chain(ports).collect()
}

impl Wish {
    /// What stands in the field.
    pub(super) fn named(self, spec: &Value) -> Option<Share> {
        Share::of(match self {
            Self::Address(at) => &spec["clusterIPs"][at],
            Self::Port(at) => &spec["ports"][at]["nodePort"],
            Self::HealthCheck => &spec["healthCheckNodePort"],
        })
    }

    /// What the same port has for another protocol.
    pub(super) fn of_twin(self, spec: &Value) -> Option<Share> {
        let Self::Port(at) = self else { return None };
        let twins = list(spec, "/ports").iter().filter(|port| port["port"] == spec["ports"][at]["port"]);
        twins.map(|port| &port["nodePort"]).find_map(Share::of)
    }

    /// Writes the field.
    pub(super) fn grant(self, spec: &mut Value, share: Share) {
        match self {
            Self::Address(at) => {
                let mut addresses = list(spec, "/clusterIPs").to_vec();
                addresses.resize(addresses.len().max(at + 1), Value::Null);
                addresses[at] = share.value();
                spec["clusterIP"] = addresses[0].clone();
                spec["clusterIPs"] = addresses.into();
            }
            Self::Port(at) => spec["ports"][at]["nodePort"] = share.value(),
            Self::HealthCheck => spec["healthCheckNodePort"] = share.value(),
        }
    }

    /// The complaint about a share that is named and cannot be had.
    pub(super) fn refused(self, spec: &Value, share: Share, why: &str) -> Result<FieldError, Error> {
        let name = share.name();
        match self {
            Self::Address(_) => {
                let detail = format!("failed to allocate IP {name}: {why}");
                Ok(FieldError::invalid("spec.clusterIPs", json!(spec["clusterIPs"]), detail))
            }
            Self::Port(at) => {
                Ok(FieldError::invalid(format!("spec.ports[{at}].nodePort"), share.value(), why))
            }
            Self::HealthCheck => Err(Error::internal(format!(
                "failed to allocate requested HealthCheck NodePort {name}: {why}"
            ))),
        }
    }

    /// The error when nothing is left.
    pub(super) fn exhausted(self) -> Error {
        let what = match self {
            Self::Address(_) => "serviceIP",
            Self::Port(_) => "nodePort",
            Self::HealthCheck => "HealthCheck NodePort 0",
        };
        Error::internal(format!("failed to allocate a {what}: range is full"))
    }
}
