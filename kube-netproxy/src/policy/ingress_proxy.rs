//! Evaluates and compiles ingress rules for the built-in ingress proxy.
//!
//! The proxies of all nodes count as one pod that has the addresses of all nodes, so that a request gets the same
//! answer wherever it enters the cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::budget::RuleBudget;
use super::builtin::{INGRESS_APP_LABEL, INGRESS_LABELS, NAMESPACE, builtin_pod};
use super::compile::{RulesKey, Selection};
use super::pod_info::PodInfo;
use super::policies::{Policies, PolicyDirection};
use super::rule::{ParsedRule, RulePeer};
use crate::cidrs::pod_cidrs;
use crate::ruleset::{AllowRule, IngressProxyRules, Protocol};

static PROXY_POD: LazyLock<PodInfo> = LazyLock::new(|| builtin_pod(INGRESS_LABELS));

/// The addresses from which a node connects to the pods of other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeAddresses {
    node_ips: Vec<IpAddr>,
    tunnel_ips: Vec<IpAddr>,
}

impl NodeAddresses {
    pub(super) fn from_node(node: &Node) -> Self {
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let internal = addresses.filter(|address| address.type_ == "InternalIP");
        Self {
            node_ips: internal.filter_map(|address| address.address.parse().ok()).collect(),
            tunnel_ips: pod_cidrs(node).map(|cidr| cidr.network()).collect(),
        }
    }
}

/// The reason why the built-in ingress proxy may not connect to a pod, and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IngressProxyDenial {
    /// The first policy that selects the pod, as `namespace/name`.
    pub policy: Arc<str>,
    /// An entry for that policy's `spec.ingress` that admits the proxy and nothing else, as JSON.
    pub rule_to_add: String,
}

/// Returns why the built-in ingress proxy may not connect to an endpoint, or `None` if it may.
#[must_use]
pub fn ingress_proxy_denial(
    policies: &Policies,
    endpoint: SocketAddr,
    protocol: Protocol,
) -> Option<IngressProxyDenial> {
    let (_, pod) = policies.pod_with_ip(endpoint.ip())?;
    let selecting = policies.selecting_policies(pod, PolicyDirection::Ingress);
    let (first, _) = selecting.first()?;

    let port = endpoint.port();
    for rule in selecting.iter().flat_map(|(_, rules)| *rules) {
        if rule.allows_port(Some(pod), protocol, port) && policies.admits_proxy(rule, &pod.node_ips) {
            return None;
        }
    }
    Some(IngressProxyDenial { policy: first.name.clone(), rule_to_add: rule_to_add(protocol, port) })
}

impl Policies {
    /// Compiles the proxy's rules for `node`, without those of the `oversized` policies.
    pub(super) fn ingress_proxy_rules(
        &self,
        node: &str,
        oversized: &BTreeSet<Arc<str>>,
    ) -> IngressProxyRules {
        let mut rules =
            IngressProxyRules { remote_pods: self.remote_proxy_backends(node), ..Default::default() };

        // Replicas have the same rules, which are compiled once.
        let mut compiled = HashMap::new();
        for (name, pod) in self.pods.iter().filter(|(_, pod)| pod.node == node) {
            let mut selecting = self.selecting_policies(pod, PolicyDirection::Ingress);
            if selecting.is_empty() {
                continue;
            }
            selecting.retain(|(policy, _)| !oversized.contains(&policy.name));

            let key = (RulesKey::new(pod, PolicyDirection::Ingress, &selecting), &pod.node_ips);
            let allowances = compiled.entry(key).or_insert_with(|| self.proxy_allowances(pod, &selecting));
            rules.allowed.extend(self.addresses_of(name, pod).map(|ip| (ip, allowances.clone())));
        }

        if !rules.allowed.is_empty() {
            // A CNI plugin may give the first address of a pod CIDR to a pod.
            let is_no_pod = |ip: &&IpAddr| self.pod_with_ip(**ip).is_none();
            for node in self.nodes.values() {
                rules.node_ips.extend(node.node_ips.iter().filter(is_no_pod));
                rules.tunnel_ips.extend(node.tunnel_ips.iter().filter(is_no_pod));
            }
        }
        rules
    }

    /// Returns the ports of an isolated pod that are open to the proxy.
    fn proxy_allowances(&self, pod: &PodInfo, selecting: &Selection<'_>) -> Arc<[AllowRule]> {
        let mut allowances = BTreeSet::new();
        for (policy, rules) in selecting {
            for rule in rules.iter().filter(|rule| self.admits_proxy(rule, &pod.node_ips)) {
                // These are no more than the policy's own rules, which have been paid for.
                let mut budget = RuleBudget::default();
                for (peers, ports) in self.expand_peer(rule, None, pod, PolicyDirection::Ingress, &mut budget)
                {
                    allowances.insert(AllowRule { policy: policy.name.clone(), peers, ports });
                }
            }
        }
        allowances.into_iter().collect()
    }

    /// Returns the pods outside `node` whose namespace has a rule for the proxy. Going by the namespace is cheaper than
    /// evaluating each pod of the cluster on each node.
    fn remote_proxy_backends(&self, node: &str) -> BTreeSet<IpAddr> {
        let mut namespaces = BTreeSet::new();
        for policy in self.policies.values() {
            if policy.ingress.iter().flatten().any(|rule| self.admits_proxy(rule, &[])) {
                namespaces.insert(&policy.namespace);
            }
        }

        let pods = namespaces.into_iter().flat_map(|namespace| self.pods_in_namespace(namespace));
        let remote = pods.filter(|(_, pod)| pod.node != node);
        remote.flat_map(|(name, pod)| self.addresses_of(name, pod)).collect()
    }

    /// Whether the peers of a rule include the proxy. `host_ips` are node IPs that are known even if the Nodes are not.
    fn admits_proxy(&self, rule: &ParsedRule, host_ips: &[IpAddr]) -> bool {
        let Some(peers) = &rule.peers else { return true };

        peers.iter().any(|peer| match peer {
            RulePeer::Pods(pods) => pods.matches(&PROXY_POD, self.labels_of(NAMESPACE)),
            RulePeer::IpBlock { .. } => {
                let of_nodes =
                    self.nodes.values().flat_map(|node| node.node_ips.iter().chain(&node.tunnel_ips));
                host_ips.iter().chain(of_nodes).any(|ip| peer.matches(*ip, None))
            }
        })
    }
}

fn rule_to_add(protocol: Protocol, port: u16) -> String {
    let (key, value) = INGRESS_APP_LABEL;
    let peer = NetworkPolicyPeer {
        namespace_selector: Some(label_selector("kubernetes.io/metadata.name", NAMESPACE)),
        pod_selector: Some(label_selector(key, value)),
        ip_block: None,
    };

    let protocol = match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::Sctp => "SCTP",
    };
    let port = NetworkPolicyPort {
        port: Some(IntOrString::Int(port.into())),
        protocol: Some(protocol.to_owned()),
        end_port: None,
    };

    let rule = NetworkPolicyIngressRule { from: Some(vec![peer]), ports: Some(vec![port]) };
    serde_json::to_string(&rule).expect("the rule's only maps are labels, whose keys are strings")
}

fn label_selector(key: &str, value: &str) -> LabelSelector {
    let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}
