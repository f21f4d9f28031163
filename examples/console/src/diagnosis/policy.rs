//! Checks whether NetworkPolicies let a client reach a Service's pods.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use kube_netproxy::Protocol;
use kube_netproxy::policy::{Flow, Policies, PolicyDecision};
use serde_json::{Value, json};

use super::kind::{NAMESPACE, NETWORK_POLICY, NODE, POD};
use super::object::{decode, name, namespace};
use super::service::declared_ports;
use super::trace::unreadable;
use super::{Finding, Link, Lookup, Observed, Severity};
use crate::target::{items, text};

/// The reason of the built-in ingress controller's Event for a backend whose NetworkPolicies reject it.
pub(super) const PROXY_DENIED: &str = "DeniedByNetworkPolicy";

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

impl<'a> Source<'a> {
    pub(super) fn named(name: &'a str) -> Option<Self> {
        Some(name.trim()).filter(|name| !name.is_empty()).map(Self::Named)
    }

    /// Returns the built-in proxy if it has reported a denial for this Ingress or route. Nothing else in the API shows
    /// that the built-in enforcer runs, and a CNI plugin's does not know the proxy's labels.
    pub(super) fn built_in_proxy(route: &Value, observed: &Observed) -> Option<Self> {
        observed.last_event(route, &[PROXY_DENIED]).map(|_| Self::BuiltInProxy)
    }

    pub(super) fn pod<'o>(&self, namespace: &str, observed: &'o Observed) -> Option<&'o Value> {
        let Self::Named(client) = *self else { return None };
        let (namespace, name) = client.split_once('/').unwrap_or((namespace, client));
        observed.get(POD, namespace, name).found()
    }
}

/// A ready pod, and the port to which the Service forwards.
pub(super) struct Backend<'a> {
    pub(super) pod: &'a Value,
    pub(super) protocol: &'a str,
    pub(super) port: u16,
}

impl Backend<'_> {
    pub(super) fn describe(&self) -> String {
        format!("port {}/{} of pod {:?}", self.port, self.protocol, name(self.pod))
    }
}

/// The policies that deny a connection, and all their rules for its direction.
pub(super) struct Denial<'a> {
    pub(super) policies: Vec<Arc<str>>,
    pub(super) rules: Vec<&'a Value>,
}

pub(super) fn denied_egress<'a>(
    client: &Value,
    backend: &Backend<'_>,
    observed: &'a Observed,
) -> Option<Denial<'a>> {
    let mut model = PolicyModel::new(observed);
    let all = model.load_namespace(namespace(client))?;
    model.load_namespace(namespace(backend.pod));
    model.load_pod(client);
    model.load_pod(backend.pod);

    let flow = flow(*pod_ips(client).first()?, *pod_ips(backend.pod).first()?, backend);
    let PolicyDecision::Denied { policies } = model.policies.decide(&flow).egress else { return None };
    Some(Denial { rules: rules_of(all, &policies, "egress"), policies })
}

pub(super) fn check(
    namespace: &str,
    backends: &[Backend<'_>],
    client: &Source<'_>,
    observed: &Observed,
) -> Finding {
    let mut model = PolicyModel::new(observed);
    let Some(policies) = model.load_namespace(namespace) else { return unreadable("NetworkPolicies") };
    backends.iter().for_each(|backend| model.load_pod(backend.pod));
    let findings: Vec<_> = match client {
        Source::Named(name) => match model.load_client(name, namespace) {
            Ok(from) => backends.iter().map(|backend| model.for_client(name, &from, backend)).collect(),
            Err(finding) => return *finding,
        },
        Source::BuiltInProxy => {
            model.load_built_in_proxy();
            backends.iter().map(|backend| model.for_built_in_proxy(backend)).collect()
        }
        _ => backends.iter().map(|backend| model.for_any_client(policies, backend, client)).collect(),
    };
    let is_partial = findings.iter().any(|it| it.severity != Severity::Error);
    match super::finding::worst(findings) {
        Some(denied) if denied.severity == Severity::Error && is_partial => {
            denied.with_severity(Severity::Warning)
        }
        worst => worst.unwrap_or_else(|| Finding::ok("there is no pod to check")),
    }
}

struct PolicyModel<'a> {
    policies: Policies,
    observed: &'a Observed,
    /// Whether the labels of all loaded namespaces could be read.
    knows_labels: bool,
}

impl<'a> PolicyModel<'a> {
    fn new(observed: &'a Observed) -> Self {
        let policies = Policies::default();
        Self { policies, observed, knows_labels: true }
    }

    /// Loads a namespace's labels and policies, and returns the policies.
    fn load_namespace(&mut self, namespace: &str) -> Option<&'a [Value]> {
        let found = self.observed.get(NAMESPACE, "", namespace).found();
        let by_name =
            json!({"metadata": {"name": namespace, "labels": {"kubernetes.io/metadata.name": namespace}}});
        self.knows_labels &= found.is_some();
        self.policies.set_namespace(&decode(found.unwrap_or(&by_name))?);
        let policies = self.observed.list(NETWORK_POLICY, namespace)?;
        policies.iter().filter_map(decode).for_each(|policy| self.policies.set_policy(&policy));
        Some(policies)
    }

    fn load_pod(&mut self, pod: &Value) {
        if let Some(pod) = decode(pod) {
            self.policies.set_pod(&pod);
        }
    }

    /// Loads what rules can select the proxy by: the labels of its namespace, and the nodes' addresses.
    fn load_built_in_proxy(&mut self) {
        self.load_namespace("kube-system");
        for node in self.observed.list(NODE, "").unwrap_or_default().iter().filter_map(decode) {
            self.policies.set_node(&node);
        }
    }

    fn for_built_in_proxy(&self, backend: &Backend<'_>) -> Finding {
        let protocol = Protocol::parse(Some(backend.protocol)).unwrap_or(Protocol::Tcp);
        let denial_at = |ip| {
            kube_netproxy::internal::ingress_proxy_denial(&self.policies, (ip, backend.port).into(), protocol)
        };
        let Some(denial) = pod_ips(backend.pod).into_iter().find_map(denial_at) else {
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
        about_policy(
            Finding::error(text).remedy("Add that rule, which admits only the proxy."),
            &[denial.policy],
        )
    }

    /// Returns the client's addresses, or why they are unknown.
    fn load_client(&mut self, client: &str, namespace: &str) -> Result<Vec<IpAddr>, Box<Finding>> {
        if let Ok(address) = client.parse() {
            return Ok(vec![address]);
        }
        let (namespace, name) = client.split_once('/').unwrap_or((namespace, client));
        let pod = match self.observed.get(POD, namespace, name) {
            Lookup::Found(pod) => pod,
            Lookup::Missing => {
                return Err(Finding::warning(format!("client pod {namespace}/{name} does not exist")).into());
            }
            Lookup::Unknown => return Err(unreadable("the client pod").into()),
        };
        self.load_pod(pod);
        self.load_namespace(namespace).ok_or_else(|| unreadable("the client's NetworkPolicies"))?;
        Ok(pod_ips(pod))
    }

    fn for_client(&self, client: &str, from: &[IpAddr], backend: &Backend<'_>) -> Finding {
        let pair =
            |to: IpAddr| Some(flow(*from.iter().find(|it| it.is_ipv4() == to.is_ipv4())?, to, backend));
        let Some(flow) = pod_ips(backend.pod).into_iter().find_map(pair) else {
            return Finding::warning(format!("client {client} has no address in the pods' IP family"));
        };
        let verdict = self.policies.decide(&flow);
        let target = backend.describe();
        let (direction, policies) = match (&verdict.egress, &verdict.ingress) {
            (PolicyDecision::Denied { policies }, _) => ("egress", policies),
            (_, PolicyDecision::Denied { policies }) => ("ingress", policies),
            _ => {
                return Finding::ok(format!("NetworkPolicies allow {client} to reach port {}", backend.port));
            }
        };
        let text = format!(
            "no {direction} rule of NetworkPolicy {} allows {client} to reach {target}",
            policies.join(", ")
        );
        let finding = match self.knows_labels {
            true => Finding::error(text),
            false => Finding::warning(format!("{text}, unless by namespace labels, which cannot be read")),
        };
        about_policy(
            finding.remedy("Add a rule for this client and the pod's port, not the Service's."),
            policies,
        )
    }

    fn for_any_client(&self, all: &[Value], backend: &Backend<'_>, client: &Source<'_>) -> Finding {
        let open = Finding::ok("no NetworkPolicy restricts ingress to this port");
        let node = &backend.pod["status"]["hostIP"];
        let Some(&to) = pod_ips(backend.pod).first() else { return open };
        let anywhere: IpAddr =
            if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let PolicyDecision::Denied { policies } = self.policies.decide(&flow(anywhere, to, backend)).ingress
        else {
            return open;
        };
        if matches!(client, Source::Proxy(addresses) if addresses.len() == 1 && *node == addresses[0]) {
            return Finding::ok(
                "the ingress controller is on the pods' own node, which NetworkPolicies exempt",
            );
        }
        let rules = rules_of(all, &policies, "ingress");
        let names = policies.join(", ");
        let target = backend.describe();
        let finding = match rules.iter().any(|rule| covers_port(rule, backend)) {
            true => Finding::info(format!("NetworkPolicy {names} allows only some clients")),
            false => Finding::error(format!("NetworkPolicy {names} allows no client to reach {target}"))
                .remedy("Add an ingress rule for the pod's port, not the Service's."),
        };
        about_policy(finding, &policies)
    }
}

fn rules_of<'a>(all: &'a [Value], names: &[Arc<str>], direction: &str) -> Vec<&'a Value> {
    let is_named = |policy: &&Value| names.iter().any(|it| it.split('/').nth(1) == Some(name(policy)));
    all.iter().filter(is_named).flat_map(|policy| items(&policy["spec"][direction])).collect()
}

pub(super) fn covers_port(rule: &Value, backend: &Backend<'_>) -> bool {
    let number = u64::from(backend.port);
    let covers = |entry: &Value| match &entry["port"] {
        _ if entry["protocol"].as_str().unwrap_or("TCP") != backend.protocol => false,
        Value::Null => true,
        Value::String(name) => {
            declared_ports(backend.pod).any(|it| it["name"] == *name && it["containerPort"] == number)
        }
        first => (first.as_u64()..=entry["endPort"].as_u64().or(first.as_u64())).contains(&Some(number)),
    };
    items(&rule["ports"]).is_empty() || items(&rule["ports"]).iter().any(covers)
}

pub(super) fn about_policy(finding: Finding, policies: &[Arc<str>]) -> Finding {
    match policies.first().and_then(|it| it.split_once('/')) {
        Some((namespace, name)) => finding.about(Link::new(NETWORK_POLICY, namespace, name)),
        None => finding,
    }
}

fn flow(from: IpAddr, to: IpAddr, backend: &Backend<'_>) -> Flow {
    Flow::new(from, to, Protocol::parse(Some(backend.protocol)).unwrap_or(Protocol::Tcp), backend.port)
}

fn pod_ips(pod: &Value) -> Vec<IpAddr> {
    items(&pod["status"]["podIPs"]).iter().filter_map(|it| text(&it["ip"]).parse().ok()).collect()
}
