//! Validates the node addresses that add-ons publish as endpoints.

use std::net::IpAddr;

/// Returns whether a node's address is valid as an endpoint. A forged Node status must not redirect other
/// nodes to their own loopback or invalidate the whole EndpointSlice.
pub(crate) fn is_valid_endpoint_address(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(address.is_loopback() || address.is_unspecified() || is_special || address.is_multicast())
}
