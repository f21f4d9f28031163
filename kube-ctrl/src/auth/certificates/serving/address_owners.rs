//! Determines which Node or Service owns a DNS name or IP address.

use super::reason::ManualApprovalReason;
use crate::objects::services::is_on_nodes;
use crate::runner::{Cached, Informer, Key};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use std::net::IpAddr;
use std::sync::Arc;

/// The name of the index of Nodes by their name and addresses, and of Services by their load balancer's addresses.
const BY_ADDRESS: &str = "address";

/// The Nodes and Services that may own a requested DNS name or IP address.
#[derive(Debug, Clone, Copy)]
pub(super) struct AddressOwners<'a> {
    pub(super) nodes: &'a [Arc<Node>],
    pub(super) services: &'a [Arc<Service>],
}

fn node_name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// Returns the entries of a node's `status.addresses` that have one of these types.
fn reported_addresses<'a>(node: &'a Node, types: &'a [&str]) -> impl Iterator<Item = &'a str> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter(|address| types.contains(&address.type_.as_str())).map(|address| address.address.as_str())
}

/// Returns a node's IPs, including a `Hostname` that is an IP, since some machines have no other name.
pub(super) fn node_ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    reported_addresses(node, &["InternalIP", "ExternalIP", "Hostname"]).filter_map(parse_ip)
}

fn reports_ip(node: &Node, ip: IpAddr) -> bool {
    node_ips(node).any(|reported| reported == ip)
}

fn reports_name(node: &Node, name: &str) -> bool {
    reported_addresses(node, &["Hostname", "InternalDNS", "ExternalDNS"]).any(|reported| reported == name)
}

/// Whether `node` was created before `other`. Names break a tie, since timestamps have whole seconds.
fn is_older(node: &Node, other: &Node) -> bool {
    (&node.metadata.creation_timestamp, &node.metadata.name)
        < (&other.metadata.creation_timestamp, &other.metadata.name)
}

/// Parses an IP into canonical form, because clients treat `::ffff:192.0.2.1` in a certificate as `192.0.2.1`.
pub(super) fn parse_ip(ip: &str) -> Option<IpAddr> {
    ip.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// Whether a DNS name could refer to the API server or another Service.
fn is_service_name(name: &str) -> bool {
    let mut labels = name.split('.');
    matches!(labels.next(), Some("localhost" | "kubernetes")) || labels.any(|label| label == "svc")
}

/// Returns the load balancer ingress points in a Service's status, except those that are the nodes' own addresses.
fn load_balancer_ingress(service: &Service) -> impl Iterator<Item = &LoadBalancerIngress> {
    let balancers = service.status.iter().filter_map(|status| status.load_balancer.as_ref());
    let entries = balancers.flat_map(|balancer| balancer.ingress.iter().flatten());
    entries.filter(move |entry| entry.ip_mode.as_deref() != Some("Proxy") || !is_on_nodes(service))
}

/// Returns the index key of a DNS name or IP address.
fn address_key(address: &str) -> String {
    parse_ip(address).map_or_else(|| address.to_owned(), |ip| ip.to_string())
}

fn node_address_keys(node: &Node) -> Vec<String> {
    let reported = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    reported.map(|reported| reported.address.as_str()).chain([node_name(node)]).map(address_key).collect()
}

/// Registers the indexes that [`sharing_an_address`] needs.
pub(super) fn add_indexes(nodes: &Informer<Node>, services: &Informer<Service>) {
    nodes.index(BY_ADDRESS, node_address_keys);
    services.index(BY_ADDRESS, |service| {
        let addresses =
            load_balancer_ingress(service).flat_map(|ingress| ingress.ip.iter().chain(&ingress.hostname));
        addresses.map(|address| address_key(address)).collect()
    });
}

/// Returns the Nodes or Services that have a node's name or one of its addresses. No others can be in conflict with
/// it, since it may request nothing else.
pub(super) fn sharing_an_address<K: Cached>(objects: &Informer<K>, node: &Node) -> Vec<Arc<K>> {
    node_address_keys(node).iter().flat_map(|key| objects.by_index(BY_ADDRESS, key)).collect()
}

impl AddressOwners<'_> {
    /// Returns why a DNS name is not allowed in a node's serving certificate: it is neither the node's name
    /// nor an extension of that name listed in the node's addresses, or it belongs to another Node or a
    /// Service.
    pub(super) fn dns_name_error(&self, requested: &str, node: &Node) -> Option<ManualApprovalReason> {
        let is_own = requested == node_name(node);
        let extends_own = requested.strip_prefix(node_name(node)).is_some_and(|rest| rest.starts_with('.'));
        let names_node = is_own || (extends_own && reports_name(node, requested));
        if !names_node || is_service_name(requested) {
            return Some(ManualApprovalReason::NotOwnName { requested: requested.to_owned() });
        }

        // A node's own name is unique, but an extension of it may be another node's name or address.
        if !is_own {
            let named = self.nodes.iter().find(|other| node_name(other) == requested);
            let owner = named.or_else(|| self.find_older_node(node, |other| reports_name(other, requested)));
            if let Some(owner) = owner {
                return Some(ManualApprovalReason::NameOfOtherNode {
                    requested: requested.to_owned(),
                    owner: node_name(owner).to_owned(),
                });
            }
        }

        self.load_balancer_conflict(requested, |ingress| ingress.hostname.as_deref() == Some(requested))
    }

    /// Returns why an IP is not allowed in a node's serving certificate: it is loopback, unspecified or
    /// multicast, is not among the node's addresses, or belongs to another Node or a Service.
    pub(super) fn ip_error(&self, requested: IpAddr, node: &Node) -> Option<ManualApprovalReason> {
        let is_special = requested.is_loopback() || requested.is_unspecified() || requested.is_multicast();
        if is_special || !reports_ip(node, requested) {
            return Some(ManualApprovalReason::NotOwnAddress { requested });
        }

        if let Some(owner) = self.find_older_node(node, |other| reports_ip(other, requested)) {
            let owner = node_name(owner).to_owned();
            return Some(ManualApprovalReason::AddressOfOtherNode { requested, owner });
        }

        self.load_balancer_conflict(&requested.to_string(), |ingress| {
            ingress.ip.as_deref().and_then(parse_ip) == Some(requested)
        })
    }

    /// Finds an older node that also matches the predicate. Of several nodes that report an address, the
    /// oldest owns it.
    fn find_older_node(&self, node: &Node, predicate: impl Fn(&Node) -> bool) -> Option<&Arc<Node>> {
        self.nodes.iter().find(|other| predicate(other) && is_older(other, node))
    }

    /// Returns the conflict if the address is that of a Service's load balancer, which no node may impersonate.
    fn load_balancer_conflict(
        &self,
        requested: &str,
        is_match: impl Fn(&LoadBalancerIngress) -> bool,
    ) -> Option<ManualApprovalReason> {
        let service = self.services.iter().find(|service| load_balancer_ingress(service).any(&is_match))?;
        Some(ManualApprovalReason::LoadBalancerAddress {
            requested: requested.to_owned(),
            service: Key::of(service.as_ref()),
        })
    }
}
