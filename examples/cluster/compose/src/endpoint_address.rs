//! The addresses and the readiness of nodes, which add-ons publish as endpoints.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::NodeStatus;

/// Returns a node's internal IPs that are valid as endpoints, the primary one first.
pub(crate) fn endpoint_addresses(status: &NodeStatus) -> impl Iterator<Item = IpAddr> {
    let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    internal.filter_map(|address| address.address.parse().ok()).filter(|ip| is_valid_endpoint_address(*ip))
}

pub(crate) fn is_node_ready(status: &NodeStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Returns whether a node's address is valid as an endpoint. A forged Node status must not redirect other
/// nodes to their own loopback or invalidate the whole EndpointSlice.
pub(crate) fn is_valid_endpoint_address(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(address.is_loopback() || address.is_unspecified() || is_special || address.is_multicast())
}
