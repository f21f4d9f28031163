//! This machine's server of cluster DNS.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use kube_cluster_compose::{DNS_ADDRESS_INDEX, Dns, Failure, Node, nth_address};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_netproxy::dns::{Config, Upstreams};
use tokio::sync::watch;

use crate::{MachineConfig, Part};

/// The port on the node; port 53 may be somebody else's.
pub(crate) const PORT: u16 = 10053;
const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::LOCALHOST, 8));

/// The address that pods ask; none on a machine without an address that they could reach.
pub(crate) fn address(machine: &MachineConfig) -> Option<IpAddr> {
    obstacle(machine).map_or_else(|| nth_address(machine.ranges.services, DNS_ADDRESS_INDEX), |_| None)
}

fn obstacle(machine: &MachineConfig) -> Option<&'static str> {
    if !machine.node_ip_is_primary() {
        return Some("the node IP and the Service CIDR differ in IP family");
    }
    machine.node_ip().is_loopback().then_some("this machine has only a loopback address")
}

/// Adds the server. Pods of nodes without one arrive from the addresses of `other_nodes`.
pub(crate) async fn add(
    node: Node,
    machine: &MachineConfig,
    other_nodes: watch::Receiver<Vec<IpAddr>>,
    progress: &Progress,
) -> Result<Node, Failure> {
    if !machine.cluster.has(Part::Dns) {
        return Ok(node);
    }
    if let Some(obstacle) = obstacle(machine) {
        progress.say(&format!("  {obstacle}: pods get no cluster DNS (see --node-ip)"));
        return Ok(node);
    }
    let service_ip = address(machine).ok_or("the Service CIDR is too small for cluster DNS")?;
    // Whoever else reaches the node gets no answer: it would be a resolver for the whole network.
    let clients = [machine.cluster_cidrs(), vec![machine.node_ip().into(), LOOPBACK]].concat();
    let dns = Dns::bind((machine.node_ip(), PORT).into(), Config { clients, ..Config::default() }).await?;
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
