//! Maintains the EndpointSlice of the cluster DNS Service. Each node queries its local DNS server, and a node
//! without one queries any other.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube_ctrl_informer::outage::{self, Outage};
use kube_ctrl_informer::{Source, WatchedMap, seed_for};
use serde_json::{Value, json};

use crate::endpoint_address::is_valid_endpoint_address;
use crate::{Failure, objects};

/// The label on nodes that serve cluster DNS. Its value is the server's port.
pub(super) const DNS_PORT_LABEL: &str = "cluster.local/dns-port";
const SLICE_NAME: &str = "kube-dns-node";
/// The maximum number of endpoints in an EndpointSlice. Nodes beyond the limit query other nodes' servers.
const MAX_ENDPOINTS: usize = 1000;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The resync period, after which a modified or deleted EndpointSlice is repaired.
const RESYNC_PERIOD: Duration = Duration::from_secs(30);

/// The address and readiness of each cluster DNS server, by node name.
type DnsServersByNode = BTreeMap<String, (SocketAddr, bool)>;

/// Writes the EndpointSlice of cluster DNS servers: the local server, which runs before its Node exists, and
/// those of all other known nodes.
#[derive(Clone, Debug)]
pub(super) struct DnsEndpointsReconciler {
    local_server: (String, IpAddr),
    /// The DNS server port, which is the same on every node.
    port: u16,
}

impl DnsEndpointsReconciler {
    /// Creates a reconciler for the local DNS server at `address` on `node`.
    pub(super) fn new(node: String, address: SocketAddr) -> Self {
        Self { local_server: (node, address.ip()), port: address.port() }
    }

    /// Creates the EndpointSlice with only the local server, if it is missing. An existing slice is kept
    /// until [`run`](Self::run) has listed the nodes, because the other servers are still serving.
    pub(super) async fn create_if_missing(&self, client: &Client) -> Result<(), Failure> {
        let slices = objects::namespaced::<EndpointSlice>(client, "kube-system");
        objects::ensure(&slices, self.desired_slice(&DnsServersByNode::new())).await
    }

    /// Creates or updates the EndpointSlice, unless it already matches the known servers.
    async fn sync(&self, client: &Client, servers: &DnsServersByNode) -> Result<(), Failure> {
        let slices = objects::namespaced::<EndpointSlice>(client, "kube-system");
        let slice = self.desired_slice(servers);
        let is_current = |stored: &DynamicObject| {
            ["endpoints", "ports"].iter().all(|field| stored.data[field] == slice[field])
        };
        match slices.get_opt(SLICE_NAME).await? {
            Some(stored) if is_current(&stored) => Ok(()),
            Some(_) => {
                Ok(slices.patch(SLICE_NAME, &PatchParams::default(), &Patch::Merge(slice)).await.map(drop)?)
            }
            None => objects::create(&slices, slice).await.map(drop),
        }
    }

    fn desired_slice(&self, servers: &DnsServersByNode) -> Value {
        let (local_node, address) = &self.local_server;
        let others = servers.iter().filter(|(node, (other, _))| {
            *node != local_node && other.is_ipv4() == address.is_ipv4() && other.port() == self.port
        });
        let others = others.map(|(node, (address, ready))| (node, address.ip(), *ready));
        let endpoint = |(node, address, ready): (&String, IpAddr, bool)| {
            json!({"addresses": [address], "nodeName": node, "conditions": {"ready": ready},
                "hints": {"forNodes": [{"name": node}]}})
        };
        let mut all: Vec<_> =
            [(local_node, *address, true)].into_iter().chain(others).take(MAX_ENDPOINTS).collect();
        // Sorts the endpoints so that all control plane nodes write an identical slice.
        all.sort_unstable();
        let endpoints: Vec<_> = all.into_iter().map(endpoint).collect();
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": if address.is_ipv4() { "IPv4" } else { "IPv6" },
            "metadata": {"name": SLICE_NAME, "labels": {"kubernetes.io/service-name": "kube-dns",
                "endpointslice.kubernetes.io/managed-by": "cluster"}},
            "endpoints": endpoints,
            "ports": [{"name": "dns", "port": self.port, "protocol": "UDP"}, {"name": "dns-tcp", "port": self.port, "protocol": "TCP"}]})
    }

    /// Watches the nodes that serve cluster DNS, and updates the EndpointSlice whenever they change.
    pub(super) async fn run(self, client: Client) {
        let source =
            Source::all::<Node>(client.clone(), seed_for(&self.local_server.0)).labels(DNS_PORT_LABEL);
        let mut nodes = WatchedMap::of(source, dns_server_of_node);
        let mut next_sync = None;
        let mut outage = Outage::default();
        loop {
            let written = self.sync(&client, nodes.changed(next_sync).await).await;
            next_sync = Some(if written.is_err() { RETRY_INTERVAL } else { RESYNC_PERIOD });
            match written {
                Ok(_) => outage.recovered(),
                Err(error) => outage::record_failure(&mut outage, "record the cluster DNS servers", &*error),
            }
        }
    }
}

/// Returns the address of a node's DNS server, on the node's primary IP, and whether the node is Ready.
fn dns_server_of_node(node: &Node) -> Option<(SocketAddr, bool)> {
    let port = node.metadata.labels.as_ref()?.get(DNS_PORT_LABEL)?.parse().ok()?;
    let status = node.status.as_ref()?;
    let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    let mut addresses = internal.filter_map(|address| address.address.parse::<IpAddr>().ok());
    let address = SocketAddr::new(addresses.find(|address| is_valid_endpoint_address(*address))?, port);
    let mut conditions = status.conditions.iter().flatten();
    Some((address, conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));

    fn server_entry(
        (name, port, address, ready): (&str, &str, &str, &str),
    ) -> Option<(String, (SocketAddr, bool))> {
        let node = json!({"metadata": {"name": name, "labels": {DNS_PORT_LABEL: port}}, "status": {
            "addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}],
            "conditions": [{"type": "Ready", "status": ready}]}});
        Some((name.to_owned(), dns_server_of_node(&serde_json::from_value(node).unwrap())?))
    }

    #[track_caller]
    fn check(nodes: &[(&str, &str, &str, &str)], expected: &[(&str, &str, bool)]) {
        let servers = nodes.iter().copied().filter_map(server_entry).collect();
        let slice =
            DnsEndpointsReconciler::new("one".into(), (LOCAL_IP, 10053).into()).desired_slice(&servers);
        let endpoint = |(name, address, ready): &(&str, &str, bool)| json!({"addresses": [address], "nodeName": name, "conditions": {"ready": ready}, "hints": {"forNodes": [{"name": name}]}});
        assert_eq!(slice["endpoints"], expected.iter().map(endpoint).collect::<Value>());
    }

    #[test]
    fn dns_endpoint_slice_lists_serving_nodes_with_node_hints() {
        let own = ("one", "192.0.2.10", true);
        check(&[], &[own]);
        // The local Node's status is ignored: the local server must be running, because its process writes
        // the slice.
        let known = ("one", "10053", "192.0.2.10", "Unknown");
        for (ready, is_ready) in [("True", true), ("Unknown", false)] {
            check(&[known, ("two", "10053", "192.0.2.11", ready)], &[own, ("two", "192.0.2.11", is_ready)]);
        }
        for (port, address) in
            [("53", "192.0.2.12"), ("10053", "127.0.0.1"), ("10053", "169.254.0.7"), ("10053", "fd00::7")]
        {
            check(&[("three", port, address, "True")], &[own]);
        }
    }
}
