//! Decides whether a namespace may have the proxy connect to an address.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::Endpoint;
use kube::ResourceExt;
use kube_ctrl_informer::{Field, Key};

use super::Caches;
use super::address::{is_local, is_special};
use super::index::{Index, addresses, has_selector, is_hand_written};
use super::policy::{Client, Pods, admits};
use crate::gateway::Ports;
use crate::{Config, Found};

/// The Services whose hand-written endpoints are nodes.
const ON_NODES: [(&str, &str); 3] =
    [("default", "kubernetes"), ("kube-system", "cluster-ingress"), ("kube-system", "kube-dns")];
/// The namespace and labels by which policies select the proxy, as they do in egress rules.
const PROXY_NAMESPACE: &str = "kube-system";
const PROXY_LABELS: [(&str, &str); 3] = [
    ("k8s-app", "ingress"),
    ("app.kubernetes.io/name", "ingress-nginx"),
    ("app.kubernetes.io/component", "controller"),
];

/// Why the proxy does not connect to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    #[error("it is a loopback, link-local or multicast address")]
    Special,
    #[error("it is an address of a node")]
    Node,
    #[error("it is an address in the cluster's network that belongs to no Service with a selector")]
    Internal,
    #[error("its NetworkPolicies admit neither this namespace nor the ingress proxy")]
    Isolated,
}

/// The checks for one generation of routes.
#[derive(Debug, Default)]
pub(crate) struct Destinations {
    caches: Caches,
    checks_policies: bool,
    cluster_networks: Vec<IpNet>,
    own_addresses: Vec<IpAddr>,
    own_ports: Ports,
    nodes: HashSet<IpAddr>,
    /// Built on first use: most clusters have no address to check.
    index: OnceLock<Index>,
}

impl Destinations {
    pub(crate) fn new(caches: Caches, config: &Config, own_ports: Ports) -> Self {
        let own_addresses: Vec<_> = config.addresses.iter().copied().chain(config.gateway_endpoint).collect();
        let mut nodes: HashSet<_> = config.gateway_endpoint.into_iter().collect();
        for slice in ON_NODES.iter().flat_map(|(namespace, name)| caches.find(namespace, name).1) {
            nodes.extend(addresses(&slice).filter(|_| is_hand_written(&slice)));
        }
        let (checks_policies, cluster_networks) = (config.network_policies, config.cluster_networks.clone());
        Self {
            caches,
            checks_policies,
            cluster_networks,
            own_addresses,
            own_ports,
            nodes,
            index: OnceLock::new(),
        }
    }

    /// Looks up a Service, without the hand-written endpoints that lead to isolated pods of other namespaces.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Found {
        let (service, mut slices) = self.caches.find(namespace, name);
        for slice in slices.iter_mut().filter(|slice| self.may_isolate() && is_hand_written(slice)) {
            let ports: Vec<u16> =
                slice.ports.iter().flatten().filter_map(|port| port.port?.try_into().ok()).collect();
            let is_allowed = |endpoint: &Endpoint| {
                let ip = endpoint.addresses.first().and_then(|address| address.parse::<IpAddr>().ok());
                let mut addresses =
                    ip.into_iter().flat_map(|ip| ports.iter().map(move |port| SocketAddr::new(ip, *port)));
                addresses.all(|address| {
                    self.nodes.contains(&address.ip()) || self.check_pods(namespace, address).is_ok()
                })
            };
            Arc::make_mut(slice).endpoints.given_mut().retain(is_allowed);
        }
        (service, slices)
    }

    /// Checks an endpoint of a Service that an object of `namespace` names.
    pub(crate) fn check_endpoint(
        &self,
        namespace: &str,
        service: &Service,
        endpoint: SocketAddr,
    ) -> Result<(), Refused> {
        match () {
            () if service.metadata.namespace.as_deref() == Some(namespace) => Ok(()),
            () if !has_selector(service) => self.check_address(namespace, endpoint),
            () if !self.may_isolate()
                || self.index().pods(endpoint).any(|pods| self.admit(namespace, &pods)) =>
            {
                Ok(())
            }
            () => Err(Refused::Isolated),
        }
    }

    /// Checks an address that an object of `namespace` has chosen freely. Of a node only the proxy's own ports are allowed.
    pub(crate) fn check_address(&self, namespace: &str, mut address: SocketAddr) -> Result<(), Refused> {
        address.set_ip(address.ip().to_canonical());
        let (ip, Ports { http, https }) = (address.ip(), self.own_ports);
        let is_internal = || self.cluster_networks.iter().any(|range| range.contains(&ip));
        match () {
            () if is_special(ip) => Err(Refused::Special),
            () if self.nodes.contains(&ip) || is_local(ip) => {
                [http, https].contains(&Some(address.port())).then_some(()).ok_or(Refused::Node)
            }
            () if is_internal() && self.index().pods(address).next().is_none() => Err(Refused::Internal),
            () => self.check_pods(namespace, address),
        }
    }

    /// Each Service's view of the pods is cautious, so one that admits the client is proof.
    fn check_pods(&self, namespace: &str, address: SocketAddr) -> Result<(), Refused> {
        let mut views = self.index().pods(address).peekable();
        let is_allowed = views.peek().is_none() || views.any(|pods| self.admit(namespace, &pods));
        is_allowed.then_some(()).ok_or(Refused::Isolated)
    }

    fn admit(&self, namespace: &str, pods: &Pods<'_>) -> bool {
        if pods.namespace == namespace || !self.may_isolate() {
            return true;
        }
        let labels =
            PROXY_LABELS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let proxy =
            Client { labels: Some(labels), addresses: &self.own_addresses, ..self.client(PROXY_NAMESPACE) };
        let policies = self.caches.policies.in_namespace(pods.namespace);
        self.caches.policies.is_synced()
            && [self.client(namespace), proxy].iter().any(|client| admits(&policies, pods, client))
    }

    fn client<'a>(&self, namespace: &'a str) -> Client<'a> {
        let known = self.caches.namespaces.get(&Key::cluster(namespace));
        let namespace_labels = known.map(|namespace| namespace.labels().clone()).unwrap_or_default();
        Client { namespace, namespace_labels, labels: None, addresses: &[] }
    }

    /// Until the policies are listed, any pod may be isolated.
    fn may_isolate(&self) -> bool {
        self.checks_policies && (!self.caches.policies.is_synced() || self.caches.policies.count() > 0)
    }

    fn index(&self) -> &Index {
        let find = |service: Arc<Service>| {
            self.caches.find(&service.namespace().unwrap_or_default(), &service.name_any())
        };
        self.index.get_or_init(|| Index::new(self.caches.services.list().into_iter().map(find)))
    }
}
