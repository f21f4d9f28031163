//! Checks whether one pod can reach another, and which NetworkPolicy decides.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ObjectMeta;
use kube::{Client, ResourceExt};
use kube_netproxy::Protocol;
use kube_netproxy::policy::{Flow, Policies, PolicyDecision};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{ConsoleError, Result, invalid};
use crate::target::ResourceRef;

/// The label that the API server gives every namespace.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// A connection to check. `from` and `to` are each `NAMESPACE/POD`, a pod in the default namespace, or an IP
/// address.
#[derive(Deserialize)]
pub(super) struct ConnectivityQuery {
    from: String,
    to: String,
    port: u16,
    protocol: String,
}

/// Returns the verdict for each side, and notes on what the user may not read that could change it.
pub(super) async fn decide(client: &Client, query: ConnectivityQuery) -> Result<Value> {
    let protocol =
        Protocol::parse(Some(&query.protocol)).ok_or_else(|| invalid("the protocol is TCP, UDP or SCTP"))?;
    let from = query.from.trim();
    let to = query.to.trim();
    let mut loader = PolicyLoader::new(client, [from, to]);
    let from = loader.load_endpoint(from).await?;
    let to = loader.load_endpoint(to).await?;
    let mut pairs = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
    let pair = pairs.find(|(from, to)| from.is_ipv4() == to.is_ipv4());
    let (from, to) = pair.ok_or_else(|| invalid("the two have no IP family in common"))?;
    let verdict = loader.policies.decide(&Flow::new(from, to, protocol, query.port));
    let sides = [
        describe_decision("egress", verdict.sender.as_deref(), from, &verdict.egress),
        describe_decision("ingress", verdict.receiver.as_deref(), to, &verdict.ingress),
    ];
    Ok(json!({"allowed": verdict.is_allowed(), "sides": sides, "notes": loader.notes()}))
}

/// Loads the pods, namespaces and NetworkPolicies of a connection, as far as the user may read them.
struct PolicyLoader<'a> {
    client: &'a Client,
    /// The namespaces in which an IP address is looked up if the user may not list all pods.
    namespaces: BTreeSet<&'a str>,
    policies: Policies,
    uses_namespace_labels: bool,
    unreadable_namespaces: BTreeSet<String>,
    unidentified: BTreeSet<IpAddr>,
}

impl<'a> PolicyLoader<'a> {
    fn new(client: &'a Client, endpoints: [&'a str; 2]) -> Self {
        let policies = Policies::default();
        Self {
            client,
            namespaces: endpoints.map(|endpoint| split_pod_name(client, endpoint).0).into(),
            policies,
            uses_namespace_labels: false,
            unreadable_namespaces: BTreeSet::new(),
            unidentified: BTreeSet::new(),
        }
    }

    /// Returns the endpoint's IP addresses.
    async fn load_endpoint(&mut self, endpoint: &str) -> Result<Vec<IpAddr>> {
        let (pod, addresses) = match endpoint.parse() {
            Ok(address) => (self.find_pod(address).await?, vec![address]),
            Err(_) => get_pod(self.client, endpoint).await.map(|(pod, addresses)| (Some(pod), addresses))?,
        };
        if let Some(pod) = pod {
            let namespace = pod.namespace().unwrap_or_default();
            self.policies.set_pod(&pod);
            self.load_labels(&namespace).await?;
            self.load_policies(&namespace).await?;
        }
        Ok(addresses)
    }

    async fn find_pod(&mut self, address: IpAddr) -> Result<Option<Pod>> {
        if let Some(found) = unless_forbidden(pod_with_address(self.client, "", address).await)? {
            return Ok(found);
        }
        for namespace in &self.namespaces {
            let found = unless_forbidden(pod_with_address(self.client, namespace, address).await)?;
            if let Some(pod) = found.flatten() {
                return Ok(Some(pod));
            }
        }
        self.unidentified.insert(address);
        Ok(None)
    }

    async fn load_labels(&mut self, name: &str) -> Result<()> {
        let stored = ResourceRef::of::<Namespace>().named("", name).get(self.client).await;
        let namespace = unless_forbidden(stored)?.unwrap_or_else(|| {
            self.unreadable_namespaces.insert(name.to_owned());
            let labels = Some([(NAME_LABEL.to_owned(), name.to_owned())].into());
            let metadata = ObjectMeta { name: Some(name.to_owned()), labels, ..ObjectMeta::default() };
            Namespace { metadata, ..Namespace::default() }
        });
        self.policies.set_namespace(&namespace);
        Ok(())
    }

    async fn load_policies(&mut self, namespace: &str) -> Result<()> {
        let client = self.client;
        let all = ResourceRef::of::<NetworkPolicy>().named(namespace, "");
        let listed = all.each(client, |policy| {
            self.uses_namespace_labels |= uses_namespace_labels(&policy);
            self.policies.set_policy(&policy);
        });
        unless_forbidden(listed.await)?.ok_or_else(|| unreadable("NetworkPolicies", namespace))
    }

    fn notes(&self) -> Vec<String> {
        let addresses = self.unidentified.iter().map(|address| {
            format!("{address} is taken to be no pod, but you may not list the pods of all namespaces.")
        });
        let namespaces =
            self.unreadable_namespaces.iter().filter(|_| self.uses_namespace_labels).map(|name| {
                format!("A policy selects namespaces by label, and you may not read the labels of {name}.")
            });
        addresses.chain(namespaces).collect()
    }
}

fn split_pod_name<'a>(client: &'a Client, endpoint: &'a str) -> (&'a str, &'a str) {
    endpoint.split_once('/').unwrap_or((client.default_namespace(), endpoint))
}

async fn get_pod(client: &Client, endpoint: &str) -> Result<(Pod, Vec<IpAddr>)> {
    let (namespace, name) = split_pod_name(client, endpoint);
    let stored = ResourceRef::of::<Pod>().named(namespace, name).get(client).await;
    let pod: Pod = unless_forbidden(stored)?.ok_or_else(|| unreadable("pods", namespace))?;
    let ips = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    match Vec::from_iter(ips.filter_map(|it| it.ip.parse().ok())) {
        none if none.is_empty() => Err(invalid(format!("pod {namespace}/{name} has no IP address yet"))),
        addresses => Ok((pod, addresses)),
    }
}

async fn pod_with_address(client: &Client, namespace: &str, address: IpAddr) -> Result<Option<Pod>> {
    let fields =
        format!("status.podIP={address},spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed");
    let pods = ResourceRef { fields, ..ResourceRef::of::<Pod>().named(namespace, "") };
    let mut found = None;
    pods.each(client, |pod| found = Some(pod)).await?;
    Ok(found)
}

/// Whether a policy selects namespaces by another label than their name.
fn uses_namespace_labels(policy: &NetworkPolicy) -> bool {
    let Some(spec) = &policy.spec else { return false };
    let sources = spec.ingress.iter().flatten().flat_map(|rule| rule.from.iter().flatten());
    let destinations = spec.egress.iter().flatten().flat_map(|rule| rule.to.iter().flatten());
    sources.chain(destinations).filter_map(|peer| peer.namespace_selector.as_ref()).any(|selector| {
        selector.match_labels.iter().flatten().any(|(key, _)| key != NAME_LABEL)
            || selector.match_expressions.iter().flatten().any(|requirement| requirement.key != NAME_LABEL)
    })
}

fn unless_forbidden<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(ConsoleError::Rejected { code: 403, .. }) => Ok(None),
        other => other.map(Some),
    }
}

fn unreadable(what: &str, namespace: &str) -> ConsoleError {
    let message =
        format!("the answer depends on {what} in the namespace {namespace}, which you may not read");
    ConsoleError::Rejected { code: 403, message }
}

fn describe_decision(
    direction: &str,
    pod: Option<&str>,
    address: IpAddr,
    decision: &PolicyDecision,
) -> Value {
    let (text, policies) = match decision {
        PolicyDecision::Allowed { policy, rule } => {
            (format!("is allowed by spec.{direction}[{rule}] of"), vec![&**policy])
        }
        PolicyDecision::Denied { policies } => {
            ("is denied: it matches no rule of".into(), policies.iter().map(|it| &**it).collect())
        }
        PolicyDecision::Open => ("is allowed: no NetworkPolicy selects the pod for it".into(), Vec::new()),
        PolicyDecision::Near => {
            ("is allowed: a pod's own traffic and its node's are exempt".into(), Vec::new())
        }
        _ => ("is not subject to NetworkPolicies".into(), Vec::new()),
    };
    let subject = pod.map_or_else(|| address.to_string(), Into::into);
    let denied = matches!(decision, PolicyDecision::Denied { .. });
    json!({"text": format!("The {direction} of {subject} {text}"), "policies": policies, "denied": denied})
}
