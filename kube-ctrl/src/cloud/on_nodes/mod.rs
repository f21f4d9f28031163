//! Load balancers at the nodes' own addresses.
//!
//! The addresses have `ipMode: Proxy`, so each node forwards only the traffic for its own. With `VIP`, every kube-proxy
//! would intercept connections to the other nodes, and one outdated status could cut it off from their API servers.

mod placement;
mod plan;
#[cfg(test)]
mod tests;

use super::service::wants_load_balancer;
use crate::objects::pods::{self, Pod};
use crate::runner::{Informer, Informers, Key, TypedResource, Wiring};
use k8s_openapi::api::core::v1::{Node, Service, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::ResourceExt;
use kube_ctrl_informer::Field;
use placement::{Candidate, PlacementInput, has_local_policy, port_name, service_ports};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) use placement::Placement;
pub(super) use plan::{plan_placement, plan_release, remove_condition};

/// The Node annotation that lists the ports that the host itself uses, such as `22/TCP,53/UDP`. Only nodes that have
/// it serve load balancers at their own addresses.
pub const HOST_PORTS_ANNOTATION: &str = "cluster.local/host-ports";

/// The index of the Services that want a load balancer, all under the empty key.
const LOAD_BALANCERS: &str = "load balancers";
const BY_NODE_PORT: &str = "node port";
const BY_HOST_PORT: &str = "host port";
const BY_SERVICE: &str = "load balancer Service";

/// The parts of a Service that can change where any load balancer is placed.
#[derive(PartialEq)]
struct PortClaims {
    /// The spec, if the Service wants a load balancer.
    balancer_spec: Option<ServiceSpec>,
    holds_ports: bool,
    node_ports: Vec<String>,
}

impl PortClaims {
    fn of(service: &Service) -> Option<Self> {
        let node_ports = node_ports(service);
        if wants_load_balancer(service) {
            let holds_ports = placement::holds_ports(service);
            return Some(Self { balancer_spec: service.spec.clone(), holds_ports, node_ports });
        }
        if node_ports.is_empty() {
            return None;
        }
        Some(Self { balancer_spec: None, holds_ports: false, node_ports })
    }
}

/// The caches that placement reads.
#[derive(Debug)]
pub(super) struct NodeBalancers {
    services: Informer<Service>,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    slices: Informer<EndpointSlice>,
}

impl NodeBalancers {
    pub(super) fn new(informers: &Arc<Informers>) -> Self {
        let this = Self {
            services: informers.get(),
            nodes: informers.get(),
            pods: informers.get(),
            slices: informers.get(),
        };

        this.services.index(LOAD_BALANCERS, |service| {
            if wants_load_balancer(service) { vec![String::new()] } else { Vec::new() }
        });
        this.services.index(BY_NODE_PORT, node_ports);
        this.pods.index(BY_HOST_PORT, host_ports);
        this.slices.index(BY_SERVICE, |slice| service_of(slice).iter().map(Key::to_string).collect());
        this
    }

    pub(super) fn wire(&self, wiring: &Wiring) {
        self.resync_on(wiring, Candidate::of);
        self.resync_on(wiring, |pod: &Pod| Some(host_ports(pod)).filter(|ports| !ports.is_empty()));
        self.resync_on(wiring, PortClaims::of);

        // Endpoints matter only where traffic must stay on the node that receives it.
        let services = self.services.clone();
        wiring.watch::<EndpointSlice>(move |change| {
            let Some(key) = change.latest().and_then(|slice| service_of(slice)) else { return Vec::new() };
            if services.get(&key).is_some_and(|service| has_local_policy(&service)) {
                vec![key]
            } else {
                Vec::new()
            }
        });
    }

    /// Enqueues all load balancers when the `relevant` part of an object changes.
    fn resync_on<K: TypedResource, T: PartialEq + 'static>(
        &self,
        wiring: &Wiring,
        relevant: fn(&K) -> Option<T>,
    ) {
        let services = self.services.clone();
        wiring.watch::<K>(move |change| {
            if change.old.as_deref().and_then(relevant) == change.new.as_deref().and_then(relevant) {
                return Vec::new();
            }
            services.by_index(LOAD_BALANCERS, "").iter().map(|service| Key::of(service.as_ref())).collect()
        });
    }

    /// Chooses the nodes of a Service. Returns `None` if it needs an address from the provider instead.
    pub(super) fn place(&self, service: &Service) -> Option<Placement> {
        let services = self.services.by_index(LOAD_BALANCERS, "");
        let mut ports: BTreeSet<String> = service_ports(service).collect();
        for other in &services {
            ports.extend(service_ports(other));
        }

        let mut nodes = BTreeMap::new();
        for node in self.nodes.list() {
            if let Some(candidate) = Candidate::of(&node) {
                nodes.insert(node.name_any(), candidate);
            }
        }
        for port in &ports {
            self.add_port_users(port, service, &mut nodes);
        }

        PlacementInput { nodes, services, endpoint_nodes: self.endpoint_nodes(service) }.place(service)
    }

    /// Adds the users of a port that open no socket, and so are missing from the nodes' annotations.
    fn add_port_users(&self, port: &str, service: &Service, nodes: &mut BTreeMap<String, Candidate>) {
        for pod in self.pods.by_index(BY_HOST_PORT, port) {
            if let Some(node) = nodes.get_mut(pods::node_name(&pod)) {
                node.reserve(port, "a pod's hostPort");
            }
        }

        if self.services.by_index(BY_NODE_PORT, port).iter().any(|other| other.uid() != service.uid()) {
            for node in nodes.values_mut() {
                node.reserve(port, "another Service's nodePort");
            }
        }
    }

    fn endpoint_nodes(&self, service: &Service) -> BTreeSet<String> {
        let slices = self.slices.by_index(BY_SERVICE, &Key::of(service).to_string());
        slices
            .iter()
            .flat_map(|slice| slice.endpoints.items())
            .filter(|endpoint| is_serving(endpoint))
            .filter_map(|endpoint| endpoint.node_name.clone())
            .collect()
    }
}

fn is_serving(endpoint: &Endpoint) -> bool {
    let Some(conditions) = &endpoint.conditions else { return true };
    conditions.ready != Some(false) || conditions.serving == Some(true)
}

fn service_of(slice: &EndpointSlice) -> Option<Key> {
    Some(Key::new(slice.namespace()?, slice.labels().get("kubernetes.io/service-name")?))
}

fn node_ports(service: &Service) -> Vec<String> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.filter_map(|port| Some(port_name(port.node_port?, port.protocol.as_deref()))).collect()
}

/// Returns the host ports of a pod that is scheduled and has not ended.
fn host_ports(pod: &Pod) -> Vec<String> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    if spec.node_name.is_none() || pods::is_terminal(pod) {
        return Vec::new();
    }

    spec.containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| Some(port_name(port.host_port?, port.protocol.as_deref())))
        .collect()
}
