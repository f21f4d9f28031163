//! The clients that cluster DNS answers by default, so that it is no open resolver.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube_ctrl_informer::{Source, WatchedMap};
use tokio::sync::watch;

const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));

/// Returns the networks of the pods, and the addresses from which the server's own host asks.
pub(super) fn cluster_networks(pod_cidrs: &[IpNet], server_ip: IpAddr) -> Vec<IpNet> {
    let mut networks = pod_cidrs.to_vec();
    networks.extend([LOOPBACK, IpAddr::from(Ipv6Addr::LOCALHOST).into(), server_ip.into()]);
    networks
}

/// Publishes the addresses of all nodes, from which the queries of their pods may arrive. Never returns.
pub(super) async fn track_nodes(client: Client, seed: u64, addresses: watch::Sender<Vec<IpAddr>>) {
    let mut nodes = WatchedMap::of(Source::all::<Node>(client, seed), internal_ips);
    loop {
        addresses.send_replace(nodes.changed(None).await.values().flatten().copied().collect());
    }
}

fn internal_ips(node: &Node) -> Option<Vec<IpAddr>> {
    let addresses = node.status.as_ref()?.addresses.as_ref()?;
    let internal = addresses.iter().filter(|address| address.type_ == "InternalIP");
    Some(internal.filter_map(|address| address.address.parse().ok()).collect())
}
