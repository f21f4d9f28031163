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
            match slice.labels().get("kubernetes.io/service-name") {
                Some(service) => vec![format!("{namespace}/{service}")],
                None => Vec::new(),
            }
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
        ServiceWithSlices {
            service: self.services.get(&Key::new(namespace, name)),
            slices: self.slices_of(namespace, name),
        }
    }

    fn slices_of(&self, namespace: &str, name: &str) -> Vec<Arc<EndpointSlice>> {
        self.slices.by_index(BY_SERVICE, &format!("{namespace}/{name}"))
    }

    /// Returns the nodes that run the proxy, cluster DNS or an API server.
    pub(super) fn component_ips(&self, config: &Config) -> HashSet<IpAddr> {
        let mut nodes: HashSet<_> = config.gateway_endpoint.into_iter().collect();
        for (namespace, name) in NODE_BACKED_SERVICES {
            for slice in self.slices_of(namespace, name) {
                if is_manually_managed(&slice) {
                    nodes.extend(endpoint_ips(&slice));
                }
            }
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

        let services = self.services.list();
        let mut claimants = HashMap::new();
        for service in &services {
            let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
            let name = service.name_any();
            let is_node_backed = NODE_BACKED_SERVICES.contains(&(namespace, &name));

            for slice in self.slices_of(namespace, &name) {
                let is_generated = follows_selector(service, &slice) && has_local_targets(&slice);
                for ip in endpoint_ips(&slice) {
                    let is_internal = networks.contains(ip);

                    // A port of a node may be the host port of a pod. The cluster's own components are exempt,
                    // since their endpoints are always nodes.
                    let is_tenant_chosen = !is_generated && !is_node_backed;
                    if is_tenant_chosen && !is_internal && (nodes.contains(&ip) || is_local(ip)) {
                        unverified.insert(ip);
                    }

                    let may_be_pod = is_internal || (networks.may_contain(ip) && !nodes.contains(&ip));
                    if !may_be_pod {
                        continue;
                    }
                    if !is_generated {
                        unverified.insert(ip);
                        continue;
                    }

                    // A pod has one namespace, so if two claim its address, one slice is forged or outdated.
                    let first_claimant = *claimants.entry(ip).or_insert(namespace);
                    if first_claimant != namespace {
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
