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
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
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

const LOAD_BALANCERS: &str = "load balancers";
const BY_NODE_PORT: &str = "node port";
const BY_HOST_PORT: &str = "host port";
const BY_SERVICE: &str = "load balancer Service";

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

        this.services
            .index(LOAD_BALANCERS, |service| Vec::from_iter(wants_load_balancer(service).then(String::new)));
        this.services.index(BY_NODE_PORT, node_ports);
        this.pods.index(BY_HOST_PORT, host_ports);
        this.slices.index(BY_SERVICE, |slice| service_of(slice).iter().map(Key::to_string).collect());
        this
    }

    pub(super) fn wire(&self, wiring: &Wiring) {
        self.resync_on(wiring, Candidate::of);
        self.resync_on(wiring, |pod: &Pod| Some(host_ports(pod)).filter(|ports| !ports.is_empty()));
        self.resync_on(wiring, |service: &Service| {
            let balancer =
                wants_load_balancer(service).then(|| (service.spec.clone(), placement::holds_ports(service)));
            Some((balancer, node_ports(service)))
                .filter(|(balancer, ports)| balancer.is_some() || !ports.is_empty())
        });

        let services = self.services.clone();
        wiring.watch::<EndpointSlice>(move |change| {
            let key = change.latest().and_then(|slice| service_of(slice));
            Vec::from_iter(
                key.filter(|key| services.get(key).is_some_and(|service| has_local_policy(&service))),
            )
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
        let ports =
            BTreeSet::from_iter(services.iter().map(AsRef::as_ref).chain([service]).flat_map(service_ports));

        let nodes =
            self.nodes.list().into_iter().filter_map(|node| Some((node.name_any(), Candidate::of(&node)?)));
        let mut nodes = BTreeMap::from_iter(nodes);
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
            nodes.values_mut().for_each(|node| node.reserve(port, "another Service's nodePort"));
        }
    }

    fn endpoint_nodes(&self, service: &Service) -> BTreeSet<String> {
        let slices = self.slices.by_index(BY_SERVICE, &Key::of(service).to_string());
        slices
            .iter()
            .flat_map(|slice| slice.endpoints.items())
            .filter(|endpoint| {
                endpoint
                    .conditions
                    .as_ref()
                    .is_none_or(|all| all.ready != Some(false) || all.serving == Some(true))
            })
            .filter_map(|endpoint| endpoint.node_name.clone())
            .collect()
    }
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
    pod.spec
        .iter()
        .filter(|spec| spec.node_name.is_some() && !pods::is_terminal(pod))
        .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| Some(port_name(port.host_port?, port.protocol.as_deref())))
        .collect()
}
