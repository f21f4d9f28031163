//! Compiles NetworkPolicies into the rules for one node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::budget::{RuleBudget, default_namespace_rules};
use super::builtin::{BuiltinComponent, NAMESPACE};
use super::namespace_rules::NamespaceRules;
use super::pod_info::PodInfo;
use super::policies::{Policies, PolicyDirection};
use super::rule::{ParsedPolicy, ParsedRule, PeerPod, PodPeer, RulePeer, RulePort};
use crate::ruleset::{Peers, PolicyRules, PortRange, Protocol};

/// A named set of pod IPs.
struct PeerGroup {
    name: Arc<str>,
    members: BTreeSet<IpAddr>,
}

/// The policies that select a pod for one direction, with their rules.
pub(super) type Selection<'p> = [(&'p ParsedPolicy, &'p Vec<ParsedRule>)];

/// Everything that a pod's compiled rules depend on. Pods with equal keys share their rules.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct RulesKey<'p> {
    direction: PolicyDirection,
    policies: Vec<&'p str>,
    named_ports: Option<&'p BTreeMap<(String, Protocol), u16>>,
}

impl<'p> RulesKey<'p> {
    pub(super) fn new(pod: &'p PodInfo, direction: PolicyDirection, selecting: &Selection<'p>) -> Self {
        let uses_ports = direction == PolicyDirection::Ingress
            && selecting.iter().any(|(policy, _)| policy.has_named_ingress_ports);
        let policies = selecting.iter().map(|(policy, _)| &*policy.name).collect();
        let named_ports = if uses_ports { Some(&pod.ports) } else { None };
        Self { direction, policies, named_ports }
    }
}

impl Policies {
    /// Compiles the policies into the rules for the pods of `node`, within the default of
    /// [`namespace_rules`](super::EnforcerConfig::namespace_rules).
    #[must_use]
    pub fn rules_for(&self, node: &str) -> PolicyRules {
        let (rules, _oversized) = self.rules_within(node, default_namespace_rules());
        rules
    }

    /// Compiles at most `limit` rules for each namespace. Also returns the policies that did not fit.
    pub(super) fn rules_within(&self, node: &str, limit: usize) -> (PolicyRules, BTreeSet<Arc<str>>) {
        let mut rules = PolicyRules::default();
        if self.policies.is_empty() {
            return (rules, BTreeSet::new());
        }

        let mut namespaces = BTreeMap::<_, NamespaceRules<'_>>::new();
        for (name, pod) in self.pods.iter().filter(|(_, pod)| pod.node == node) {
            namespaces.entry(&pod.namespace).or_default().add_pod(self, name, pod);
        }

        let mut budget = RuleBudget::default();
        let mut oversized = BTreeSet::new();
        for mut namespace in namespaces.into_values() {
            budget.remaining = limit;
            oversized.extend(namespace.admit_policies(self, &mut budget));
            namespace.add_to(&mut rules);
        }

        rules.ingress_proxy = self.ingress_proxy_rules(node, &oversized);
        rules.groups = budget.groups;
        (rules, oversized)
    }

    /// Expands the rules of one policy into every pair of peers and ports that they allow. Returns `None` if those
    /// exceed the budget.
    pub(super) fn expand_rules(
        &self,
        rules: &[ParsedRule],
        pod: &PodInfo,
        direction: PolicyDirection,
        budget: &mut RuleBudget,
    ) -> Option<Vec<(Peers, Option<PortRange>)>> {
        let mut pairs = Vec::new();
        for rule in rules {
            let peers: Vec<Option<&RulePeer>> = match &rule.peers {
                None => vec![None],
                Some(peers) => peers.iter().map(Some).collect(),
            };
            for peer in peers {
                let expanded = self.expand_peer(rule, peer, pod, direction, budget);
                // A named port that no pod has yields no rule, but has been searched for.
                let count = expanded.len().max(rule.ports.as_ref().map_or(0, BTreeSet::len));
                if !budget.spend(count.saturating_mul(peer.map_or(1, RulePeer::size))) {
                    return None;
                }
                pairs.extend(expanded);
            }
        }
        Some(pairs)
    }

    /// Pairs one peer of a rule of `pod` with each of the rule's ports. A `peer` of `None` matches all addresses.
    pub(super) fn expand_peer(
        &self,
        rule: &ParsedRule,
        peer: Option<&RulePeer>,
        pod: &PodInfo,
        direction: PolicyDirection,
        budget: &mut RuleBudget,
    ) -> Vec<(Peers, Option<PortRange>)> {
        let mut pairs = Vec::new();
        if direction == PolicyDirection::Egress {
            for (name, builtin) in &self.builtins {
                pairs.extend(self.expand_builtin(rule, peer, name, builtin, budget));
            }
        }

        let Some(ports) = &rule.ports else {
            pairs.push((self.compile_peer(peer, budget), None));
            return pairs;
        };
        for port in ports {
            match (port, direction) {
                (RulePort::Range(range), _) => pairs.push((self.compile_peer(peer, budget), Some(*range))),
                (RulePort::Named(protocol, name), PolicyDirection::Ingress) => {
                    if let Some(number) = pod.ports.get(&(name.clone(), *protocol)) {
                        pairs.push((self.compile_peer(peer, budget), Some(single_port(*protocol, *number))));
                    }
                }
                // A named port resolves separately for each destination pod.
                (RulePort::Named(protocol, name), PolicyDirection::Egress) => {
                    for (number, group) in self.group_by_named_port(peer, *protocol, name) {
                        budget.add_group(&group.name, || group.members);
                        pairs.push((Peers::Group(group.name), Some(single_port(*protocol, number))));
                    }
                }
            }
        }
        pairs
    }

    /// Expands an egress peer for the built-in DNS or ingress proxy. Only the component's own ports on the
    /// nodes are allowed.
    fn expand_builtin(
        &self,
        rule: &ParsedRule,
        peer: Option<&RulePeer>,
        name: &str,
        builtin: &BuiltinComponent,
        budget: &mut RuleBudget,
    ) -> Vec<(Peers, Option<PortRange>)> {
        let pod = PeerPod { info: &builtin.pod, namespace_labels: self.labels_of(NAMESPACE) };
        let group: Arc<str> = match peer {
            Some(RulePeer::Pods(pods)) if !pods.matches(pod.info, pod.namespace_labels) => return Vec::new(),
            None | Some(RulePeer::Pods(_)) => format!("built-in {name}").into(),
            Some(RulePeer::IpBlock { range, except }) => {
                format!("built-in {name} in {range} but {except:?}").into()
            }
        };

        let mut pairs = Vec::new();
        for mapping in &builtin.port_mappings {
            if rule.allows_port(Some(pod.info), mapping.protocol, mapping.pod_port) {
                let port = single_port(mapping.protocol, mapping.node_port);
                pairs.push((Peers::Group(group.clone()), Some(port)));
            }
        }
        if !pairs.is_empty() {
            budget.add_group(&group, || {
                let addresses = builtin.addresses.iter().copied();
                addresses
                    .filter(|address| peer.is_none_or(|peer| peer.matches(*address, Some(pod))))
                    .collect()
            });
        }
        pairs
    }

    fn compile_peer(&self, peer: Option<&RulePeer>, budget: &mut RuleBudget) -> Peers {
        match peer {
            None => Peers::Anybody,
            Some(RulePeer::IpBlock { range, except }) => {
                Peers::Range { range: *range, except: except.clone() }
            }
            Some(RulePeer::Pods(pods)) => {
                budget.add_group(&pods.key, || {
                    self.selected_pods(pods).flat_map(|(name, pod)| self.addresses_of(name, pod)).collect()
                });
                Peers::Group(pods.key.clone())
            }
        }
    }

    fn selected_pods<'a>(
        &'a self,
        peer: &'a PodPeer,
    ) -> Box<dyn Iterator<Item = (&'a String, &'a PodInfo)> + 'a> {
        let matches = |(_, pod): &(&String, &PodInfo)| peer.matches(pod, self.labels_of(&pod.namespace));
        match &peer.namespaces {
            None => Box::new(self.pods_in_namespace(&peer.namespace).filter(matches)),
            Some(_) => Box::new(self.pods.iter().filter(matches)),
        }
    }

    /// Groups the peer pods that have the named port by that port's number.
    fn group_by_named_port(
        &self,
        peer: Option<&RulePeer>,
        protocol: Protocol,
        port: &str,
    ) -> BTreeMap<u16, PeerGroup> {
        let scope = match peer {
            None => "anywhere".into(),
            Some(RulePeer::Pods(pods)) => pods.key.to_string(),
            Some(RulePeer::IpBlock { range, except }) => format!("{range} but {except:?}"),
        };
        let pods: Box<dyn Iterator<Item = (&String, &PodInfo)>> = match peer {
            Some(RulePeer::Pods(pods)) => self.selected_pods(pods),
            None | Some(RulePeer::IpBlock { .. }) => Box::new(self.pods.iter()),
        };

        let mut groups = BTreeMap::new();
        for (name, pod) in pods {
            let Some(number) = pod.ports.get(&(port.to_owned(), protocol)) else { continue };
            let group = groups.entry(*number).or_insert_with(|| PeerGroup {
                name: format!("{scope}, port {port} ({protocol:?} {number})").into(),
                members: BTreeSet::new(),
            });
            for ip in self.addresses_of(name, pod) {
                // An `ipBlock` may contain only one of a dual-stack pod's addresses.
                if let Some(block @ RulePeer::IpBlock { .. }) = peer
                    && !block.matches(ip, None)
                {
                    continue;
                }
                group.members.insert(ip);
            }
        }
        groups
    }
}

fn single_port(protocol: Protocol, number: u16) -> PortRange {
    PortRange { protocol, first: number, last: number }
}
