//! The informer caches used to decide whether a namespace may make the proxy connect to an address.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube_ctrl_informer::{Field, Informer, Key};

use super::address::is_local;
use super::index::{endpoint_ips, follows_selector, is_manually_managed};
use super::networks::ClusterNetworks;
use super::pods::PodsByIp;
use crate::backends::resolver::HostResolver;
use crate::config::Config;
use crate::resources::gateway_api::{GatewayApiObject, ReferenceGrantSpec};
use crate::resources::service::ServiceWithSlices;

/// Name of the index of EndpointSlices by `namespace/service`.
const BY_SERVICE: &str = "service";
/// The Services whose manually managed endpoints are node addresses.
const NODE_BACKED_SERVICES: [(&str, &str); 3] =
    [("default", "kubernetes"), ("kube-system", "cluster-ingress"), ("kube-system", "kube-dns")];

/// Informers for the objects that determine what an address belongs to, and who may reach it.
#[derive(Debug, Clone)]
pub(crate) struct DestinationInformers {
    pub(crate) services: Informer<Service>,
    pub(crate) slices: Informer<EndpointSlice>,
    pub(crate) namespaces: Informer<Namespace>,
    /// Empty if [`Config::cluster_networks`] is set.
    pub(crate) nodes: Informer<Node>,
    pub(crate) policies: Informer<NetworkPolicy>,
    pub(crate) grants: Informer<GatewayApiObject<ReferenceGrantSpec>>,
    /// Empty unless a [`PodWatch`](super::PodWatch) runs.
    pub(crate) pods: PodsByIp,
    pub(crate) resolver: Arc<HostResolver>,
}

impl Default for DestinationInformers {
    fn default() -> Self {
        let slices = Informer::<EndpointSlice>::default();
        slices.index(BY_SERVICE, |slice| {
            let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
            let service = slice.labels().get("kubernetes.io/service-name");
            service.iter().map(|service| format!("{namespace}/{service}")).collect()
        });
        Self {
            slices,
            services: Informer::default(),
            namespaces: Informer::default(),
            nodes: Informer::default(),
            policies: Informer::default(),
            grants: Informer::default(),
            pods: PodsByIp::default(),
            resolver: Arc::default(),
        }
    }
}

impl DestinationInformers {
    pub(crate) fn find(&self, namespace: &str, name: &str) -> ServiceWithSlices {
        let slices = self.slices.by_index(BY_SERVICE, &format!("{namespace}/{name}"));
        (self.services.get(&Key::new(namespace, name)), slices)
    }

    /// Returns the nodes that run the proxy, cluster DNS or an API server.
    pub(super) fn component_ips(&self, config: &Config) -> HashSet<IpAddr> {
        let mut nodes: HashSet<_> = config.gateway_endpoint.into_iter().collect();
        for slice in NODE_BACKED_SERVICES.iter().flat_map(|(namespace, name)| self.find(namespace, name).1) {
            nodes.extend(endpoint_ips(&slice).filter(|_| is_manually_managed(&slice)));
        }
        nodes
    }

    /// Returns the addresses of all known nodes.
    pub(super) fn node_ips(&self, config: &Config) -> HashSet<IpAddr> {
        let mut ips = self.component_ips(config);
        for node in self.nodes.list() {
            let listed = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
            ips.extend(listed.filter_map(|listed| listed.address.parse::<IpAddr>().ok()));
        }
        ips
    }

    /// Returns the endpoints whose owner only the pods can tell: the pods and nodes in slices that look hand-written,
    /// and the pods that several namespaces claim. Most clusters have none.
    pub(crate) fn unverified_ips(&self, config: &Config) -> HashSet<IpAddr> {
        let mut unverified = HashSet::new();
        if self.policies.count() == 0 {
            return unverified;
        }

        let networks = ClusterNetworks::new(self, config);
        let nodes = self.node_ips(config);
        let is_node = |ip: &IpAddr| !networks.contains(*ip) && (nodes.contains(ip) || is_local(*ip));
        let may_be_pod =
            |ip: &IpAddr| networks.contains(*ip) || (networks.may_contain(*ip) && !nodes.contains(ip));

        let services = self.services.list();
        let mut claimants = HashMap::new();
        for service in &services {
            let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
            let name = service.name_any();
            for slice in self.find(namespace, &name).1 {
                let is_generated = follows_selector(service, &slice) && has_local_targets(&slice);
                if !is_generated && !NODE_BACKED_SERVICES.contains(&(namespace, &name)) {
                    unverified.extend(endpoint_ips(&slice).filter(is_node));
                }
                for ip in endpoint_ips(&slice).filter(may_be_pod) {
                    if !is_generated || *claimants.entry(ip).or_insert(namespace) != namespace {
                        unverified.insert(ip);
                    }
                }
            }
        }
        unverified
    }
}

/// Whether each endpoint refers to an object of the slice's namespace, as those of the controller do.
fn has_local_targets(slice: &EndpointSlice) -> bool {
    let mut targets = slice.endpoints.items().iter().map(|endpoint| endpoint.target_ref.as_ref());
    targets.all(|target| target.is_some_and(|target| target.namespace == slice.metadata.namespace))
}
