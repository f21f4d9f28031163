//! Detects the host's networks and the node IP.

use std::net::IpAddr;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_node::internal::network::host::{HostNetwork, LoopbackFallbacks, Network};
use kube_node::internal::network::mesh::Mode;

use super::local_node::LocalNode;
use super::rootless;
use crate::config::ResolvedCidrs;

/// Detects the node IP afresh, even if an earlier start has pinned one, and pins it for this process.
pub(crate) fn pin_node_ip(node: &LocalNode) {
    host::pin_node_ip(select_node_ip(node));
}

/// Returns the IP that the node would get if it started at this moment.
pub(crate) fn select_node_ip(node: &LocalNode) -> IpAddr {
    let ipv6 = if node.ranges.services.addr().is_ipv6() { host::find_node_ipv6() } else { None };
    let found = ipv6.unwrap_or_else(host::find_node_ip);

    // A pod has a loopback interface of its own, so it could not reach the node at such an address.
    if found.is_loopback() && node.runs_pods() { LoopbackFallbacks::ADDRESS } else { found }
}

/// Returns the host's current IP, if it has one that other machines can reach.
pub(crate) fn detect_node_ip(node: &LocalNode) -> Option<IpAddr> {
    let found = select_node_ip(node);
    let is_link_local = matches!(found, IpAddr::V4(address) if address.is_link_local());
    if found.is_loopback() || found == LoopbackFallbacks::ADDRESS || is_link_local {
        return None;
    }
    Some(found)
}

/// Returns the host's networks, excluding routes to pods when pod routing is managed externally.
pub(crate) fn host_networks(ranges: &ResolvedCidrs, mode: Mode) -> Result<HostNetwork, Failure> {
    let mut host = HostNetwork::read()?;
    host.networks.extend(rootless::host_networks());

    if mode == Mode::None {
        let pods = ranges.cluster_cidrs();
        host.networks.retain(|network| match network {
            Network::Route(to, _) => !pods.iter().any(|range| range.contains(to)),
            _ => true,
        });
    }
    Ok(host)
}
