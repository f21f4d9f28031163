//! Maintains the EndpointSlice of the cluster DNS Service. Each node queries its local DNS server, and a node
//! without one queries any other.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode,
};
use kube::Client;
use kube::api::{DynamicObject, ObjectMeta, Patch, PatchParams};
use kube_ctrl_informer::outage::{self, Outage};
use kube_ctrl_informer::{Field, Source, WatchedMap, seed_for};
use serde_json::to_value;

use crate::endpoint_address::{endpoint_addresses, is_node_ready};
use crate::{Failure, objects};

/// The label on nodes that serve cluster DNS. Its value is the server's port.
pub(super) const DNS_PORT_LABEL: &str = "cluster.local/dns-port";
const SLICE_NAME: &str = "kube-dns-node";
/// The maximum number of endpoints in an EndpointSlice. Nodes beyond the limit query other nodes' servers.
const MAX_ENDPOINTS: usize = 1000;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The resync period, after which a modified or deleted EndpointSlice is repaired.
const RESYNC_PERIOD: Duration = Duration::from_secs(30);
/// The port on which pods serve DNS.
const POD_PORT: u16 = 53;

/// A node's DNS server.
#[derive(Clone, Debug, PartialEq)]
struct NodeDnsServer {
    address: SocketAddr,
    /// Whether the node is Ready.
    is_ready: bool,
}

type DnsServersByNode = BTreeMap<String, NodeDnsServer>;

/// Writes the EndpointSlice of cluster DNS servers: the local server, which runs before its Node exists, and
/// those of all other known nodes.
#[derive(Clone, Debug)]
pub(super) struct DnsEndpointsReconciler {
    local_node: String,
    local_ip: IpAddr,
    /// The DNS server port, which is the same on every node.
    port: u16,
    /// The label selector of the pods that take the servers' place.
    pod_selector: Option<String>,
}

/// A Ready pod that serves DNS.
#[derive(Clone, Debug, PartialEq)]
struct DnsPod {
    node: String,
    addresses: Vec<IpAddr>,
}

/// One endpoint of the slice. Endpoints are sorted, so that all control plane nodes write an identical slice.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DnsEndpoint<'n> {
    node: &'n str,
    address: IpAddr,
    is_ready: bool,
}

impl DnsEndpoint<'_> {
    fn to_endpoint(&self) -> Endpoint {
        // The hint makes each node query its own server.
        let for_nodes = vec![ForNode { name: self.node.to_owned() }];
        Endpoint {
            addresses: vec![self.address.to_string()],
            node_name: Some(self.node.to_owned()),
            conditions: Some(EndpointConditions { ready: Some(self.is_ready), ..Default::default() }),
            hints: Some(EndpointHints { for_nodes: Some(for_nodes), for_zones: None }),
            ..Endpoint::default()
        }
    }
}

impl DnsEndpointsReconciler {
    /// Creates a reconciler for the local DNS server at `address` on `node`.
    pub(super) fn new(node: String, address: SocketAddr) -> Self {
        Self { local_node: node, local_ip: address.ip(), port: address.port(), pod_selector: None }
    }

    pub(super) fn prefer_pods(self, pod_selector: Option<String>) -> Self {
        Self { pod_selector, ..self }
    }

    /// Creates the EndpointSlice with only the local server, if it is missing. An existing slice is kept
    /// until [`run`](Self::run) has listed the nodes, because the other servers are still serving.
    pub(super) async fn create_if_missing(&self, client: &Client) -> Result<(), Failure> {
        let slices = objects::namespaced::<EndpointSlice>(client, "kube-system");
        let slice = to_value(self.desired_slice(&DnsServersByNode::new(), &[]))?;
        objects::ensure(&slices, slice).await
    }

    /// Creates or updates the EndpointSlice, unless it already matches the known servers.
    async fn sync(&self, client: &Client, slice: EndpointSlice) -> Result<(), Failure> {
        let slices = objects::namespaced::<EndpointSlice>(client, "kube-system");
        let Some(stored) = slices.get_opt(SLICE_NAME).await? else {
            objects::create(&slices, to_value(slice)?).await?;
            return Ok(());
        };

        if !is_up_to_date(stored, &slice) {
            let patch = Patch::Merge(to_value(slice)?);
            slices.patch(SLICE_NAME, &PatchParams::default(), &patch).await?;
        }
        Ok(())
    }

    fn desired_slice(&self, servers: &DnsServersByNode, pods: &[DnsPod]) -> EndpointSlice {
        // A slice has one port for all endpoints, so it lists either pods or nodes.
        let mut endpoints = self.pod_endpoints(pods);
        let mut port = POD_PORT;
        if endpoints.is_empty() {
            endpoints = self.node_endpoints(servers);
            port = self.port;
        }
        endpoints.sort_unstable();

        let endpoints: Vec<Endpoint> = endpoints.iter().map(DnsEndpoint::to_endpoint).collect();
        let address_type = if self.local_ip.is_ipv4() { "IPv4" } else { "IPv6" };
        let labels = BTreeMap::from([
            ("kubernetes.io/service-name".to_owned(), "kube-dns".to_owned()),
            ("endpointslice.kubernetes.io/managed-by".to_owned(), "cluster".to_owned()),
        ]);
        EndpointSlice {
            metadata: ObjectMeta {
                name: Some(SLICE_NAME.to_owned()),
                labels: Some(labels),
                ..ObjectMeta::default()
            },
            address_type: address_type.to_owned(),
            endpoints: Field::of(endpoints),
            ports: Some(vec![endpoint_port("dns", "UDP", port), endpoint_port("dns-tcp", "TCP", port)]),
        }
    }

    fn has_local_family(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.local_ip.is_ipv4()
    }

    fn pod_endpoints<'n>(&self, pods: &'n [DnsPod]) -> Vec<DnsEndpoint<'n>> {
        let mut endpoints = Vec::new();
        for pod in pods {
            if let Some(&address) = pod.addresses.iter().find(|address| self.has_local_family(**address)) {
                endpoints.push(DnsEndpoint { node: &pod.node, address, is_ready: true });
            }
        }
        endpoints.truncate(MAX_ENDPOINTS);
        endpoints
    }

    fn node_endpoints<'n>(&'n self, servers: &'n DnsServersByNode) -> Vec<DnsEndpoint<'n>> {
        // The local server is running whatever its Node says, because its process writes the slice.
        let local = DnsEndpoint { node: &self.local_node, address: self.local_ip, is_ready: true };
        let mut endpoints = vec![local];

        for (node, server) in servers {
            // All endpoints of a slice share its address family and its port.
            let address = server.address.ip();
            let fits_slice = self.has_local_family(address) && server.address.port() == self.port;
            if *node != self.local_node && fits_slice {
                endpoints.push(DnsEndpoint { node, address, is_ready: server.is_ready });
            }
        }
        endpoints.truncate(MAX_ENDPOINTS);
        endpoints
    }

    /// Watches the nodes and pods that serve cluster DNS, and updates the EndpointSlice whenever they change.
    pub(super) async fn run(self, client: Client) {
        let seed = seed_for(&self.local_node);
        let mut node_watch = WatchedMap::of(
            Source::all::<Node>(client.clone(), seed).labels(DNS_PORT_LABEL),
            dns_server_of_node,
        );
        let mut pod_watch = self.pod_selector.as_ref().map(|selector| {
            let source = Source::new(client.clone(), "/api/v1/namespaces/kube-system/pods", seed);
            WatchedMap::of(source.labels(selector), ready_pod)
        });

        let mut servers = node_watch.changed(None).await.clone();
        let mut pods = changed_pods(pod_watch.as_mut()).await.unwrap_or_default();
        let mut outage = Outage::default();

        loop {
            let written = self.sync(&client, self.desired_slice(&servers, &pods)).await;
            let next_sync = match written {
                Ok(()) => {
                    outage.recovered();
                    RESYNC_PERIOD
                }
                Err(error) => {
                    outage::record_failure(&mut outage, "record the cluster DNS servers", &*error);
                    RETRY_INTERVAL
                }
            };

            tokio::select! {
                changed = node_watch.changed(Some(next_sync)) => servers.clone_from(changed),
                Some(changed) = changed_pods(pod_watch.as_mut()) => pods = changed,
            }
        }
    }
}

fn endpoint_port(name: &str, protocol: &str, port: u16) -> EndpointPort {
    EndpointPort {
        name: Some(name.to_owned()),
        port: Some(port.into()),
        protocol: Some(protocol.to_owned()),
        app_protocol: None,
    }
}

/// Whether the stored slice has the desired endpoints and ports. One that does not parse needs a repair too.
fn is_up_to_date(stored: DynamicObject, desired: &EndpointSlice) -> bool {
    serde_json::from_value::<EndpointSlice>(stored.data)
        .is_ok_and(|stored| stored.endpoints == desired.endpoints && stored.ports == desired.ports)
}

/// Waits until the pods that serve DNS change. Returns `None` at once if they are not watched.
async fn changed_pods(watch: Option<&mut WatchedMap<Pod, DnsPod>>) -> Option<Vec<DnsPod>> {
    Some(watch?.changed(None).await.values().cloned().collect())
}

fn ready_pod(pod: &Pod) -> Option<DnsPod> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }

    let status = pod.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    if !conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        return None;
    }

    let node = pod.spec.as_ref()?.node_name.clone()?;
    let addresses = status.pod_ips.iter().flatten().filter_map(|address| address.ip.parse().ok()).collect();
    Some(DnsPod { node, addresses })
}

/// Returns a node's DNS server, which listens on the node's primary IP.
fn dns_server_of_node(node: &Node) -> Option<NodeDnsServer> {
    let port = node.metadata.labels.as_ref()?.get(DNS_PORT_LABEL)?.parse().ok()?;
    let status = node.status.as_ref()?;
    let primary_ip = endpoint_addresses(status).next()?;
    Some(NodeDnsServer { address: SocketAddr::new(primary_ip, port), is_ready: is_node_ready(status) })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const LOCAL_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));

    fn server_entry(
        (name, port, address, ready): (&str, &str, &str, &str),
    ) -> Option<(String, NodeDnsServer)> {
        let node = json!({"metadata": {"name": name, "labels": {DNS_PORT_LABEL: port}}, "status": {
            "addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}],
            "conditions": [{"type": "Ready", "status": ready}]}});
        Some((name.to_owned(), dns_server_of_node(&serde_json::from_value(node).unwrap())?))
    }

    #[track_caller]
    fn check(nodes: &[(&str, &str, &str, &str)], expected: &[(&str, &str, bool)]) {
        let servers = nodes.iter().copied().filter_map(server_entry).collect();
        let slice =
            DnsEndpointsReconciler::new("one".into(), (LOCAL_IP, 10053).into()).desired_slice(&servers, &[]);
        let endpoint = |(name, address, ready): &(&str, &str, bool)| json!({"addresses": [address], "nodeName": name, "conditions": {"ready": ready}, "hints": {"forNodes": [{"name": name}]}});
        assert_eq!(json!(slice.endpoints), expected.iter().map(endpoint).collect::<Value>());
    }

    #[test]
    fn dns_endpoint_slice_has_the_node_only_without_a_ready_pod() {
        for (ready, ip, expected) in [
            ("True", "10.244.0.5", json!(["10.244.0.5", 53])),
            ("False", "10.244.0.5", json!([LOCAL_IP, 10053])),
            ("True", "fd00::5", json!([LOCAL_IP, 10053])),
        ] {
            let pod = json!({"spec": {"nodeName": "two", "containers": []},
                "status": {"podIPs": [{"ip": ip}], "conditions": [{"type": "Ready", "status": ready}]}});
            let pod = ready_pod(&serde_json::from_value(pod).unwrap());

            let reconciler = DnsEndpointsReconciler::new("one".into(), (LOCAL_IP, 10053).into());
            let slice = json!(reconciler.desired_slice(&DnsServersByNode::new(), pod.as_slice()));
            assert_eq!(json!([slice["endpoints"][0]["addresses"][0], slice["ports"][0]["port"]]), expected);
        }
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
