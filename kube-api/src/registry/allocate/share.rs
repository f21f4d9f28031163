//! What only one service can have.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kube_api_schema::object::list;
use serde_json::Value;

/// An address, or a port of all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    Address(IpAddr),
    Port(i64),
}

impl Share {
    /// All that a service has.
    pub(super) fn all_of(service: &Value) -> BTreeSet<Self> {
        let addresses = list(service, "/spec/clusterIPs").iter();
        let ports = list(service, "/spec/ports").iter().map(|port| &port["nodePort"]);
        addresses.chain(ports).chain([&service["spec"]["healthCheckNodePort"]]).filter_map(Self::of).collect()
    }

    /// The one that a field of a service names.
    pub(super) fn of(field: &Value) -> Option<Self> {
        match field {
            Value::String(address) => address.parse().ok().map(Self::Address),
            port => port.as_i64().filter(|port| *port != 0).map(Self::Port),
        }
    }

    /// The one whose record has this name.
    pub(super) fn named(name: &str) -> Option<Self> {
        name.parse().map(Self::Address).or_else(|_| name.parse().map(Self::Port)).ok()
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Address(address) => address.to_string(),
            Self::Port(port) => port.to_string(),
        }
    }

    /// As a field of a service has it.
    pub(super) fn value(self) -> Value {
        match self {
            Self::Address(_) => self.name().into(),
            Self::Port(port) => port.into(),
        }
    }
}

/// The family of an address, as services call it.
pub(super) fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}
