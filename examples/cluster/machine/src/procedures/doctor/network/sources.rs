//! The networks from which other machines of the cluster connect.

use std::net::IpAddr;

use ipnet::IpNet;
use kube_node::internal::network::host::{HostNetwork, Network};

use crate::procedures::doctor::DoctorOptions;

/// The sources that firewall rules admit to the cluster's internal ports.
pub(super) struct Sources {
    pub(super) nodes: Vec<IpNet>,
    /// The subnets that stand in for the nodes, if the caller has named none.
    pub(super) assumed: Vec<IpNet>,
    /// Empty unless the caller has named them.
    pub(super) control_plane: Vec<IpNet>,
    /// The node IPs in whose IP family no worker is admitted.
    pub(super) uncovered: Vec<IpAddr>,
}

impl Sources {
    pub(super) fn new(options: &DoctorOptions, node_ips: &[IpAddr], host: &HostNetwork) -> Self {
        let subnets = node_ips.iter().filter_map(|ip| private_subnet(*ip, host));
        let assumed = if options.allow_nodes.is_empty() { subnets.collect() } else { Vec::new() };
        let workers = [&assumed[..], &options.allow_nodes].concat();
        let nodes = [&workers[..], &options.allow_control_plane].concat();

        Self {
            uncovered: node_ips.iter().copied().filter(|ip| !has_family_of(&workers, *ip)).collect(),
            nodes: without_overlaps(&nodes),
            assumed: without_overlaps(&assumed),
            control_plane: without_overlaps(&options.allow_control_plane),
        }
    }
}

fn has_family_of(networks: &[IpNet], ip: IpAddr) -> bool {
    networks.iter().any(|network| network.addr().is_ipv4() == ip.is_ipv4())
}

/// Returns the subnet of a private address. That of a public one may hold a provider's other customers.
fn private_subnet(ip: IpAddr, host: &HostNetwork) -> Option<IpNet> {
    let is_private = match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    };
    if !is_private {
        return None;
    }

    let subnet = host.networks.iter().find_map(|network| match network {
        Network::Address(subnet, _) if subnet.addr() == ip => Some(*subnet),
        _ => None,
    });
    // A subnet of one address has no other machines.
    subnet.filter(|subnet| subnet.prefix_len() < subnet.max_prefix_len())
}

/// Drops the networks that others contain. Adjacent ones are not merged, so that a machine's rule can be deleted alone.
fn without_overlaps(networks: &[IpNet]) -> Vec<IpNet> {
    let mut networks: Vec<_> = networks.iter().map(IpNet::trunc).collect();
    networks.sort();
    networks.dedup_by(|next, kept| kept.contains(&*next));
    networks
}
