//! What is known of pods, namespaces and policies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;

use super::builtin::{Builtin, NAMESPACE};
use super::flow::{Decision, Flow, Verdict};
use super::gate::NewPod;
use super::member::Member;
use super::rule::{Labels, Policy, Rule};
use crate::compile::key;

/// Which way a policy looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ingress,
    Egress,
}

/// The pods, namespaces and NetworkPolicies of a cluster. They may be added in any order.
#[derive(Debug, Clone, Default)]
pub struct Policies {
    pub(super) pods: BTreeMap<String, Member>,
    pub(super) policies: BTreeMap<Arc<str>, Policy>,
    namespaces: HashMap<String, Labels>,
    /// Who has an address.
    addresses: HashMap<IpAddr, String>,
    /// Policies that are deleted, but whose namespace still has pods.
    retired: BTreeSet<Arc<str>>,
    /// By the names of their EndpointSlices.
    pub(super) builtins: BTreeMap<String, Builtin>,
    pub(super) egress_to_node: bool,
}

static NO_LABELS: Labels = Labels::new();

impl Policies {
    /// Makes egress policies also apply to traffic from a pod to its own node.
    pub fn restrict_egress_to_node(&mut self) {
        self.egress_to_node = true;
    }

    /// Adds or updates an EndpointSlice. It is ignored unless it is in `kube-system`, is managed by `cluster`, and
    /// belongs to one of these Services:
    ///
    /// | Service | labels of the pod that it stands for | ports as policies name them |
    /// |---|---|---|
    /// | `kube-dns` | `k8s-app=kube-dns` | `dns`, `dns-tcp`: 53 |
    /// | `cluster-ingress` | `k8s-app=ingress`, `app.kubernetes.io/name=ingress-nginx`, `app.kubernetes.io/component=controller` | `http`: 80, `https`: 443, those of Gateways |
    pub fn set_endpoint_slice(&mut self, slice: &EndpointSlice) {
        match Builtin::of(slice) {
            Some(builtin) => _ = self.builtins.insert(key(&slice.metadata), builtin),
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
        let Some(mut member) = Member::of(pod) else { return self.remove_pod(&name) };
        // The network knows a pod's addresses before the cluster does.
        if let Some(known) = self.pods.get(&name).filter(|known| known.admitted && member.ips.is_empty()) {
            (member.ips, member.admitted) = (known.ips.clone(), true);
            if member.node.is_empty() {
                member.node.clone_from(&known.node);
            }
        }
        self.put(name, member);
    }

    /// Takes in a pod of this node whose network is being made.
    pub(super) fn admit(&mut self, pod: NewPod, node: &str) {
        let name = format!("{}/{}", pod.namespace, pod.name);
        let mut member = self.pods.get(&name).cloned().unwrap_or_default();
        if !member.listed {
            (member.namespace, member.labels) = (pod.namespace, pod.labels);
        }
        (member.ips, member.admitted) = (pod.ips, true);
        node.clone_into(&mut member.node);
        self.put(name, member);
    }

    fn put(&mut self, name: String, member: Member) {
        self.release(&name);
        for ip in &member.ips {
            let newer = |owner: &String| self.pods.get(owner).is_some_and(|owner| owner.admitted);
            if member.admitted || !self.addresses.get(ip).is_some_and(newer) {
                self.addresses.insert(*ip, name.clone());
            }
        }
        self.pods.insert(name, member);
    }

    /// Takes a pod's addresses from it.
    fn release(&mut self, name: &str) {
        for ip in self.pods.get(name).into_iter().flat_map(|pod| &pod.ips) {
            if self.addresses.get(ip).is_some_and(|owner| owner == name) {
                self.addresses.remove(ip);
            }
        }
    }

    /// Removes a pod, by `namespace/name`.
    pub fn remove_pod(&mut self, name: &str) {
        self.release(name);
        let Some(pod) = self.pods.remove(name) else { return };
        let is_last = self.in_namespace(&pod.namespace).next().is_none();
        if is_last && !self.retired.is_empty() {
            let ends = |policy: &&Arc<str>| namespace_of(policy) == pod.namespace;
            let ended: Vec<_> = self.retired.iter().filter(ends).cloned().collect();
            ended.iter().for_each(|policy| self.remove_policy(policy));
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

    /// Adds or updates a NetworkPolicy.
    pub fn set_policy(&mut self, policy: &NetworkPolicy) {
        let policy = Policy::of(policy);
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
        if self.in_namespace(namespace_of(name)).next().is_none() {
            self.remove_policy(name);
        } else if let Some((name, _)) = self.policies.get_key_value(name) {
            self.retired.insert(name.clone());
        }
    }

    /// Forgets every pod that the cluster told of and that is not among `names`.
    pub(super) fn retain_pods(&mut self, names: &BTreeSet<String>) {
        let gone = self.pods.iter().filter(|(name, pod)| pod.listed && !names.contains(*name));
        let gone: Vec<_> = gone.map(|(name, _)| name.clone()).collect();
        gone.iter().for_each(|name| self.remove_pod(name));
    }

    pub(super) fn retain_namespaces(&mut self, names: &BTreeSet<String>) {
        self.namespaces.retain(|name, _| names.contains(name));
    }

    /// Policies that are in force as if they were not deleted, and not among `names`.
    pub(super) fn policies_but(&self, names: &BTreeSet<String>) -> Vec<String> {
        let here = self.policies.keys().filter(|name| !self.retired.contains(*name));
        here.map(ToString::to_string).filter(|name| !names.contains(name)).collect()
    }

    /// The pods of a namespace that have a network.
    pub(super) fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = (&String, &Member)> {
        let first = format!("{namespace}/");
        let pods = self.pods.range(first.clone()..);
        pods.take_while(move |(name, _)| name.starts_with(&first))
    }

    pub(super) fn labels_of(&self, namespace: &str) -> &Labels {
        self.namespaces.get(namespace).unwrap_or(&NO_LABELS)
    }

    /// The addresses that are a pod's now.
    pub(super) fn addresses_of<'a>(
        &'a self,
        name: &'a str,
        pod: &'a Member,
    ) -> impl Iterator<Item = IpAddr> + 'a {
        let its = move |ip: &IpAddr| self.addresses.get(ip).is_some_and(|owner| owner == name);
        pod.ips.iter().copied().filter(its)
    }

    /// The policies that select a pod for a direction, with their rules.
    pub(super) fn selecting(&self, pod: &Member, direction: Direction) -> Vec<(&Policy, &Vec<Rule>)> {
        let first = format!("{}/", pod.namespace);
        let near = self.policies.range(Arc::<str>::from(first.as_str())..);
        let near = near.take_while(|(name, _)| name.starts_with(&first)).map(|(_, policy)| policy);
        let about = near.filter_map(|policy| {
            let rules = match direction {
                Direction::Ingress => &policy.ingress,
                Direction::Egress => &policy.egress,
            };
            Some((policy, rules.as_ref()?))
        });
        about.filter(|(policy, _)| policy.selects(pod)).collect()
    }

    /// Evaluates whether a connection is allowed, and by which policies.
    #[must_use]
    pub fn decide(&self, flow: &Flow) -> Verdict {
        let at = |ip: &IpAddr| self.addresses.get(ip).and_then(|name| self.pods.get_key_value(name));
        let (sender, receiver) = (at(&flow.from), at(&flow.to));
        let name = |pod: Option<(&String, &Member)>| pod.map(|(name, _)| name.clone());
        Verdict {
            egress: self.side(sender, Direction::Egress, (flow.to, receiver), receiver, flow),
            ingress: self.side(receiver, Direction::Ingress, (flow.from, sender), receiver, flow),
            sender: name(sender),
            receiver: name(receiver),
        }
    }

    fn side(
        &self,
        pod: Option<(&String, &Member)>,
        direction: Direction,
        (address, other): (IpAddr, Option<(&String, &Member)>),
        receiver: Option<(&String, &Member)>,
        flow: &Flow,
    ) -> Decision {
        let Some((_, pod)) = pod else { return Decision::NoPod };
        let is_exempt = direction == Direction::Ingress || !self.egress_to_node;
        if flow.from == flow.to || (is_exempt && pod.node_ips.contains(&address)) {
            return Decision::Near;
        }
        let selecting = self.selecting(pod, direction);
        if selecting.is_empty() {
            return Decision::Open;
        }
        let other = other.map(|(_, pod)| (pod, self.labels_of(&pod.namespace)));
        let receiver = receiver.map(|(_, pod)| pod);
        for (policy, rules) in &selecting {
            let allows = |rule: &Rule| {
                rule.allows((address, other), receiver, flow.protocol, flow.port)
                    || (direction == Direction::Egress && self.allows_builtin(rule, flow))
            };
            if let Some(rule) = rules.iter().position(allows) {
                return Decision::Allowed { policy: policy.name.clone(), rule };
            }
        }
        Decision::Denied { policies: selecting.iter().map(|(policy, _)| policy.name.clone()).collect() }
    }

    /// Whether a flow goes to built-in DNS or ingress, and an egress rule allows the pod that these stand for.
    fn allows_builtin(&self, rule: &Rule, flow: &Flow) -> bool {
        let there = self.builtins.values().filter(|builtin| builtin.addresses.contains(&flow.to));
        let mut sockets =
            there.flat_map(|builtin| builtin.sockets.iter().map(move |socket| (&builtin.pod, socket)));
        sockets.any(|(pod, socket)| {
            let peer = (flow.to, Some((pod, self.labels_of(NAMESPACE))));
            (socket.protocol, socket.node_port) == (flow.protocol, flow.port)
                && rule.allows(peer, Some(pod), flow.protocol, socket.pod_port)
        })
    }
}

fn namespace_of(name: &str) -> &str {
    name.split_once('/').map_or("", |(namespace, _)| namespace)
}
