//! The cache of pods, namespaces and NetworkPolicies, and policy evaluation against it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;

use super::builtin::{BuiltinComponent, NAMESPACE};
use super::gate::NewPod;
use super::ingress_proxy::NodeAddresses;
use super::pod_info::PodInfo;
use super::rule::{Labels, ParsedPolicy, ParsedRule, PeerPod};
use super::verdict::{PolicyDecision, Verdict};
use crate::compile::key;
use crate::ruleset::Flow;

/// The traffic direction that a policy applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum PolicyDirection {
    Ingress,
    Egress,
}

/// The pods, namespaces and NetworkPolicies of a cluster. They may be added in any order.
#[derive(Debug, Clone, Default)]
pub struct Policies {
    pub(super) pods: BTreeMap<String, PodInfo>,
    pub(super) policies: BTreeMap<Arc<str>, ParsedPolicy>,
    namespaces: HashMap<String, Labels>,
    pub(super) nodes: BTreeMap<String, NodeAddresses>,
    /// Maps each pod IP to the `namespace/name` of the pod that owns it.
    ip_owners: HashMap<IpAddr, String>,
    /// Deleted policies that stay enforced because their namespace still has pods.
    retired: BTreeSet<Arc<str>>,
    /// The built-in cluster DNS and ingress proxy, keyed by the `namespace/name` of their EndpointSlice.
    pub(super) builtins: BTreeMap<String, BuiltinComponent>,
}

static NO_LABELS: Labels = Labels::new();

impl Policies {
    /// Adds or updates an EndpointSlice. It is ignored unless it is in `kube-system`, is managed by `cluster`, and
    /// belongs to one of these Services:
    ///
    /// | Service | labels of the pod that policies see | port names and numbers in policies |
    /// |---|---|---|
    /// | `kube-dns` | `k8s-app=kube-dns` | `dns`, `dns-tcp`: 53 |
    /// | `cluster-ingress` | `k8s-app=ingress`, `app.kubernetes.io/name=ingress-nginx`, `app.kubernetes.io/component=controller` | `http`: 80, `https`: 443, and Gateway listener ports |
    pub fn set_endpoint_slice(&mut self, slice: &EndpointSlice) {
        match BuiltinComponent::from_slice(slice) {
            Some(builtin) => {
                self.builtins.insert(key(&slice.metadata), builtin);
            }
            None => self.remove_endpoint_slice(&key(&slice.metadata)),
        }
    }

    /// Removes an EndpointSlice, by `namespace/name`.
    pub fn remove_endpoint_slice(&mut self, name: &str) {
        self.builtins.remove(name);
    }

    /// Adds or updates a pod.
    pub fn set_pod(&mut self, pod: &Pod) {
        let name = key(&pod.metadata);
        let Some(mut member) = PodInfo::from_pod(pod) else { return self.remove_pod(&name) };
        // Keep the IPs that were reported locally during the pod's network setup until they appear in the
        // pod's status.
        if let Some(cached) = self.pods.get(&name)
            && cached.admitted
            && member.ips.is_empty()
        {
            member.ips = cached.ips.clone();
            member.admitted = true;
            if member.node.is_empty() {
                member.node.clone_from(&cached.node);
            }
        }
        self.insert_pod(name, member);
    }

    /// Whether [`set_pod`](Self::set_pod) would change nothing.
    pub(super) fn has_pod(&self, pod: &Pod) -> bool {
        let name = key(&pod.metadata);
        let cached = self.pods.get(&name);
        let owns_its_ips =
            cached.is_none_or(|cached| self.addresses_of(&name, cached).count() == cached.ips.len());
        owns_its_ips && cached == PodInfo::from_pod(pod).as_ref()
    }

    /// Whether [`set_namespace`](Self::set_namespace) would change nothing.
    pub(super) fn has_namespace(&self, namespace: &Namespace) -> bool {
        let name = namespace.metadata.name.as_deref().unwrap_or_default();
        self.namespaces.get(name) == Some(namespace.metadata.labels.as_ref().unwrap_or(&NO_LABELS))
    }

    /// Whether [`set_node`](Self::set_node) would change nothing.
    pub(super) fn has_node(&self, node: &Node) -> bool {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        self.nodes.get(name) == Some(&NodeAddresses::from_node(node))
    }

    /// Registers a pod of this node whose network is being set up.
    pub(super) fn admit(&mut self, pod: NewPod, node: &str) {
        let name = format!("{}/{}", pod.namespace, pod.name);
        let mut member = self.pods.get(&name).cloned().unwrap_or_default();
        if !member.listed {
            member.namespace = pod.namespace;
            member.labels = pod.labels;
        }
        member.ips = pod.ips;
        member.admitted = true;
        node.clone_into(&mut member.node);
        self.insert_pod(name, member);
    }

    fn insert_pod(&mut self, name: String, member: PodInfo) {
        self.release_ips(&name);
        for ip in &member.ips {
            // This node knows of a reused IP before the API server does, whose status may be that of the old owner.
            let has_admitted_owner = self.pod_with_ip(*ip).is_some_and(|(_, owner)| owner.admitted);
            if member.admitted || !has_admitted_owner {
                self.ip_owners.insert(*ip, name.clone());
            }
        }
        self.pods.insert(name, member);
    }

    /// Removes the IP-to-pod mappings that still point to this pod.
    fn release_ips(&mut self, name: &str) {
        let Some(pod) = self.pods.get(name) else { return };
        for ip in &pod.ips {
            if self.ip_owners.get(ip).is_some_and(|owner| owner == name) {
                self.ip_owners.remove(ip);
            }
        }
    }

    /// Removes a pod, by `namespace/name`.
    pub fn remove_pod(&mut self, name: &str) {
        self.release_ips(name);
        let Some(pod) = self.pods.remove(name) else { return };

        // The policies that were deleted with the namespace have waited for its last pod.
        if !self.retired.is_empty() && self.pods_in_namespace(&pod.namespace).next().is_none() {
            for policy in self.retired.extract_if(.., |policy| namespace_of(policy) == pod.namespace) {
                self.policies.remove(&policy);
            }
        }
    }

    /// Adds or updates a namespace.
    pub fn set_namespace(&mut self, namespace: &Namespace) {
        let name = namespace.metadata.name.clone().unwrap_or_default();
        self.namespaces.insert(name, namespace.metadata.labels.clone().unwrap_or_default());
    }

    /// Removes a namespace.
    pub fn remove_namespace(&mut self, name: &str) {
        self.namespaces.remove(name);
    }

    /// Adds or updates a node, whose addresses an `ipBlock` may list to admit the built-in ingress proxy.
    pub fn set_node(&mut self, node: &Node) {
        self.nodes.insert(node.metadata.name.clone().unwrap_or_default(), NodeAddresses::from_node(node));
    }

    /// Removes a node.
    pub fn remove_node(&mut self, name: &str) {
        self.nodes.remove(name);
    }

    /// Adds or updates a NetworkPolicy.
    pub fn set_policy(&mut self, policy: &NetworkPolicy) {
        let policy = ParsedPolicy::from_network_policy(policy);
        self.retired.remove(&policy.name);
        self.policies.insert(policy.name.clone(), policy);
    }

    /// Removes a NetworkPolicy, by `namespace/name`.
    pub fn remove_policy(&mut self, name: &str) {
        self.retired.remove(name);
        self.policies.remove(name);
    }

    /// Removes a NetworkPolicy that is deleted with its namespace, once the namespace has no pods left.
    pub fn retire_policy(&mut self, name: &str) {
        if self.pods_in_namespace(namespace_of(name)).next().is_none() {
            self.remove_policy(name);
        } else if let Some((name, _)) = self.policies.get_key_value(name) {
            self.retired.insert(name.clone());
        }
    }

    /// Removes every pod that came from the API server and is not in `names`.
    pub(super) fn retain_pods(&mut self, names: &BTreeSet<String>) {
        let stale = self.pods.iter().filter(|(name, pod)| pod.listed && !names.contains(*name));
        let stale: Vec<_> = stale.map(|(name, _)| name.clone()).collect();
        for name in stale {
            self.remove_pod(&name);
        }
    }

    pub(super) fn retain_namespaces(&mut self, names: &BTreeSet<String>) {
        self.namespaces.retain(|name, _| names.contains(name));
    }

    /// Returns the cached policies that a relist, `names`, no longer contains. Skips deleted policies that
    /// stay enforced until their namespace has no pods.
    pub(super) fn policies_not_in(&self, names: &BTreeSet<String>) -> Vec<String> {
        let active = self.policies.keys().filter(|name| !self.retired.contains(*name));
        active.map(ToString::to_string).filter(|name| !names.contains(name)).collect()
    }

    /// Returns the pods of a namespace that have their own network.
    pub(super) fn pods_in_namespace(&self, namespace: &str) -> impl Iterator<Item = (&String, &PodInfo)> {
        let prefix = format!("{namespace}/");
        let pods = self.pods.range(prefix.clone()..);
        pods.take_while(move |(name, _)| name.starts_with(&prefix))
    }

    pub(super) fn policies_in_namespace(
        &self,
        namespace: &str,
    ) -> impl Iterator<Item = &ParsedPolicy> + use<'_> {
        let prefix = format!("{namespace}/");
        let policies = self.policies.range(Arc::<str>::from(prefix.as_str())..);
        policies.take_while(move |(name, _)| name.starts_with(&prefix)).map(|(_, policy)| policy)
    }

    /// Returns the pod that has this IP, with its `namespace/name`.
    pub(super) fn pod_with_ip(&self, ip: IpAddr) -> Option<(&String, &PodInfo)> {
        self.pods.get_key_value(self.ip_owners.get(&ip)?)
    }

    pub(super) fn labels_of(&self, namespace: &str) -> &Labels {
        self.namespaces.get(namespace).unwrap_or(&NO_LABELS)
    }

    /// Returns the pod's IPs, except those that have been reassigned to another pod.
    pub(super) fn addresses_of<'a>(
        &'a self,
        name: &'a str,
        pod: &'a PodInfo,
    ) -> impl Iterator<Item = IpAddr> + 'a {
        let is_owned = move |ip: &IpAddr| self.ip_owners.get(ip).is_some_and(|owner| owner == name);
        pod.ips.iter().copied().filter(is_owned)
    }

    /// Returns the policies that select a pod for a direction, with their rules.
    pub(super) fn selecting_policies(
        &self,
        pod: &PodInfo,
        direction: PolicyDirection,
    ) -> Vec<(&ParsedPolicy, &Vec<ParsedRule>)> {
        let with_rules = self.policies_in_namespace(&pod.namespace).filter_map(|policy| {
            let rules = match direction {
                PolicyDirection::Ingress => &policy.ingress,
                PolicyDirection::Egress => &policy.egress,
            };
            Some((policy, rules.as_ref()?))
        });
        with_rules.filter(|(policy, _)| policy.selects(pod)).collect()
    }

    /// Evaluates whether a connection is allowed, and by which policies.
    #[must_use]
    pub fn decide(&self, flow: &Flow) -> Verdict {
        Verdict {
            sender: self.pod_with_ip(flow.from).map(|(name, _)| name.clone()),
            egress: self.decide_direction(flow, PolicyDirection::Egress),
            receiver: self.pod_with_ip(flow.to).map(|(name, _)| name.clone()),
            ingress: self.decide_direction(flow, PolicyDirection::Ingress),
        }
    }

    /// Evaluates the sender's egress policies, or the receiver's ingress policies.
    fn decide_direction(&self, flow: &Flow, direction: PolicyDirection) -> PolicyDecision {
        let (own_ip, peer_ip) = match direction {
            PolicyDirection::Egress => (flow.from, flow.to),
            PolicyDirection::Ingress => (flow.to, flow.from),
        };
        let Some((_, pod)) = self.pod_with_ip(own_ip) else { return PolicyDecision::NoPod };
        let is_from_node = direction == PolicyDirection::Ingress && pod.node_ips.contains(&peer_ip);
        if flow.from == flow.to || is_from_node {
            return PolicyDecision::Near;
        }

        let selecting = self.selecting_policies(pod, direction);
        if selecting.is_empty() {
            return PolicyDecision::Open;
        }

        let peer = self
            .pod_with_ip(peer_ip)
            .map(|(_, info)| PeerPod { info, namespace_labels: self.labels_of(&info.namespace) });
        // Named ports are the receiver's, in both directions.
        let receiver = self.pod_with_ip(flow.to).map(|(_, pod)| pod);
        for (policy, rules) in &selecting {
            for (index, rule) in rules.iter().enumerate() {
                let allows_pod =
                    rule.allows_peer(peer_ip, peer) && rule.allows_port(receiver, flow.protocol, flow.port);
                if allows_pod || (direction == PolicyDirection::Egress && self.allows_builtin(rule, flow)) {
                    return PolicyDecision::Allowed { policy: policy.name.clone(), rule: index };
                }
            }
        }
        PolicyDecision::Denied { policies: selecting.iter().map(|(policy, _)| policy.name.clone()).collect() }
    }

    /// Whether a flow goes to the built-in DNS or ingress proxy, and `rule` allows egress to the pod that
    /// represents it.
    fn allows_builtin(&self, rule: &ParsedRule, flow: &Flow) -> bool {
        for builtin in self.builtins.values() {
            let pod = PeerPod { info: &builtin.pod, namespace_labels: self.labels_of(NAMESPACE) };
            if !builtin.addresses.contains(&flow.to) || !rule.allows_peer(flow.to, Some(pod)) {
                continue;
            }
            for mapping in &builtin.port_mappings {
                let is_destination = mapping.protocol == flow.protocol && mapping.node_port == flow.port;
                if is_destination && rule.allows_port(Some(pod.info), flow.protocol, mapping.pod_port) {
                    return true;
                }
            }
        }
        false
    }
}

fn namespace_of(name: &str) -> &str {
    name.split_once('/').map_or("", |(namespace, _)| namespace)
}
