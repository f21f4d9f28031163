//! Checks whether one pod can reach another, and which NetworkPolicy decides.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::Client;
use kube_ctrl_informer::Field;
use kube_netproxy::Protocol;
use kube_netproxy::policy::{Flow, Policies, PolicyDecision};
use serde::{Deserialize, Serialize};

use crate::diagnosis::object::{Metadata, PodExt};
use crate::diagnosis::policy::{NAME_LABEL, namespace_from_name};
use crate::error::{ConsoleError, Result, invalid};
use crate::target::ResourceRef;

/// A connection to check. `from` and `to` are each `NAMESPACE/POD`, a pod in the default namespace, or an IP
/// address.
#[derive(Deserialize)]
pub(super) struct ConnectivityQuery {
    from: String,
    to: String,
    port: u16,
    protocol: String,
}

#[derive(Serialize)]
pub(super) struct Connectivity {
    allowed: bool,
    /// The sender's egress, then the receiver's ingress.
    sides: [SideDecision; 2],
    /// Sentences on objects that the user may not read, and that could change the verdict.
    notes: Vec<String>,
}

#[derive(Serialize)]
struct SideDecision {
    text: String,
    policies: Vec<String>,
    denied: bool,
}

pub(super) async fn decide(client: &Client, query: ConnectivityQuery) -> Result<Connectivity> {
    let Some(protocol) = Protocol::parse(Some(&query.protocol)) else {
        return Err(invalid("the protocol is TCP, UDP or SCTP"));
    };

    let sender = query.from.trim();
    let receiver = query.to.trim();
    let mut loader = PolicyLoader::new(client, sender, receiver);
    let sender_addresses = loader.load_endpoint(sender).await?;
    let receiver_addresses = loader.load_endpoint(receiver).await?;
    let Some((from, to)) = pair_in_one_family(&sender_addresses, &receiver_addresses) else {
        return Err(invalid("the two have no IP family in common"));
    };

    let verdict = loader.policies.decide(&Flow::new(from, to, protocol, query.port));
    let sides = [
        describe_decision("egress", verdict.sender.as_deref(), from, &verdict.egress),
        describe_decision("ingress", verdict.receiver.as_deref(), to, &verdict.ingress),
    ];
    Ok(Connectivity { allowed: verdict.is_allowed(), sides, notes: loader.notes() })
}

/// Loads the pods, namespaces and NetworkPolicies of a connection, as far as the user may read them.
struct PolicyLoader<'a> {
    client: &'a Client,
    /// The namespaces in which an IP address is looked up if the user may not list all pods.
    fallback_namespaces: BTreeSet<&'a str>,
    policies: Policies,
    /// Whether a loaded policy selects namespaces by a label other than their name.
    uses_namespace_labels: bool,
    unreadable_namespaces: BTreeSet<String>,
    /// The addresses that may belong to a pod which the user may not list.
    unidentified: BTreeSet<IpAddr>,
}

impl<'a> PolicyLoader<'a> {
    fn new(client: &'a Client, sender: &'a str, receiver: &'a str) -> Self {
        let (sender_namespace, _) = split_pod_name(client, sender);
        let (receiver_namespace, _) = split_pod_name(client, receiver);

        Self {
            client,
            fallback_namespaces: BTreeSet::from([sender_namespace, receiver_namespace]),
            policies: Policies::default(),
            uses_namespace_labels: false,
            unreadable_namespaces: BTreeSet::new(),
            unidentified: BTreeSet::new(),
        }
    }

    /// Loads one side of the connection, and returns its IP addresses.
    async fn load_endpoint(&mut self, endpoint: &str) -> Result<Vec<IpAddr>> {
        if let Ok(address) = endpoint.parse::<IpAddr>() {
            if let Some(pod) = self.find_pod(address).await? {
                self.load_pod(&pod).await?;
            }
            return Ok(vec![address]);
        }

        let (namespace, name) = split_pod_name(self.client, endpoint);
        let stored = ResourceRef::of::<Pod>().named(namespace, name).get::<Pod>(self.client).await;
        let pod = unless_forbidden(stored)?.ok_or_else(|| unreadable("pods", namespace))?;
        let addresses = pod.ips();
        if addresses.is_empty() {
            return Err(invalid(format!("pod {namespace}/{name} has no IP address yet")));
        }

        self.load_pod(&pod).await?;
        Ok(addresses)
    }

    async fn find_pod(&mut self, address: IpAddr) -> Result<Option<Pod>> {
        if let Some(found) = unless_forbidden(pod_with_address(self.client, "", address).await)? {
            return Ok(found);
        }

        for namespace in &self.fallback_namespaces {
            let found = unless_forbidden(pod_with_address(self.client, namespace, address).await)?;
            if let Some(pod) = found.flatten() {
                return Ok(Some(pod));
            }
        }
        self.unidentified.insert(address);
        Ok(None)
    }

    /// Loads a pod, with the labels and policies of its namespace.
    async fn load_pod(&mut self, pod: &Pod) -> Result<()> {
        self.policies.set_pod(pod);
        self.load_labels(pod.namespace()).await?;
        self.load_policies(pod.namespace()).await
    }

    async fn load_labels(&mut self, name: &str) -> Result<()> {
        let stored = ResourceRef::of::<Namespace>().named("", name).get::<Namespace>(self.client).await;

        if let Some(namespace) = unless_forbidden(stored)? {
            self.policies.set_namespace(&namespace);
        } else {
            self.policies.set_namespace(&namespace_from_name(name));
            self.unreadable_namespaces.insert(name.to_owned());
        }
        Ok(())
    }

    async fn load_policies(&mut self, namespace: &str) -> Result<()> {
        let client = self.client;
        let target = ResourceRef::of::<NetworkPolicy>().named(namespace, "");
        let listed = target
            .each(client, |policy: NetworkPolicy| {
                self.uses_namespace_labels |= uses_namespace_labels(&policy);
                self.policies.set_policy(&policy);
            })
            .await;
        unless_forbidden(listed)?.ok_or_else(|| unreadable("NetworkPolicies", namespace))
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for address in &self.unidentified {
            notes.push(format!(
                "{address} is taken to be no pod, but you may not list the pods of all namespaces."
            ));
        }

        if self.uses_namespace_labels {
            for name in &self.unreadable_namespaces {
                notes.push(format!(
                    "A policy selects namespaces by label, and you may not read the labels of {name}."
                ));
            }
        }
        notes
    }
}

/// Splits `NAMESPACE/POD`, in which the namespace is optional.
fn split_pod_name<'a>(client: &'a Client, endpoint: &'a str) -> (&'a str, &'a str) {
    endpoint.split_once('/').unwrap_or((client.default_namespace(), endpoint))
}

/// Returns the first address of the sender in whose IP family the receiver has one too, and that one.
fn pair_in_one_family(senders: &[IpAddr], receivers: &[IpAddr]) -> Option<(IpAddr, IpAddr)> {
    for from in senders {
        if let Some(to) = receivers.iter().find(|to| to.is_ipv4() == from.is_ipv4()) {
            return Some((*from, *to));
        }
    }
    None
}

async fn pod_with_address(client: &Client, namespace: &str, address: IpAddr) -> Result<Option<Pod>> {
    // A pod on the host's network shares its address, and that of a finished pod may have been reused.
    let fields =
        format!("status.podIP={address},spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed");
    let pods = ResourceRef { fields, ..ResourceRef::of::<Pod>().named(namespace, "") };

    let mut found = None;
    pods.each(client, |pod| found = Some(pod)).await?;
    Ok(found)
}

/// Whether a policy selects namespaces by a label other than their name.
fn uses_namespace_labels(policy: &NetworkPolicy) -> bool {
    let Some(spec) = &policy.spec else { return false };
    let sources = spec.ingress.items().iter().flat_map(|rule| rule.from.items());
    let destinations = spec.egress.items().iter().flat_map(|rule| rule.to.items());

    sources.chain(destinations).filter_map(|peer| peer.namespace_selector.as_ref()).any(uses_other_label)
}

fn uses_other_label(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_some_and(|labels| labels.keys().any(|key| key != NAME_LABEL))
        || selector.match_expressions.items().iter().any(|requirement| requirement.key != NAME_LABEL)
}

/// Turns a 403 into `None`.
fn unless_forbidden<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(ConsoleError::Rejected { code: StatusCode::FORBIDDEN, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn unreadable(objects: &str, namespace: &str) -> ConsoleError {
    let message =
        format!("the answer depends on {objects} in the namespace {namespace}, which you may not read");
    ConsoleError::Rejected { code: StatusCode::FORBIDDEN, message }
}

/// Describes the decision for one side. The page appends the policies to the text, as links.
fn describe_decision(
    direction: &str,
    pod: Option<&str>,
    address: IpAddr,
    decision: &PolicyDecision,
) -> SideDecision {
    let (outcome, policies): (String, Vec<&str>) = match decision {
        PolicyDecision::Allowed { policy, rule } => {
            (format!("is allowed by spec.{direction}[{rule}] of"), vec![&**policy])
        }
        PolicyDecision::Denied { policies } => {
            ("is denied: it matches no rule of".into(), policies.iter().map(Arc::as_ref).collect())
        }
        PolicyDecision::Open => ("is allowed: no NetworkPolicy selects the pod for it".into(), Vec::new()),
        PolicyDecision::Near => {
            ("is allowed: a pod's own traffic and its node's are exempt".into(), Vec::new())
        }
        _ => ("is not subject to NetworkPolicies".into(), Vec::new()),
    };

    let subject = match pod {
        Some(pod) => pod.to_owned(),
        None => address.to_string(),
    };
    SideDecision {
        text: format!("The {direction} of {subject} {outcome}"),
        policies: policies.into_iter().map(str::to_owned).collect(),
        denied: matches!(decision, PolicyDecision::Denied { .. }),
    }
}
