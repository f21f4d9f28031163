//! The cluster DNS server that runs on this node.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use kube_cluster_compose::{ClusterDnsServer, DNS_ADDRESS_INDEX, Failure, Node, nth_address};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_netproxy::dns::{Config, Upstreams};
use tokio::sync::watch;

use crate::{BuiltinComponent, MachineConfig};

/// The DNS server's port on the node. Port 53 may be in use by another process.
pub(crate) const PORT: u16 = 10053;
const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::LOCALHOST, 8));

/// Returns the cluster DNS Service IP, or `None` if this machine has no address that pods can reach.
pub(crate) fn address(machine: &MachineConfig) -> Option<IpAddr> {
    unavailable_reason(machine)
        .map_or_else(|| nth_address(machine.ranges.services, DNS_ADDRESS_INDEX), |_| None)
}

fn unavailable_reason(machine: &MachineConfig) -> Option<&'static str> {
    if !machine.node_ip_is_primary() {
        return Some("the node IP and the Service CIDR differ in IP family");
    }
    machine.node_ip().is_loopback().then_some("this machine has only a loopback address")
}

/// Adds the DNS server to the node. Queries from pods on nodes without their own DNS server arrive from the
/// addresses in `other_nodes`.
pub(crate) async fn add(
    node: Node,
    machine: &MachineConfig,
    other_nodes: watch::Receiver<Vec<IpAddr>>,
    progress: &Progress,
) -> Result<Node, Failure> {
    if !machine.cluster.has(BuiltinComponent::Dns) {
        return Ok(node);
    }
    if let Some(reason) = unavailable_reason(machine) {
        progress.say(&format!("  {reason}: pods get no cluster DNS (see --node-ip)"));
        return Ok(node);
    }
    let service_ip = address(machine).ok_or("the Service CIDR is too small for cluster DNS")?;
    // Answer only cluster clients, so that the node is not an open resolver for the whole network.
    let clients = [machine.cluster_cidrs(), vec![machine.node_ip().into(), LOOPBACK]].concat();
    let dns =
        ClusterDnsServer::bind((machine.node_ip(), PORT).into(), Config { clients, ..Config::default() })
            .await?;
    let upstreams = host::follow(|| Some(host_upstreams()));
    Ok(node.dns(
        dns.service_ip(service_ip)
            .configure(|server| server.with_clients(other_nodes).with_upstreams(upstreams)),
    ))
}

fn host_upstreams() -> Upstreams {
    Upstreams::from_resolv_conf(&String::from_utf8_lossy(
        &std::fs::read("/etc/resolv.conf").unwrap_or_default(),
    ))
}
