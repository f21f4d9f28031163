//! Evaluates the ingress rules of NetworkPolicies for the pods of a Service.
//!
//! The proxy does not watch pods, so of their labels it knows only the Service's selector. A policy isolates them unless those labels
//! rule it out, and admits a client only if those labels prove that it selects them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::core::{Selector, SelectorExt};

pub(super) type Labels = BTreeMap<String, String>;

/// One port of the pods of a Service.
#[derive(Debug)]
pub(super) struct Pods<'a> {
    pub(super) namespace: &'a str,
    pub(super) labels: &'a Labels,
    pub(super) port: Option<i32>,
    pub(super) port_name: Option<&'a str>,
}

/// A client of another namespace, as policies see it.
#[derive(Debug)]
pub(super) struct Client<'a> {
    pub(super) namespace: &'a str,
    pub(super) namespace_labels: Labels,
    /// `None` stands for every pod of the namespace.
    pub(super) labels: Option<Labels>,
    pub(super) addresses: &'a [IpAddr],
}

/// Whether the policies of the pods' namespace let the client connect.
pub(super) fn admits(policies: &[Arc<NetworkPolicy>], pods: &Pods<'_>, client: &Client<'_>) -> bool {
    let specs = policies.iter().filter_map(|policy| policy.spec.as_ref()).filter(|spec| covers_ingress(spec));
    let mut isolating = specs.filter(|spec| may_select(spec.pod_selector.as_ref(), pods.labels)).peekable();
    let allows = |spec: &NetworkPolicySpec| {
        surely_selects(spec.pod_selector.as_ref(), pods.labels)
            && spec.ingress.iter().flatten().any(|rule| rule_allows(rule, pods, client))
    };
    isolating.peek().is_none() || isolating.any(allows)
}

fn covers_ingress(spec: &NetworkPolicySpec) -> bool {
    let types = spec.policy_types.as_deref().unwrap_or_default();
    types.is_empty() || types.iter().any(|one| one == "Ingress")
}

fn rule_allows(rule: &NetworkPolicyIngressRule, pods: &Pods<'_>, client: &Client<'_>) -> bool {
    let (ports, peers) =
        (rule.ports.as_deref().unwrap_or_default(), rule.from.as_deref().unwrap_or_default());
    (ports.is_empty() || ports.iter().any(|port| port_matches(port, pods)))
        && (peers.is_empty() || peers.iter().any(|peer| peer_matches(peer, pods, client)))
}

fn port_matches(wanted: &NetworkPolicyPort, pods: &Pods<'_>) -> bool {
    let is_port = match &wanted.port {
        None => true,
        Some(IntOrString::String(name)) => pods.port_name == Some(name),
        Some(IntOrString::Int(first)) => {
            pods.port.is_some_and(|port| (*first..=wanted.end_port.unwrap_or(*first)).contains(&port))
        }
    };
    is_port && wanted.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
}

fn peer_matches(peer: &NetworkPolicyPeer, pods: &Pods<'_>, client: &Client<'_>) -> bool {
    if let Some(block) = &peer.ip_block {
        return client.addresses.iter().any(|ip| block_contains(block, ip));
    }
    let is_namespace = match &peer.namespace_selector {
        Some(selector) => matches(selector.clone(), &client.namespace_labels),
        None => client.namespace == pods.namespace,
    };
    let is_pod = |selector: &LabelSelector| match &client.labels {
        Some(labels) => matches(selector.clone(), labels),
        None => surely_selects(Some(selector), &Labels::new()),
    };
    is_namespace && peer.pod_selector.as_ref().is_none_or(is_pod)
}

fn block_contains(block: &IPBlock, ip: &IpAddr) -> bool {
    let contains = |cidr: &String| cidr.parse::<IpNet>().is_ok_and(|range| range.contains(ip));
    contains(&block.cidr) && !block.except.iter().flatten().any(contains)
}

fn matches(selector: LabelSelector, labels: &Labels) -> bool {
    Selector::try_from(selector).is_ok_and(|selector| selector.matches(labels))
}

fn may_select(selector: Option<&LabelSelector>, known: &Labels) -> bool {
    selector.is_none_or(|selector| matches(restricted_to(selector, known), known))
}

fn surely_selects(selector: Option<&LabelSelector>, known: &Labels) -> bool {
    selector.is_none_or(|selector| {
        restricted_to(selector, known) == *selector && matches(selector.clone(), known)
    })
}

/// The selector without its requirements on other keys.
fn restricted_to(selector: &LabelSelector, known: &Labels) -> LabelSelector {
    let mut selector = selector.clone();
    selector.match_labels.iter_mut().for_each(|labels| labels.retain(|key, _| known.contains_key(key)));
    selector.match_expressions.iter_mut().for_each(|all| all.retain(|one| known.contains_key(&one.key)));
    selector
}
