//! The Service IP of cluster DNS.

use std::net::IpAddr;

use kube_cluster_compose::{DNS_ADDRESS_INDEX, nth_address};

use crate::host::local_node::LocalNode;

/// Returns the cluster DNS Service IP, or `None` if this machine has no address that pods can reach.
pub(crate) fn address(node: &LocalNode) -> Option<IpAddr> {
    unavailable_reason(node).map_or_else(|| nth_address(node.ranges.services, DNS_ADDRESS_INDEX), |_| None)
}

pub(crate) fn unavailable_reason(node: &LocalNode) -> Option<&'static str> {
    if !node.ip_is_primary() {
        return Some("the node IP and the Service CIDR differ in IP family");
    }
    node.ip.is_loopback().then_some("this machine has only a loopback address")
}
