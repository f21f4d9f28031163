//! Evaluates the ingress rules of NetworkPolicies for the pods of a Service.
//!
//! The proxy usually knows only the labels in the Service's selector. A policy counts as
//! isolating the pods unless those labels rule that out, and admits a client only if those labels prove that
//! the policy selects the pods.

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

/// The pods behind a Service, and the target port on them.
#[derive(Debug)]
pub(super) struct NetworkPolicyTargetPods<'a> {
    pub(super) namespace: &'a str,
    /// The name of the Service, if it exposes the port.
    pub(super) service: Option<&'a str>,
    pub(super) labels: &'a Labels,
    pub(super) protocol: &'a str,
    pub(super) port: Option<i32>,
    pub(super) port_name: Option<&'a str>,
}

/// A client in another namespace, as NetworkPolicies see it.
#[derive(Debug)]
pub(super) struct NetworkPolicySource<'a> {
    pub(super) namespace: &'a str,
    pub(super) namespace_labels: Labels,
    /// The client pod's labels. `None` stands for every pod of the namespace.
    pub(super) labels: Option<Labels>,
    pub(super) addresses: &'a [IpAddr],
}

/// Whether the NetworkPolicies of the pods' namespace allow the client to connect.
pub(super) fn policies_admit(
    policies: &[Arc<NetworkPolicy>],
    pods: &NetworkPolicyTargetPods<'_>,
    client: &NetworkPolicySource<'_>,
) -> bool {
    let mut is_isolated = false;
    for spec in policies.iter().filter_map(|policy| policy.spec.as_ref()) {
        let selector = spec.pod_selector.as_ref();
        if !covers_ingress(spec) || !may_select(selector, pods.labels) {
            continue;
        }
        is_isolated = true;

        if definitely_selects(selector, pods.labels)
            && spec.ingress.iter().flatten().any(|rule| rule_allows(rule, pods, client))
        {
            return true;
        }
    }
    !is_isolated
}

fn covers_ingress(spec: &NetworkPolicySpec) -> bool {
    let types = spec.policy_types.as_deref().unwrap_or_default();
    types.is_empty() || types.iter().any(|policy_type| policy_type == "Ingress")
}

fn rule_allows(
    rule: &NetworkPolicyIngressRule,
    pods: &NetworkPolicyTargetPods<'_>,
    client: &NetworkPolicySource<'_>,
) -> bool {
    let ports = rule.ports.as_deref().unwrap_or_default();
    let peers = rule.from.as_deref().unwrap_or_default();
    (ports.is_empty() || ports.iter().any(|port| port_matches(port, pods)))
        && (peers.is_empty() || peers.iter().any(|peer| peer_matches(peer, pods, client)))
}

fn port_matches(rule_port: &NetworkPolicyPort, pods: &NetworkPolicyTargetPods<'_>) -> bool {
    let is_port = match &rule_port.port {
        None => true,
        Some(IntOrString::String(name)) => pods.port_name == Some(name),
        Some(IntOrString::Int(first)) => {
            pods.port.is_some_and(|port| (*first..=rule_port.end_port.unwrap_or(*first)).contains(&port))
        }
    };
    is_port && rule_port.protocol.as_deref().unwrap_or("TCP") == pods.protocol
}

fn peer_matches(
    peer: &NetworkPolicyPeer,
    pods: &NetworkPolicyTargetPods<'_>,
    client: &NetworkPolicySource<'_>,
) -> bool {
    if let Some(block) = &peer.ip_block {
        return client.addresses.iter().any(|ip| block_contains(block, ip));
    }
    let is_namespace = match &peer.namespace_selector {
        Some(selector) => matches(selector.clone(), &client.namespace_labels),
        None => client.namespace == pods.namespace,
    };
    if !is_namespace {
        return false;
    }

    let Some(selector) = &peer.pod_selector else { return true };
    match &client.labels {
        Some(labels) => matches(selector.clone(), labels),
        None => definitely_selects(Some(selector), &Labels::new()),
    }
}

fn block_contains(block: &IPBlock, ip: &IpAddr) -> bool {
    cidr_contains(&block.cidr, ip) && !block.except.iter().flatten().any(|cidr| cidr_contains(cidr, ip))
}

fn cidr_contains(cidr: &str, ip: &IpAddr) -> bool {
    cidr.parse::<IpNet>().is_ok_and(|range| range.contains(ip))
}

fn matches(selector: LabelSelector, labels: &Labels) -> bool {
    Selector::try_from(selector).is_ok_and(|selector| selector.matches(labels))
}

fn may_select(selector: Option<&LabelSelector>, known_labels: &Labels) -> bool {
    selector.is_none_or(|selector| matches(restricted_to(selector, known_labels), known_labels))
}

fn definitely_selects(selector: Option<&LabelSelector>, known_labels: &Labels) -> bool {
    selector.is_none_or(|selector| {
        restricted_to(selector, known_labels) == *selector && matches(selector.clone(), known_labels)
    })
}

/// Returns the selector with only the requirements on keys in `known_labels`.
fn restricted_to(selector: &LabelSelector, known_labels: &Labels) -> LabelSelector {
    let mut selector = selector.clone();
    if let Some(labels) = &mut selector.match_labels {
        labels.retain(|key, _| known_labels.contains_key(key));
    }
    if let Some(requirements) = &mut selector.match_expressions {
        requirements.retain(|requirement| known_labels.contains_key(&requirement.key));
    }
    selector
}
