//! The Service IP of cluster DNS.

use std::net::IpAddr;

use kube_cluster_compose::{DNS_ADDRESS_INDEX, nth_address};

use crate::host::local_node::LocalNode;

/// Returns the cluster DNS Service IP, or `None` if this machine has no address that pods can reach.
pub(crate) fn address(node: &LocalNode) -> Option<IpAddr> {
    if unavailable_reason(node).is_some() {
        return None;
    }
    nth_address(node.ranges.services, DNS_ADDRESS_INDEX)
}

/// Explains to the operator why this machine cannot serve cluster DNS. Returns `None` if it can.
pub(crate) fn unavailable_reason(node: &LocalNode) -> Option<&'static str> {
    if !node.ip_is_primary() {
        return Some("the node IP and the Service CIDR differ in IP family");
    }
    if node.ip.is_loopback() {
        return Some("this machine has only a loopback address");
    }
    None
}
