//! Values that at most one Service may hold: ClusterIPs and NodePorts.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kube_api_schema::object::list;
use serde_json::Value;

/// A ClusterIP or a NodePort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServiceIpOrPort {
    Address(IpAddr),
    Port(i64),
}

impl ServiceIpOrPort {
    /// Returns all ClusterIPs and NodePorts of a Service.
    pub(super) fn all_in_service(service: &Value) -> BTreeSet<Self> {
        let addresses = list(service, "/spec/clusterIPs").iter();
        let ports = list(service, "/spec/ports").iter().map(|port| &port["nodePort"]);
        addresses
            .chain(ports)
            .chain([&service["spec"]["healthCheckNodePort"]])
            .filter_map(Self::from_field)
            .collect()
    }

    /// Parses a ClusterIP or NodePort from the value of a Service field. Returns `None` for the values that request
    /// none: an absent or empty field, the `None` of a headless Service, and port 0.
    pub(super) fn from_field(field: &Value) -> Option<Self> {
        match field {
            Value::String(address) => address.parse().ok().map(Self::Address),
            port => port.as_i64().filter(|port| *port != 0).map(Self::Port),
        }
    }

    /// Parses the ClusterIP or NodePort in the name of its stored allocation record.
    pub(super) fn from_record_name(name: &str) -> Option<Self> {
        if let Ok(address) = name.parse() {
            return Some(Self::Address(address));
        }
        name.parse().ok().map(Self::Port)
    }

    /// Returns the name of the allocation record: the IP or port as text.
    pub(super) fn name(self) -> String {
        match self {
            Self::Address(address) => address.to_string(),
            Self::Port(port) => port.to_string(),
        }
    }

    /// Returns the JSON value for a Service field.
    pub(super) fn to_value(self) -> Value {
        match self {
            Self::Address(_) => self.name().into(),
            Self::Port(port) => port.into(),
        }
    }
}

/// The reason why a requested ClusterIP or NodePort cannot be allocated, in upstream's words.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnavailableError {
    #[error("the provided network does not match the current range")]
    AddressOutOfRange,
    #[error("provided port is not in the valid range. The range of valid ports is {low}-{high}")]
    PortOutOfRange { low: u16, high: u16 },
    #[error("provided IP is already allocated")]
    AddressInUse,
    #[error("provided port is already allocated")]
    PortInUse,
}

/// Returns the IP family name of an address: `IPv4` or `IPv6`.
pub(super) fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}
