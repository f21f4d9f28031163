//! Decides whether a namespace may direct the proxy to an address.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::{ObjectReference, Service};
use k8s_openapi::api::discovery::v1::EndpointPort;
use kube::{Resource, ResourceExt};
use kube_ctrl_informer::{Field, Key};
use parking_lot::Mutex;

use super::DestinationInformers;
use super::address::{is_forbidden_endpoint, is_local, is_special};
use super::index::{ServicesByIp, cluster_ips, endpoint_ip, endpoint_ips, follows_selector, has_selector};
use super::networks::ClusterNetworks;
use super::pods::{host_port_targets, policy_target};
use super::policy::{NetworkPolicySource, NetworkPolicyTargetPods, policies_admit};
use crate::backends::policy_check::PolicyCheck;
use crate::backends::resolver::HostResolver;
use crate::config::Config;
use crate::protocol::listener_key::SharedListenerPorts;
use crate::resources::events::WarningEvent;
use crate::resources::service::ServiceWithSlices;

/// The namespace and labels that NetworkPolicies use to select the proxy.
const PROXY_NAMESPACE: &str = "kube-system";
const PROXY_LABELS: [(&str, &str); 3] = [
    ("k8s-app", "ingress"),
    ("app.kubernetes.io/name", "ingress-nginx"),
    ("app.kubernetes.io/component", "controller"),
];

/// The reason why the proxy may not connect to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BackendAddressDenied {
    #[error("it is a loopback, link-local, multicast or metadata address")]
    Special,
    #[error("it is an address of a node")]
    Node,
    #[error("it is an address in the cluster's network that belongs to no Service with a selector")]
    Internal,
    #[error(
        "it may be a pod that NetworkPolicies isolate, since the ingress proxy's `cluster_networks` are not set"
    )]
    PossiblyInternal,
    #[error("its NetworkPolicies admit neither this namespace nor the ingress proxy")]
    Isolated,
    #[error(
        "it is a pod of another namespace, and neither its NetworkPolicies nor a ReferenceGrant admit this one"
    )]
    NotGranted,
    #[error("its pod is unknown, since the ingress proxy could not list pods; check its RBAC permissions")]
    PodsUnavailable,
}

/// The use of a destination, which decides the rule for pods of other namespaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Purpose {
    /// An `auth-url`. It may also name pods whose NetworkPolicies admit the proxy itself.
    Authentication,
    /// A backend or a mirror. It may also name pods whose Service a ReferenceGrant offers to the namespace.
    #[default]
    Backend,
}

/// Decides whether a namespace may make the proxy connect to a backend or `auth-url` address. One instance is
/// created per route rebuild, and has the rule for backends. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct BackendAddressAuthorizer {
    purpose: Purpose,
    caches: DestinationInformers,
    checks_policies: bool,
    cluster_networks: Arc<ClusterNetworks>,
    cluster_domain: String,
    /// The addresses of all replicas, so that an `ipBlock` gives each of them the same answer.
    proxy_addresses: Vec<IpAddr>,
    own_ports: SharedListenerPorts,
    nodes: Arc<HashSet<IpAddr>>,
    cluster_ips: Arc<HashSet<IpAddr>>,
    /// The index of Services by IP address. It is built on first use, since most clusters have no address to check.
    index: Arc<OnceLock<ServicesByIp>>,
    policy_check: Option<Arc<dyn PolicyCheck>>,
    /// One refused endpoint of each Service.
    refusals: Arc<Mutex<BTreeMap<Key, (ObjectReference, WarningEvent)>>>,
}

impl BackendAddressAuthorizer {
    pub(crate) fn new(caches: DestinationInformers, config: &Config, own_ports: SharedListenerPorts) -> Self {
        let nodes = caches.node_ips(config);
        let proxy_addresses = config.addresses.iter().copied().chain(caches.component_ips(config)).collect();
        let checks_policies = config.network_policies;
        let cluster_networks = Arc::new(ClusterNetworks::new(&caches, config));
        Self {
            cluster_ips: Arc::new(
                caches.services.list().iter().flat_map(|service| cluster_ips(service)).collect(),
            ),
            caches,
            checks_policies,
            cluster_networks,
            cluster_domain: config.cluster_domain.trim_end_matches('.').to_ascii_lowercase(),
            proxy_addresses,
            own_ports,
            nodes: Arc::new(nodes),
            ..Self::default()
        }
    }

    pub(crate) fn with_policy_check(self, policy_check: Option<Arc<dyn PolicyCheck>>) -> Self {
        Self { policy_check, ..self }
    }

    pub(crate) fn resolver(&self) -> &HostResolver {
        &self.caches.resolver
    }

    /// Returns why NetworkPolicies reject the proxy itself at one of these endpoints.
    pub(crate) fn policy_denial(&self, endpoints: &[SocketAddr], protocol: &str) -> Option<String> {
        let check = self.policy_check.as_ref()?;
        endpoints.iter().find_map(|endpoint| check.denial(*endpoint, protocol))
    }

    /// Returns an authorizer with the more permissive rule for `auth-url`.
    pub(crate) fn for_authentication(&self) -> Self {
        Self { purpose: Purpose::Authentication, ..self.clone() }
    }

    /// Looks up a Service, omitting the manually managed endpoints that its namespace may not reach.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> ServiceWithSlices {
        let ServiceWithSlices { service, mut slices } = self.caches.find(namespace, name);
        let Some(service) = service else { return ServiceWithSlices::default() };

        for slice in &mut slices {
            let is_generated = follows_selector(&service, slice);
            // Most slices are the controller's and need no copy.
            if is_generated && endpoint_ips(slice).all(|ip| self.is_plausible(namespace, ip)) {
                continue;
            }

            let slice = Arc::make_mut(slice);
            let ports = slice.ports.as_deref().unwrap_or_default();
            slice.endpoints.given_mut().retain(|endpoint| {
                // An endpoint without an IP address needs no check, since a backend never connects to it.
                let Some(ip) = endpoint_ip(endpoint) else { return true };
                (is_generated && self.is_plausible(namespace, ip)) || self.admit_endpoint(&service, ip, ports)
            });
        }
        ServiceWithSlices { service: Some(service), slices }
    }

    /// Returns an Event for each Service of which [`find`](Self::find) has omitted endpoints.
    pub(crate) fn take_refusals(&self) -> impl Iterator<Item = (ObjectReference, WarningEvent)> + use<> {
        std::mem::take(&mut *self.refusals.lock()).into_values()
    }

    /// Whether an address in a slice of the controller can be taken for a pod of `namespace` without a check.
    fn is_plausible(&self, namespace: &str, ip: IpAddr) -> bool {
        !self.is_forged(namespace, ip) && !self.caches.pods.awaits_list(ip)
    }

    /// Whether an address cannot be a pod of `namespace`. Other slices and external IPs are no evidence, since a
    /// tenant could then have genuine endpoints refused.
    fn is_forged(&self, namespace: &str, ip: IpAddr) -> bool {
        is_forbidden_endpoint(ip)
            || self.cluster_ips.contains(&ip)
            || self.caches.pods.is_foreign(namespace, ip)
    }

    /// Checks a manually managed endpoint on all ports of its slice, and records a refusal.
    fn admit_endpoint(&self, service: &Service, ip: IpAddr, ports: &[EndpointPort]) -> bool {
        let key = Key::from(&service.metadata);
        for port in ports {
            let Some(number) = port.port.and_then(|number| u16::try_from(number).ok()) else { continue };
            let address = SocketAddr::new(ip.to_canonical(), number);
            let protocol = port.protocol.as_deref().unwrap_or("TCP");

            if let Err(cause) = self.check_destination(&key.namespace, address, protocol) {
                let message = format!("the ingress proxy omits endpoint {ip}: {cause}");
                let event = WarningEvent::new("DestinationRefused", message);
                self.refusals.lock().entry(key).or_insert((service.object_ref(&()), event));
                return false;
            }
        }
        true
    }

    /// Checks an endpoint of a Service that an object in `namespace` refers to.
    pub(crate) fn check_endpoint(
        &self,
        namespace: &str,
        service: &Service,
        endpoint: SocketAddr,
    ) -> Result<(), BackendAddressDenied> {
        let service_namespace = service.metadata.namespace.as_deref();
        if service_namespace == Some(namespace) {
            return Ok(());
        }
        // Without a selector, the Service's author has chosen the address.
        if !has_selector(service) {
            return self.check_address(namespace, endpoint);
        }
        if !self.may_isolate() {
            return Ok(());
        }

        for pods in self.index().pods(endpoint, "TCP") {
            if service_namespace == Some(pods.namespace) && self.is_admitted(namespace, &pods) {
                return Ok(());
            }
        }
        Err(self.isolation_error())
    }

    /// Checks an arbitrary address chosen by an object in `namespace`. On a node, only the proxy's own ports
    /// are allowed.
    pub(crate) fn check_address(
        &self,
        namespace: &str,
        mut address: SocketAddr,
    ) -> Result<(), BackendAddressDenied> {
        address.set_ip(address.ip().to_canonical());
        let ip = address.ip();
        if is_special(ip) {
            return Err(BackendAddressDenied::Special);
        }

        if self.is_node(ip) {
            if !self.is_own_port(address.port()) {
                return Err(BackendAddressDenied::Node);
            }
            // A Service with this external address would take the traffic before the proxy does.
            for service in self.index().resolve_external(address, "TCP") {
                self.check_forwarded(namespace, service, "TCP")?;
            }
            return Ok(());
        }

        if let Some(cause) = self.internal_error(ip)
            && self.index().pods(address, "TCP").next().is_none()
        {
            return Err(cause);
        }
        self.check_destination(namespace, address, "TCP")
    }

    /// Refuses the proxy's own ports on any node, where a backend's request would be routed again.
    pub(crate) fn check_not_proxy(&self, address: SocketAddr) -> Result<(), BackendAddressDenied> {
        if self.is_own_port(address.port()) && self.is_node(address.ip().to_canonical()) {
            return Err(BackendAddressDenied::Node);
        }
        Ok(())
    }

    fn is_own_port(&self, port: u16) -> bool {
        self.own_ports.http == Some(port) || self.own_ports.https == Some(port)
    }

    fn is_node(&self, ip: IpAddr) -> bool {
        self.nodes.contains(&ip) || is_local(ip)
    }

    /// Returns the part of a host before `.svc`, `.svc.cluster.local` or `.svc.` and the cluster's domain.
    pub(crate) fn strip_service_domain<'h>(&self, host: &'h str) -> Option<&'h str> {
        for domain in [self.cluster_domain.as_str(), "cluster.local"] {
            if let Some(service) = host.strip_suffix(domain).and_then(|rest| rest.strip_suffix(".svc.")) {
                return Some(service);
            }
        }
        host.strip_suffix(".svc")
    }

    /// Checks an address, and the endpoints to which the node forwards it if it is a Service's or a node port.
    fn check_destination(
        &self,
        namespace: &str,
        address: SocketAddr,
        protocol: &str,
    ) -> Result<(), BackendAddressDenied> {
        if is_forbidden_endpoint(address.ip()) {
            return Err(BackendAddressDenied::Special);
        }
        self.check_host_port(namespace, address, protocol)?;

        for target in self.behind_node(address, protocol) {
            self.check_forwarded(namespace, target, protocol)?;
        }
        Ok(())
    }

    /// Checks the selected pods and the manually managed endpoints behind an address.
    fn check_forwarded(
        &self,
        namespace: &str,
        address: SocketAddr,
        protocol: &str,
    ) -> Result<(), BackendAddressDenied> {
        let forwarded = self.index().manual_endpoints(address, protocol);

        // A Service that has only manual endpoints is judged by those alone. It has no pods, so its own address
        // would be refused as unclaimed.
        if forwarded.is_empty() || self.index().pods(address, protocol).next().is_some() {
            self.check_pods(namespace, address, protocol)?;
        }

        for endpoint in forwarded {
            if is_forbidden_endpoint(endpoint.ip()) {
                return Err(BackendAddressDenied::Special);
            }
            self.check_host_port(namespace, endpoint, protocol)?;
            for endpoint in self.behind_node(endpoint, protocol) {
                self.check_pods(namespace, endpoint, protocol)?;
            }
        }
        Ok(())
    }

    /// Checks the pods to which a node forwards one of its ports.
    fn check_host_port(
        &self,
        namespace: &str,
        address: SocketAddr,
        protocol: &str,
    ) -> Result<(), BackendAddressDenied> {
        if !self.may_isolate() || self.cluster_networks.contains(address.ip()) {
            return Ok(());
        }
        if self.caches.pods.awaits_list(address.ip()) {
            return Err(BackendAddressDenied::PodsUnavailable);
        }

        let pods = self.caches.pods.with_host_port(address);
        let mut targets = pods.iter().flat_map(|pod| host_port_targets(pod, address.port(), protocol));
        if !targets.all(|pod| self.is_admitted(namespace, &pod)) {
            return Err(self.isolation_error());
        }
        Ok(())
    }

    /// Replaces a port of a node with the cluster addresses of the Services that take its traffic, if any.
    fn behind_node(&self, address: SocketAddr, protocol: &str) -> Vec<SocketAddr> {
        let by_node_port = self.index().resolve_node_port(address.port(), protocol);
        let is_node =
            self.nodes.contains(&address.ip()) || (by_node_port.is_some() && is_local(address.ip()));
        if !is_node {
            return vec![address];
        }

        let mut services = self.index().resolve_external(address, protocol);
        if let Some(service) = by_node_port {
            services.push(service);
        }
        services
    }

    /// Checks the pods behind an address. The evaluation per Service is conservative, so one Service that admits
    /// the client is sufficient. It speaks only for its own namespace, since any Service can claim an address.
    fn check_pods(
        &self,
        namespace: &str,
        address: SocketAddr,
        protocol: &str,
    ) -> Result<(), BackendAddressDenied> {
        if !self.may_isolate() {
            return Ok(());
        }

        // A hand-written slice can name a pod that no Service selects, and that only the watch of pods knows.
        let is_backend = self.purpose == Purpose::Backend;
        let watched = if is_backend { self.caches.pods.get(address.ip()) } else { Vec::new() };
        let watched = watched.iter().map(|pod| policy_target(pod, address, protocol));

        // Each namespace that claims the address gives a verdict, unless the pod is known to be another's.
        let mut verdicts = HashMap::<&str, bool>::new();
        for pods in self.index().pods(address, protocol).chain(watched) {
            *verdicts.entry(pods.namespace).or_default() |= self.is_admitted(namespace, &pods);
        }
        if is_backend {
            verdicts.retain(|claimant, _| !self.caches.pods.is_foreign(claimant, address.ip()));
        }

        // An unclaimed address inside the cluster may be an isolated pod, whose policies cannot be evaluated.
        if verdicts.is_empty()
            && is_backend
            && let Some(cause) = self.internal_error(address.ip())
        {
            let awaits_pods = self.caches.pods.awaits_list(address.ip());
            return Err(if awaits_pods { BackendAddressDenied::PodsUnavailable } else { cause });
        }
        if !verdicts.values().all(|is_admitted| *is_admitted) {
            return Err(self.isolation_error());
        }
        Ok(())
    }

    /// Whether `namespace` may send the proxy to these pods: they are its own, their NetworkPolicies admit it, or the
    /// exception for this [`Purpose`] applies.
    fn is_admitted(&self, namespace: &str, pods: &NetworkPolicyTargetPods<'_>) -> bool {
        let policies = self.caches.policies.in_namespace(pods.namespace);
        // A selector with `NotIn` would admit a namespace whose labels are not known yet.
        let is_synced = self.caches.policies.is_synced() && self.caches.namespaces.is_synced();
        let admits = |client| is_synced && policies_admit(&policies, pods, &client);
        if pods.namespace == namespace || admits(self.policy_client(namespace)) {
            return true;
        }

        match self.purpose {
            Purpose::Authentication => admits(self.proxy_client()),
            Purpose::Backend => self.is_granted(namespace, pods),
        }
    }

    /// Whether a ReferenceGrant lets `namespace` use the Service of these pods as a backend.
    fn is_granted(&self, namespace: &str, pods: &NetworkPolicyTargetPods<'_>) -> bool {
        let Some(service) = pods.service else { return false };
        let grants = self.caches.grants.in_namespace(pods.namespace);
        grants.iter().any(|grant| grant.spec.permits_backend(namespace, service))
    }

    /// Returns the proxy itself, as NetworkPolicies see it.
    fn proxy_client(&self) -> NetworkPolicySource<'_> {
        NetworkPolicySource {
            labels: Some(PROXY_LABELS.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            addresses: &self.proxy_addresses,
            ..self.policy_client(PROXY_NAMESPACE)
        }
    }

    fn isolation_error(&self) -> BackendAddressDenied {
        match self.purpose {
            Purpose::Authentication => BackendAddressDenied::Isolated,
            Purpose::Backend => BackendAddressDenied::NotGranted,
        }
    }

    /// Returns the reason to refuse an address whose pod is not known, if it is or may be inside the cluster.
    fn internal_error(&self, ip: IpAddr) -> Option<BackendAddressDenied> {
        if self.cluster_networks.contains(ip) {
            return Some(BackendAddressDenied::Internal);
        }
        let may_be_isolated =
            self.may_isolate() && self.cluster_networks.may_contain(ip) && !self.nodes.contains(&ip);
        if may_be_isolated {
            return Some(BackendAddressDenied::PossiblyInternal);
        }
        None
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
        self.index.get_or_init(|| {
            let services = self.caches.services.list().into_iter();
            let services = services.map(|service| {
                self.caches.find(&service.namespace().unwrap_or_default(), &service.name_any())
            });
            ServicesByIp::new(services, |namespace, ip| self.is_forged(namespace, ip))
        })
    }
}
