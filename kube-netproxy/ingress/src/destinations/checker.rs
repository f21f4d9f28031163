//! Decides whether a namespace may direct the proxy to an address.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort};
use kube::ResourceExt;
use kube_ctrl_informer::{Field, Key};

use super::DestinationInformers;
use super::address::{is_local, is_special};
use super::index::{ServicesByIp, endpoint_ips, has_selector, is_manually_managed};
use super::policy::{NetworkPolicySource, NetworkPolicyTargetPods, policies_admit};
use crate::gateway::SharedListenerPorts;
use crate::{Config, ServiceWithSlices};

/// The Services whose manually managed endpoints are node addresses.
const NODE_BACKED_SERVICES: [(&str, &str); 3] =
    [("default", "kubernetes"), ("kube-system", "cluster-ingress"), ("kube-system", "kube-dns")];
/// The namespace and labels that NetworkPolicies use to select the proxy, as in egress rules.
const PROXY_NAMESPACE: &str = "kube-system";
const PROXY_LABELS: [(&str, &str); 3] = [
    ("k8s-app", "ingress"),
    ("app.kubernetes.io/name", "ingress-nginx"),
    ("app.kubernetes.io/component", "controller"),
];

/// The reason why the proxy may not connect to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BackendAddressDenied {
    #[error("it is a loopback, link-local or multicast address")]
    Special,
    #[error("it is an address of a node")]
    Node,
    #[error("it is an address in the cluster's network that belongs to no Service with a selector")]
    Internal,
    #[error("its NetworkPolicies admit neither this namespace nor the ingress proxy")]
    Isolated,
}

/// Decides whether a namespace may make the proxy connect to a backend or `auth-url` address. One instance is
/// created per route rebuild.
#[derive(Debug, Default)]
pub(crate) struct BackendAddressAuthorizer {
    caches: DestinationInformers,
    checks_policies: bool,
    cluster_networks: Vec<IpNet>,
    cluster_domain: String,
    own_addresses: Vec<IpAddr>,
    own_ports: SharedListenerPorts,
    nodes: HashSet<IpAddr>,
    /// The index of Services by IP address. It is built on first use, since most clusters have no address to check.
    index: OnceLock<ServicesByIp>,
}

impl BackendAddressAuthorizer {
    pub(crate) fn new(caches: DestinationInformers, config: &Config, own_ports: SharedListenerPorts) -> Self {
        let own_addresses: Vec<_> = config.addresses.iter().copied().chain(config.gateway_endpoint).collect();
        let mut nodes: HashSet<_> = config.gateway_endpoint.into_iter().collect();
        for slice in NODE_BACKED_SERVICES.iter().flat_map(|(namespace, name)| caches.find(namespace, name).1)
        {
            nodes.extend(endpoint_ips(&slice).filter(|_| is_manually_managed(&slice)));
        }
        let (checks_policies, cluster_networks) = (config.network_policies, config.cluster_networks.clone());
        Self {
            caches,
            checks_policies,
            cluster_networks,
            cluster_domain: config.cluster_domain.trim_end_matches('.').to_ascii_lowercase(),
            own_addresses,
            own_ports,
            nodes,
            index: OnceLock::new(),
        }
    }

    /// Looks up a Service, omitting manually managed endpoints that point to isolated pods of other namespaces.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> ServiceWithSlices {
        let (service, mut slices) = self.caches.find(namespace, name);
        for slice in slices.iter_mut().filter(|slice| self.may_isolate() && is_manually_managed(slice)) {
            let number_and_protocol = |port: &EndpointPort| {
                Some((
                    u16::try_from(port.port?).ok()?,
                    port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                ))
            };
            let ports: Vec<_> = slice.ports.iter().flatten().filter_map(number_and_protocol).collect();
            let is_allowed = |endpoint: &Endpoint| {
                let ip = endpoint.addresses.first().and_then(|address| address.parse::<IpAddr>().ok());
                ip.filter(|ip| !self.nodes.contains(ip)).is_none_or(|ip| {
                    ports.iter().all(|(port, protocol)| {
                        self.check_pods(namespace, SocketAddr::new(ip, *port), protocol).is_ok()
                    })
                })
            };
            Arc::make_mut(slice).endpoints.given_mut().retain(is_allowed);
        }
        (service, slices)
    }

    /// Checks an endpoint of a Service that an object in `namespace` refers to.
    pub(crate) fn check_endpoint(
        &self,
        namespace: &str,
        service: &Service,
        endpoint: SocketAddr,
    ) -> Result<(), BackendAddressDenied> {
        match () {
            () if service.metadata.namespace.as_deref() == Some(namespace) => Ok(()),
            () if !has_selector(service) => self.check_address(namespace, endpoint),
            () if !self.may_isolate()
                || self.index().pods(endpoint, "TCP").any(|pods| self.policies_allow(namespace, &pods)) =>
            {
                Ok(())
            }
            () => Err(BackendAddressDenied::Isolated),
        }
    }

    /// Checks an arbitrary address chosen by an object in `namespace`. On a node, only the proxy's own ports
    /// are allowed.
    pub(crate) fn check_address(
        &self,
        namespace: &str,
        mut address: SocketAddr,
    ) -> Result<(), BackendAddressDenied> {
        address.set_ip(address.ip().to_canonical());
        let (ip, SharedListenerPorts { http, https }) = (address.ip(), self.own_ports);
        let is_internal = || self.cluster_networks.iter().any(|range| range.contains(&ip));
        match () {
            () if is_special(ip) => Err(BackendAddressDenied::Special),
            () if self.nodes.contains(&ip) || is_local(ip) => {
                [http, https].contains(&Some(address.port())).then_some(()).ok_or(BackendAddressDenied::Node)
            }
            () if is_internal() && self.index().pods(address, "TCP").next().is_none() => {
                Err(BackendAddressDenied::Internal)
            }
            () => self.check_pods(namespace, address, "TCP"),
        }
    }

    /// Refuses the proxy's own ports on any node, where a backend's request would be routed again.
    pub(crate) fn check_not_proxy(&self, address: SocketAddr) -> Result<(), BackendAddressDenied> {
        let (ip, SharedListenerPorts { http, https }) = (address.ip().to_canonical(), self.own_ports);
        let is_proxy =
            [http, https].contains(&Some(address.port())) && (self.nodes.contains(&ip) || is_local(ip));
        if is_proxy { Err(BackendAddressDenied::Node) } else { Ok(()) }
    }

    /// Returns the part of a host before `.svc`, `.svc.cluster.local` or `.svc.` and the cluster's domain.
    pub(crate) fn strip_service_domain<'h>(&self, host: &'h str) -> Option<&'h str> {
        let in_domain = |domain: &str| host.strip_suffix(domain)?.strip_suffix(".svc.");
        in_domain(&self.cluster_domain).or(in_domain("cluster.local")).or(host.strip_suffix(".svc"))
    }

    /// Checks the NetworkPolicies of the pods behind an address. The evaluation per Service is conservative,
    /// so one Service that admits the client is sufficient.
    fn check_pods(
        &self,
        namespace: &str,
        address: SocketAddr,
        protocol: &str,
    ) -> Result<(), BackendAddressDenied> {
        let mut views = self.index().pods(address, protocol).peekable();
        let is_allowed = views.peek().is_none() || views.any(|pods| self.policies_allow(namespace, &pods));
        is_allowed.then_some(()).ok_or(BackendAddressDenied::Isolated)
    }

    fn policies_allow(&self, namespace: &str, pods: &NetworkPolicyTargetPods<'_>) -> bool {
        if pods.namespace == namespace || !self.may_isolate() {
            return true;
        }
        let labels =
            PROXY_LABELS.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let proxy = NetworkPolicySource {
            labels: Some(labels),
            addresses: &self.own_addresses,
            ..self.policy_client(PROXY_NAMESPACE)
        };
        let policies = self.caches.policies.in_namespace(pods.namespace);
        self.caches.policies.is_synced()
            && [self.policy_client(namespace), proxy]
                .iter()
                .any(|client| policies_admit(&policies, pods, client))
    }

    fn policy_client<'a>(&self, namespace: &'a str) -> NetworkPolicySource<'a> {
        let cached = self.caches.namespaces.get(&Key::cluster(namespace));
        let namespace_labels = cached.map(|namespace| namespace.labels().clone()).unwrap_or_default();
        NetworkPolicySource { namespace, namespace_labels, labels: None, addresses: &[] }
    }

    /// Whether NetworkPolicies may isolate any pod. This is assumed until the policies have synced.
    fn may_isolate(&self) -> bool {
        self.checks_policies && (!self.caches.policies.is_synced() || self.caches.policies.count() > 0)
    }

    fn index(&self) -> &ServicesByIp {
        let find = |service: Arc<Service>| {
            self.caches.find(&service.namespace().unwrap_or_default(), &service.name_any())
        };
        self.index.get_or_init(|| ServicesByIp::new(self.caches.services.list().into_iter().map(find)))
    }
}
