//! Checks whether NetworkPolicies let a client reach a Service's pods.
//!
//! `kube-netproxy` makes the decisions. This module loads the objects that it needs, and puts its verdicts into words.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use kube_netproxy::Protocol;
use kube_netproxy::internal::ingress_proxy_denial;
use kube_netproxy::policy::{Flow, Policies, PolicyDecision};

use super::finding::worst;
use super::kind::NETWORK_POLICY;
use super::object::{Labels, Metadata, PodExt, SpecAndStatus};
use super::{Finding, Link, Lookup, Observed, Severity, ports};

/// The label that the API server gives every namespace.
pub(crate) const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// The reason of the built-in ingress controller's Event for a backend whose NetworkPolicies reject it.
pub(super) const PROXY_DENIED: &str = "DeniedByNetworkPolicy";

/// The client of a connection.
#[derive(Clone)]
pub(super) enum Source<'a> {
    Any,
    /// `NAMESPACE/POD`, a pod in the Service's namespace, or an IP address.
    Named(&'a str),
    /// An ingress controller that publishes these addresses.
    Proxy(Vec<&'a str>),
    /// The built-in ingress proxy, where policies treat it as a pod in `kube-system`.
    BuiltInProxy,
}

impl Source<'_> {
    /// Returns the built-in proxy if it has reported a denial for this Ingress or route. Nothing else in the API shows
    /// that the built-in enforcer runs, and a CNI plugin's does not know the proxy's labels.
    pub(super) fn built_in_proxy(route: &dyn Metadata, observed: &Observed) -> Option<Self> {
        let has_reported = observed.last_event(route, &[PROXY_DENIED]).is_some();
        if has_reported { Some(Self::BuiltInProxy) } else { None }
    }

    /// Returns the client's pod, if the user has named one that can be read.
    pub(super) fn pod<'o>(&self, default_namespace: &str, observed: &'o Observed) -> Option<&'o Pod> {
        let Self::Named(client) = *self else { return None };
        let (namespace, name) = client.split_once('/').unwrap_or((default_namespace, client));
        observed.get::<Pod>(namespace, name).found()
    }
}

/// A ready pod, and the port to which the Service forwards.
pub(super) struct Backend<'a> {
    pub(super) pod: &'a Pod,
    pub(super) protocol: &'a str,
    pub(super) port: u16,
}

impl Backend<'_> {
    pub(super) fn describe(&self) -> String {
        format!("port {}/{} of pod {:?}", self.port, self.protocol, self.pod.name())
    }

    fn parsed_protocol(&self) -> Protocol {
        Protocol::parse(Some(self.protocol)).unwrap_or(Protocol::Tcp)
    }

    /// Returns a connection to the backend's port at its address `to`.
    fn flow(&self, from: IpAddr, to: IpAddr) -> Flow {
        Flow::new(from, to, self.parsed_protocol(), self.port)
    }
}

/// The policies that deny an outgoing connection, and all their egress rules.
pub(super) struct EgressDenial<'a> {
    /// The policies, each as `NAMESPACE/NAME`.
    pub(super) policies: Vec<Arc<str>>,
    pub(super) rules: Vec<&'a NetworkPolicyEgressRule>,
}

/// Returns `None` unless the client's own policies are known to deny its connection to the backend.
pub(super) fn denied_egress<'a>(
    client: &Pod,
    backend: &Backend<'_>,
    observed: &'a Observed,
) -> Option<EgressDenial<'a>> {
    let mut model = PolicyModel::new(observed);
    let client_policies = model.load_namespace(client.namespace())?;
    // Only the labels of the backend's namespace matter for egress, so its policies may be unreadable.
    model.load_namespace(backend.pod.namespace());
    model.policies.set_pod(client);
    model.policies.set_pod(backend.pod);

    let from = *client.ips().first()?;
    let to = *backend.pod.ips().first()?;
    let PolicyDecision::Denied { policies } = model.policies.decide(&backend.flow(from, to)).egress else {
        return None;
    };

    let rules =
        specs_of(&client_policies, &policies).into_iter().flat_map(|spec| spec.egress.items()).collect();
    Some(EgressDenial { policies, rules })
}

/// Checks the connections from `client` to the backends of a Service in `namespace`.
pub(super) fn check(
    namespace: &str,
    backends: &[Backend<'_>],
    client: &Source<'_>,
    observed: &Observed,
) -> Finding {
    let mut model = PolicyModel::new(observed);
    let Some(policies) = model.load_namespace(namespace) else {
        return Finding::unreadable("NetworkPolicies");
    };
    for backend in backends {
        model.policies.set_pod(backend.pod);
    }

    let findings: Vec<Finding> = match client {
        Source::Named(name) => match model.load_client(name, namespace) {
            Ok(addresses) => {
                backends.iter().map(|backend| model.check_client(name, &addresses, backend)).collect()
            }
            Err(finding) => return *finding,
        },
        Source::BuiltInProxy => {
            model.load_built_in_proxy();
            backends.iter().map(|backend| model.check_built_in_proxy(backend)).collect()
        }
        Source::Any | Source::Proxy(_) => {
            backends.iter().map(|backend| model.check_unknown_client(&policies, client, backend)).collect()
        }
    };

    // The Service is broken only if no backend can be reached.
    let may_reach_some = findings.iter().any(|finding| finding.severity != Severity::Error);
    match worst(findings) {
        Some(denial) if denial.severity == Severity::Error && may_reach_some => {
            denial.with_severity(Severity::Warning)
        }
        Some(finding) => finding,
        None => Finding::ok("there is no pod to check"),
    }
}

/// Whether the `ports` of a rule include the backend's port. An empty list stands for all ports.
pub(super) fn covers_port(entries: &[NetworkPolicyPort], backend: &Backend<'_>) -> bool {
    entries.is_empty() || entries.iter().any(|entry| entry_covers_port(entry, backend))
}

/// Points a finding to the first of the policies, which are named as `NAMESPACE/NAME`.
pub(super) fn about_policy(finding: Finding, policies: &[Arc<str>]) -> Finding {
    match policies.first().and_then(|policy| policy.split_once('/')) {
        Some((namespace, name)) => finding.about(Link::new(NETWORK_POLICY, namespace, name)),
        None => finding,
    }
}

/// Returns a stand-in for a namespace that cannot be read, with the one label that every namespace has.
pub(crate) fn namespace_from_name(name: &str) -> Namespace {
    let labels = Labels::from([(NAME_LABEL.to_owned(), name.to_owned())]);
    let metadata = ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..ObjectMeta::default() };
    Namespace { metadata, ..Namespace::default() }
}

/// The part of the cluster that decides on one client's connections.
struct PolicyModel<'a> {
    policies: Policies,
    observed: &'a Observed,
    /// Whether the labels of all loaded namespaces could be read.
    knows_labels: bool,
}

impl<'a> PolicyModel<'a> {
    fn new(observed: &'a Observed) -> Self {
        Self { policies: Policies::default(), observed, knows_labels: true }
    }

    /// Loads a namespace's labels and policies. Returns the policies, or `None` if they cannot be read.
    fn load_namespace(&mut self, name: &str) -> Option<Vec<&'a NetworkPolicy>> {
        if let Some(namespace) = self.observed.get::<Namespace>("", name).found() {
            self.policies.set_namespace(namespace);
        } else {
            self.policies.set_namespace(&namespace_from_name(name));
            self.knows_labels = false;
        }

        let policies = self.observed.list::<NetworkPolicy>(name)?;
        for policy in &policies {
            self.policies.set_policy(policy);
        }
        Some(policies)
    }

    /// Loads the things by which a rule can select the proxy: the labels of its namespace, and the nodes' addresses.
    fn load_built_in_proxy(&mut self) {
        self.load_namespace("kube-system");
        for node in self.observed.list::<Node>("").unwrap_or_default() {
            self.policies.set_node(node);
        }
    }

    /// Loads a client that the user has named. Returns its addresses, or why they are unknown.
    fn load_client(&mut self, client: &str, default_namespace: &str) -> Result<Vec<IpAddr>, Box<Finding>> {
        if let Ok(address) = client.parse() {
            return Ok(vec![address]);
        }

        let (namespace, name) = client.split_once('/').unwrap_or((default_namespace, client));
        let pod = match self.observed.get::<Pod>(namespace, name) {
            Lookup::Found(pod) => pod,
            Lookup::Missing => {
                return Err(Finding::warning(format!("client pod {namespace}/{name} does not exist")).into());
            }
            Lookup::Unknown => return Err(Finding::unreadable("the client pod").into()),
        };

        self.policies.set_pod(pod);
        match self.load_namespace(namespace) {
            Some(_) => Ok(pod.ips()),
            None => Err(Finding::unreadable("the client's NetworkPolicies").into()),
        }
    }

    fn check_built_in_proxy(&self, backend: &Backend<'_>) -> Finding {
        let denial = backend.pod.ips().into_iter().find_map(|ip| {
            ingress_proxy_denial(&self.policies, SocketAddr::new(ip, backend.port), backend.parsed_protocol())
        });
        let Some(denial) = denial else {
            return Finding::ok(format!(
                "NetworkPolicies allow the ingress proxy to reach port {}",
                backend.port
            ));
        };

        let text = format!(
            "NetworkPolicy {} does not admit the ingress proxy to {}: it lacks {} in spec.ingress",
            denial.policy,
            backend.describe(),
            denial.rule_to_add
        );
        let finding = Finding::error(text).remedy("Add that rule, which admits only the proxy.");
        about_policy(finding, &[denial.policy])
    }

    fn check_client(&self, client: &str, addresses: &[IpAddr], backend: &Backend<'_>) -> Finding {
        let Some(flow) = flow_in_common_family(addresses, backend) else {
            return Finding::warning(format!("client {client} has no address in the pods' IP family"));
        };

        let verdict = self.policies.decide(&flow);
        let (direction, policies) = match (&verdict.egress, &verdict.ingress) {
            (PolicyDecision::Denied { policies }, _) => ("egress", policies),
            (_, PolicyDecision::Denied { policies }) => ("ingress", policies),
            _ => {
                return Finding::ok(format!("NetworkPolicies allow {client} to reach port {}", backend.port));
            }
        };

        let text = format!(
            "no {direction} rule of NetworkPolicy {} allows {client} to reach {}",
            policies.join(", "),
            backend.describe()
        );
        let finding = if self.knows_labels {
            Finding::error(text)
        } else {
            Finding::warning(format!("{text}, unless by namespace labels, which cannot be read"))
        };
        let remedy = "Add a rule for this client and the pod's port, not the Service's.";
        about_policy(finding.remedy(remedy), policies)
    }

    /// Checks whether the policies admit all clients, only some, or none.
    fn check_unknown_client(
        &self,
        all_policies: &[&NetworkPolicy],
        client: &Source<'_>,
        backend: &Backend<'_>,
    ) -> Finding {
        let Some(policies) = self.restricting_policies(backend) else {
            return Finding::ok("no NetworkPolicy restricts ingress to this port");
        };

        if let Source::Proxy(addresses) = client
            && let [address] = addresses[..]
            && backend.pod.status().host_ip.as_deref() == Some(address)
        {
            return Finding::ok(
                "the ingress controller is on the pods' own node, which NetworkPolicies exempt",
            );
        }

        let admits_some = specs_of(all_policies, &policies)
            .into_iter()
            .flat_map(|spec| spec.ingress.items())
            .any(|rule| covers_port(rule.ports.items(), backend));

        let names = policies.join(", ");
        let finding = if admits_some {
            Finding::info(format!("NetworkPolicy {names} allows only some clients"))
        } else {
            Finding::error(format!("NetworkPolicy {names} allows no client to reach {}", backend.describe()))
                .remedy("Add an ingress rule for the pod's port, not the Service's.")
        };
        about_policy(finding, &policies)
    }

    /// Returns the policies that deny an arbitrary client, or `None` if the backend's port is open to all.
    fn restricting_policies(&self, backend: &Backend<'_>) -> Option<Vec<Arc<str>>> {
        // The unspecified address belongs to no pod or node, so no selector matches it.
        let to = *backend.pod.ips().first()?;
        let from =
            if to.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };

        match self.policies.decide(&backend.flow(from, to)).ingress {
            PolicyDecision::Denied { policies } => Some(policies),
            _ => None,
        }
    }
}

/// Returns a connection to the first address of the backend in whose IP family the client has one too.
fn flow_in_common_family(client_addresses: &[IpAddr], backend: &Backend<'_>) -> Option<Flow> {
    for to in backend.pod.ips() {
        if let Some(from) = client_addresses.iter().find(|from| from.is_ipv4() == to.is_ipv4()) {
            return Some(backend.flow(*from, to));
        }
    }
    None
}

/// Returns the specs of the policies of one namespace that are among `names`, each of which is `NAMESPACE/NAME`.
fn specs_of<'a>(policies: &[&'a NetworkPolicy], names: &[Arc<str>]) -> Vec<&'a NetworkPolicySpec> {
    policies
        .iter()
        .copied()
        .filter(|policy| names.iter().any(|name| name.split('/').nth(1) == Some(policy.name())))
        .filter_map(|policy| policy.spec.as_ref())
        .collect()
}

fn entry_covers_port(entry: &NetworkPolicyPort, backend: &Backend<'_>) -> bool {
    if ports::protocol(entry.protocol.as_deref()) != backend.protocol {
        return false;
    }

    let number = i32::from(backend.port);
    match &entry.port {
        None => true,
        Some(IntOrString::Int(first)) => (*first..=entry.end_port.unwrap_or(*first)).contains(&number),
        Some(name) => ports::declared(backend.pod)
            .any(|declared| ports::refers_to(name, declared) && declared.container_port == number),
    }
}
