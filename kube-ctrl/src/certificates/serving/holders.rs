//! Whose a name or an address is.

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use std::net::IpAddr;
use std::sync::Arc;

/// Everybody who serves under names and addresses of their own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holders<'a> {
    pub(super) nodes: &'a [Arc<Node>],
    pub(super) services: &'a [Arc<Service>],
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// What a node says of itself under these types.
fn said<'a>(node: &'a Node, types: &'a [&str]) -> impl Iterator<Item = &'a str> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter(|address| types.contains(&address.type_.as_str())).map(|address| address.address.as_str())
}

/// The addresses of a node. Some machines have no other name than their address.
pub(super) fn ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    said(node, &["InternalIP", "ExternalIP", "Hostname"]).filter_map(read)
}

/// An address in one form: clients take `::ffff:192.0.2.1` in a certificate for 192.0.2.1.
pub(super) fn read(ip: &str) -> Option<IpAddr> {
    ip.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// Whether the API server or another Service may be known by this name.
fn is_services(name: &str) -> bool {
    let mut labels = name.split('.');
    matches!(labels.next(), Some("localhost" | "kubernetes")) || labels.any(|label| label == "svc")
}

/// Where clients find the load balancer of a Service.
fn points(service: &Service) -> impl Iterator<Item = &LoadBalancerIngress> {
    let balancers = service.status.iter().filter_map(|status| status.load_balancer.as_ref());
    balancers.flat_map(|balancer| balancer.ingress.iter().flatten())
}

impl Holders<'_> {
    /// Why a name is not the node's: neither its own nor one that continues it and is in its Node, or somebody else's.
    pub(super) fn doubt_name(&self, asked: &str, node: &Node) -> Option<String> {
        let continues = |own: &str| asked.strip_prefix(own).is_some_and(|rest| rest.starts_with('.'));
        let says =
            |node: &Node| said(node, &["Hostname", "InternalDNS", "ExternalDNS"]).any(|name| name == asked);
        let is_own = asked == name(node);
        if is_services(asked) || !(is_own || (continues(name(node)) && says(node))) {
            return Some(format!("{asked} is not the node's own name"));
        }
        let named = self.nodes.iter().find(|other| !is_own && name(other) == asked);
        let other = named.or_else(|| self.older(node, says).filter(|_| !is_own));
        let other = other.map(|other| format!("{asked} is the name of {}", name(other)));
        other.or_else(|| self.balancer(asked, |point| point.hostname.as_deref() == Some(asked)))
    }

    /// Why an address is not the node's: it is this machine's on every machine, or not in the Node, or somebody else's.
    pub(super) fn doubt_ip(&self, asked: IpAddr, node: &Node) -> Option<String> {
        let has = |node: &Node| ips(node).any(|ip| ip == asked);
        if asked.is_loopback() || asked.is_unspecified() || asked.is_multicast() || !has(node) {
            return Some(format!("{asked} is not the node's address"));
        }
        let other = self.older(node, has).map(|other| format!("{asked} is the address of {}", name(other)));
        other.or_else(|| {
            self.balancer(&asked.to_string(), |point| point.ip.as_deref().and_then(read) == Some(asked))
        })
    }

    /// An older node of which this holds too: of several the first has it.
    fn older(&self, node: &Node, holds: impl Fn(&Node) -> bool) -> Option<&Arc<Node>> {
        let age = |node: &Node| (node.metadata.creation_timestamp.clone(), node.metadata.name.clone());
        self.nodes.iter().find(|other| holds(other) && age(other) < age(node))
    }

    /// Clients of a Service come to its load balancer, and no node should be able to pass for that.
    fn balancer(&self, asked: &str, is_asked: impl Fn(&LoadBalancerIngress) -> bool) -> Option<String> {
        let metadata = &self.services.iter().find(|service| points(service).any(&is_asked))?.metadata;
        let [namespace, name] =
            [&metadata.namespace, &metadata.name].map(|part| part.as_deref().unwrap_or_default());
        Some(format!("{asked} is the load balancer address of Service {namespace}/{name}"))
    }
}
