//! Chooses the nodes that serve a load balancer. Does no I/O.

use super::HOST_PORTS_ANNOTATION;
use crate::cloud::local::restrictions::unenforced_restriction;
use crate::cloud::local::sharing::requested_ip;
use crate::cloud::service::is_backend_node;
use crate::objects::services::is_on_nodes;
use crate::runner::Key;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, PortStatus, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of nodes in a Service's status.
const MAX_NODES: usize = 100;
/// An internal and an external address of each IP family.
const MAX_ADDRESSES_PER_NODE: usize = 4;
const MAX_REPORTED_CONFLICTS: usize = 5;
/// The annotation on the Services of the built-in ingress controller's Gateways.
const GATEWAY_ANNOTATION: &str = "cluster.local/gateway-controller";

/// The addresses of a load balancer, and the reason that some or all are missing.
#[derive(Debug)]
#[non_exhaustive]
pub struct Placement {
    pub(super) ingress: Vec<LoadBalancerIngress>,
    pub(super) problem: Option<String>,
}

pub(super) struct PlacementInput {
    pub(super) nodes: BTreeMap<String, Candidate>,
    /// All Services that want a load balancer.
    pub(super) services: Vec<Arc<Service>>,
    /// The nodes that have an endpoint of the Service to place.
    pub(super) endpoint_nodes: BTreeSet<String>,
}

/// A node that offers to serve load balancers.
#[derive(PartialEq)]
pub(super) struct Candidate {
    addresses: Vec<IpAddr>,
    is_ready: bool,
    /// The user of each port.
    ports: BTreeMap<String, &'static str>,
}

/// A Service's precedence for contested ports. The lowest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    lacks_ports: bool,
    created: Option<Time>,
    key: Key,
}

impl Rank {
    fn of(service: &Service) -> Self {
        Self {
            lacks_ports: !holds_ports(service),
            created: service.creation_timestamp(),
            key: Key::of(service),
        }
    }
}

impl PlacementInput {
    /// Returns `None` if the Service needs an address of its own.
    pub(super) fn place(mut self, service: &Service) -> Option<Placement> {
        // The provider enforces the restriction, or else refuses the Service with the reason.
        if unenforced_restriction(service).is_some() {
            return None;
        }

        self.remove_provider_addresses();
        self.reserve_ports_ahead_of(service);
        self.nodes.retain(|_, node| !node.addresses_for(service).is_empty());
        if self.nodes.is_empty() && requested_ip(service) != Ok(None) {
            return None;
        }

        let conflicts = self
            .nodes
            .iter()
            .filter_map(|(name, node)| Some(format!("{} on node {name}", node.conflict(service)?)));
        let mut problems: Vec<String> = conflicts.take(MAX_REPORTED_CONFLICTS).collect();
        if self.nodes.is_empty() {
            problems.push("no node serves load balancers of this Service's IP family".to_owned());
        }

        self.nodes.retain(|_, node| node.conflict(service).is_none());
        // Most Gateways have the ports of the ingress controller, which never become free.
        if self.nodes.is_empty() && service.annotations().contains_key(GATEWAY_ANNOTATION) {
            return None;
        }

        let problem = if problems.is_empty() { None } else { Some(problems.join("; ")) };
        Some(Placement { ingress: self.into_ingress(service), problem })
    }

    /// Nodes report their own addresses. One that reported a Service's would otherwise become its only node, and then
    /// get a serving certificate for that address.
    fn remove_provider_addresses(&mut self) {
        let taken: BTreeSet<IpAddr> =
            self.services.iter().filter_map(|service| granted_request(service)).collect();
        for node in self.nodes.values_mut() {
            node.addresses.retain(|ip| !taken.contains(ip));
        }
    }

    /// Gives ports to the Services that already hold them, and then to the older ones.
    fn reserve_ports_ahead_of(&mut self, service: &Service) {
        let own_rank = Rank::of(service);
        self.services.retain(|other| {
            is_on_nodes(other) && Key::of(other.as_ref()) != own_rank.key && Rank::of(other) < own_rank
        });
        self.services.sort_by_cached_key(|other| Rank::of(other));

        for other in &self.services {
            for node in self.nodes.values_mut() {
                // A Service gets all of its ports on a node, or none.
                if node.addresses_for(other).is_empty() || node.conflict(other).is_some() {
                    continue;
                }
                for port in service_ports(other) {
                    node.reserve(&port, "another LoadBalancer Service");
                }
            }
        }
    }

    fn into_ingress(mut self, service: &Service) -> Vec<LoadBalancerIngress> {
        if has_local_policy(service) {
            self.nodes.retain(|name, _| self.endpoint_nodes.contains(name));
        }
        // A node that is not ready may still forward, which is better than no address.
        if self.nodes.values().any(|node| node.is_ready) {
            self.nodes.retain(|_, node| node.is_ready);
        }

        let addresses: BTreeSet<IpAddr> =
            self.nodes.values().take(MAX_NODES).flat_map(|node| node.addresses_for(service)).collect();
        addresses
            .into_iter()
            .map(|ip| LoadBalancerIngress {
                hostname: None,
                ip: Some(ip.to_string()),
                ip_mode: Some("Proxy".to_owned()),
                ports: Some(port_statuses(service).collect()),
            })
            .collect()
    }
}

impl Candidate {
    pub(super) fn of(node: &Node) -> Option<Self> {
        let ports = node.annotations().get(HOST_PORTS_ANNOTATION)?;
        if !is_backend_node(node) {
            return None;
        }

        let status = node.status.as_ref()?;
        let addresses = status.addresses.iter().flatten().filter(|address| address.type_.ends_with("IP"));
        let addresses = addresses.filter_map(|address| address.address.parse().ok()).filter(is_reachable);
        let mut conditions = status.conditions.iter().flatten();

        Some(Self {
            addresses: addresses.take(MAX_ADDRESSES_PER_NODE).collect(),
            is_ready: conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True"),
            ports: ports.split(',').map(|port| (port.to_owned(), "the host")).collect(),
        })
    }

    pub(super) fn reserve(&mut self, port: &str, user: &'static str) {
        self.ports.insert(port.to_owned(), user);
    }

    fn conflict(&self, service: &Service) -> Option<String> {
        service_ports(service)
            .find_map(|port| Some(format!("port {port} is used by {}", self.ports.get(&port)?)))
    }

    /// Returns the address that the Service requests, or else all those of its IP families.
    fn addresses_for(&self, service: &Service) -> Vec<IpAddr> {
        let Ok(requested) = requested_ip(service) else { return Vec::new() };

        let mut addresses = Vec::new();
        for family in service.spec.iter().flat_map(|spec| spec.ip_families.iter().flatten()) {
            for &ip in &self.addresses {
                let has_family = ip.is_ipv4() == (family == "IPv4");
                if has_family && requested.is_none_or(|text| text.parse() == Ok(ip)) {
                    addresses.push(ip);
                }
            }
        }
        addresses
    }
}

/// Whether other hosts can connect to an address. Ports on loopback are also missing from a node's annotation.
fn is_reachable(ip: &IpAddr) -> bool {
    *ip == ip.to_canonical() && !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

/// Returns the address that a Service requests, if the provider has granted it.
fn granted_request(service: &Service) -> Option<IpAddr> {
    let Ok(Some(requested)) = requested_ip(service) else { return None };
    let requested: IpAddr = requested.parse().ok()?;
    if is_on_nodes(service) {
        return None;
    }

    let mut current = current_ingress(service).iter().filter_map(|entry| entry.ip.as_ref()?.parse().ok());
    current.find(|ip: &IpAddr| *ip == requested)
}

/// Whether the status grants all of the Service's ports. An edit that adds one thus cannot displace its holder.
pub(super) fn holds_ports(service: &Service) -> bool {
    let granted = current_ingress(service).first().and_then(|entry| entry.ports.as_ref());
    granted.is_some_and(|granted| port_statuses(service).all(|port| granted.contains(&port)))
}

pub(super) fn current_ingress(service: &Service) -> &[LoadBalancerIngress] {
    service
        .status
        .as_ref()
        .and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref())
        .unwrap_or_default()
}

pub(super) fn has_local_policy(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
}

pub(super) fn service_ports(service: &Service) -> impl Iterator<Item = String> {
    port_statuses(service).map(|port| port_name(port.port, Some(&port.protocol)))
}

pub(super) fn port_name(port: i32, protocol: Option<&str>) -> String {
    format!("{port}/{}", protocol.unwrap_or("TCP"))
}

fn port_statuses(service: &Service) -> impl Iterator<Item = PortStatus> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.map(|port| PortStatus {
        error: None,
        port: port.port,
        protocol: port.protocol.as_deref().unwrap_or("TCP").to_owned(),
    })
}
