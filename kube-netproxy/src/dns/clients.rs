//! Decides which clients the server answers, so that it is never an open resolver by accident.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Once;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use k8s_openapi::api::core::v1::Node;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::cidrs::pod_cidrs;

const LOOPBACK: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::LOCALHOST, 8)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::LOCALHOST, 128)),
];

/// The addresses whose queries are answered.
#[derive(Debug)]
pub(super) struct AllowedClients {
    /// The configured CIDRs, or else loopback, the cluster's pod CIDRs and the server's own address.
    fixed: Vec<IpNet>,
    /// The addresses and pod CIDRs of the Nodes, sorted and without overlaps.
    nodes: RwLock<Vec<IpNet>>,
    follows_nodes: bool,
    /// Returns the networks of one Node.
    pub(super) networks_of: fn(&Node) -> Option<Vec<IpNet>>,
    pub(super) extra: Option<watch::Receiver<Vec<IpAddr>>>,
    first_refusal: Once,
}

impl AllowedClients {
    pub(super) fn new(configured: &[IpNet]) -> Self {
        let follows_nodes = configured.is_empty();
        let fixed = if follows_nodes { LOOPBACK.to_vec() } else { configured.to_vec() };
        Self {
            fixed,
            nodes: RwLock::default(),
            follows_nodes,
            networks_of: node_networks,
            extra: None,
            first_refusal: Once::new(),
        }
    }

    /// Whether the clients are learned from the cluster's Nodes.
    pub(super) fn follows_nodes(&self) -> bool {
        self.follows_nodes
    }

    /// Allows the cluster's whole pod CIDRs, instead of those that the Nodes state, which a network plugin may
    /// ignore. Of a Node, only the internal addresses count then, since other hosts may share an external one.
    pub(super) fn allow_pod_cidrs(&mut self, cidrs: &[IpNet]) {
        if self.follows_nodes {
            self.fixed.extend_from_slice(cidrs);
            self.networks_of = internal_addresses;
        }
    }

    /// Allows the queries of the server's host, whose source is the address that they are sent to.
    pub(super) fn allow_own_address(&mut self, address: IpAddr) {
        if self.follows_nodes && !address.is_unspecified() {
            self.fixed.push(address.to_canonical().into());
        }
    }

    pub(super) fn set_nodes(&self, networks: impl Iterator<Item = IpNet>) {
        let mut networks = IpNet::aggregate(&networks.collect());
        networks.sort_unstable();
        *self.nodes.write() = networks;
    }

    pub(super) fn admit(&self, client: IpAddr) -> bool {
        let is_allowed = self.fixed.iter().any(|network| network.contains(&client))
            || self.extra.as_ref().is_some_and(|extra| extra.borrow().contains(&client))
            || self.is_on_node(client);
        if !is_allowed {
            self.first_refusal.call_once(|| {
                tracing::warn!(
                    %client,
                    "refusing DNS queries from outside the cluster's known networks; `clients` allows others"
                );
            });
        }
        is_allowed
    }

    fn is_on_node(&self, client: IpAddr) -> bool {
        let nodes = self.nodes.read();
        let after = nodes.partition_point(|network| network.network() <= client);
        nodes[..after].last().is_some_and(|network| network.contains(&client))
    }

    /// Returns everything that is allowed now. The list is never empty.
    pub(super) fn networks(&self) -> Vec<IpNet> {
        let mut networks = [self.fixed.as_slice(), &self.nodes.read()].concat();
        if let Some(extra) = &self.extra {
            networks.extend(extra.borrow().iter().copied().map(IpNet::from));
        }
        networks
    }
}

/// Returns the networks from which a Node and its pods send queries.
fn node_networks(node: &Node) -> Option<Vec<IpNet>> {
    let listed = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let addresses = listed.filter_map(|listed| listed.address.parse::<IpAddr>().ok());
    Some(addresses.map(IpNet::from).chain(pod_cidrs(node)).collect())
}

fn internal_addresses(node: &Node) -> Option<Vec<IpNet>> {
    let listed = node.status.as_ref()?.addresses.as_ref()?;
    let internal = listed.iter().filter(|listed| listed.type_ == "InternalIP");
    Some(internal.filter_map(|listed| listed.address.parse::<IpAddr>().ok()).map(IpNet::from).collect())
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
    use hickory_proto::rr::{Name, RecordType};
    use kube_ctrl_informer::Source;
    use serde_json::json;

    use super::*;
    use crate::dns::Config;
    use crate::dns::resolver::{DnsResolver, QueryResolution};
    use crate::dns::watches::watch_nodes;

    /// Asks for a cluster name as `client`, without any socket.
    fn is_refused(resolver: &DnsResolver, client: &str) -> bool {
        let query = Query::query(Name::from_ascii("web.shop.svc.cluster.local.").unwrap(), RecordType::A);
        let request = Message::new(1, MessageType::Query, OpCode::Query);
        match resolver.resolve(client.parse().unwrap(), request, query) {
            QueryResolution::Ready(response) => response.metadata.response_code == ResponseCode::Refused,
            QueryResolution::Pending(_) => false,
        }
    }

    fn node_source() -> Source {
        let server = tower::service_fn(|request: http::Request<kube::client::Body>| async move {
            if request.uri().to_string().contains("watch=") {
                std::future::pending::<()>().await;
            }
            let node = json!({"metadata": {"name": "n"}, "spec": {"podCIDRs": ["10.244.1.0/24", "fd00:1::/64"]},
                "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
            let list = json!({"metadata": {"resourceVersion": "1"}, "items": [node]});
            http::Response::builder().body(kube::client::Body::from(list.to_string().into_bytes()))
        });
        Source::all::<Node>(kube::Client::new(server, "default"), 0)
    }

    #[tokio::test(start_paused = true)]
    async fn dns_answers_only_the_nodes_and_their_pods_by_default() {
        let resolver =
            DnsResolver::new(&Config::default(), Default::default(), fastrand::Rng::new()).unwrap();
        assert!(is_refused(&resolver, "10.244.1.7"), "before the Nodes are known");

        let (has_clients, mut synced) = watch::channel(false);
        tokio::select! {
            () = watch_nodes(node_source(), &resolver, &has_clients) => unreachable!("the watch never ends"),
            listed = tokio::time::timeout(std::time::Duration::from_secs(60), synced.changed()) => {
                listed.unwrap().unwrap();
            }
        }

        for client in ["10.244.1.7", "fd00:1::7", "192.0.2.1", "::ffff:192.0.2.1", "127.0.0.1", "::1"] {
            assert!(!is_refused(&resolver, client), "{client}");
        }
        for client in ["10.244.2.7", "192.0.2.2", "203.0.113.9", "2001:db8::1"] {
            assert!(is_refused(&resolver, client), "{client}");
        }
    }

    #[test]
    fn dns_in_a_cluster_ignores_external_addresses_and_pod_cidrs_of_nodes() {
        let addresses = json!([
            {"type": "InternalIP", "address": "192.0.2.1"}, {"type": "ExternalIP", "address": "203.0.113.1"},
        ]);
        let node = json!({"spec": {"podCIDRs": ["0.0.0.0/0"]}, "status": {"addresses": addresses}});
        let mut clients = AllowedClients::new(&[]);
        clients.allow_pod_cidrs(&["10.244.0.0/16".parse().unwrap()]);
        clients.set_nodes((clients.networks_of)(&serde_json::from_value(node).unwrap()).unwrap().into_iter());

        for (client, expected) in [("192.0.2.1", true), ("10.244.9.9", true), ("203.0.113.1", false)] {
            assert_eq!(clients.admit(client.parse().unwrap()), expected, "{client}");
        }
    }
}
