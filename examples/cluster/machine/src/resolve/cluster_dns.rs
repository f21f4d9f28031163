//! The Service IP of cluster DNS.

use std::net::IpAddr;

use kube_cluster_compose::{DNS_ADDRESS_INDEX, nth_address};

use crate::config::MachineConfig;

/// Returns the cluster DNS Service IP, or `None` if this machine has no address that pods can reach.
pub(crate) fn address(machine: &MachineConfig) -> Option<IpAddr> {
    unavailable_reason(machine)
        .map_or_else(|| nth_address(machine.ranges.services, DNS_ADDRESS_INDEX), |_| None)
}

pub(crate) fn unavailable_reason(machine: &MachineConfig) -> Option<&'static str> {
    if !machine.node_ip_is_primary() {
        return Some("the node IP and the Service CIDR differ in IP family");
    }
    machine.node_ip().is_loopback().then_some("this machine has only a loopback address")
}
