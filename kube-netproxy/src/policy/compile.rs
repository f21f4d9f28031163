//! Compiles NetworkPolicies into the rules for one node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use super::builtin::{BuiltinComponent, NAMESPACE};
use super::pod_info::PodInfo;
use super::policies::{Policies, PolicyDirection};
use super::rule::{ParsedRule, PodPeer, RulePeer, RulePort};
use crate::ruleset::{AllowRule, Peers, PolicyRules, PortRange, Protocol};

type NamedPeerIpSet = (Arc<str>, BTreeSet<IpAddr>);

impl Policies {
    /// Compiles the policies into the rules for the pods of `node`.
    #[must_use]
    pub fn rules_for(&self, node: &str) -> PolicyRules {
        let mut rules = PolicyRules::default();
        if self.policies.is_empty() {
            return rules;
        }
        rules.egress_to_node = self.egress_to_node;
        rules.ingress_proxy = self.ingress_proxy_rules(node);
        // Replicas have the same rules, which are compiled once.
        let mut compiled = HashMap::new();
        for (name, pod) in self.pods.iter().filter(|(_, pod)| pod.node == node) {
            for direction in [PolicyDirection::Ingress, PolicyDirection::Egress] {
                let allowances = compiled
                    .entry((direction, &pod.namespace, &pod.labels, &pod.ports))
                    .or_insert_with(|| self.allowances(pod, direction, &mut rules.groups));
                let Some(allowances) = allowances else { continue };
                let pods = match direction {
                    PolicyDirection::Ingress => &mut rules.ingress,
                    PolicyDirection::Egress => &mut rules.egress,
                };
                pods.extend(self.addresses_of(name, pod).map(|ip| (ip, allowances.clone())));
            }
        }
        rules
    }

    /// Returns a pod's allow rules for one direction, or `None` if the pod is non-isolated in that direction.
    fn allowances(
        &self,
        pod: &PodInfo,
        direction: PolicyDirection,
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Option<Arc<[AllowRule]>> {
        let selecting = self.selecting_policies(pod, direction);
        let mut allowances = BTreeSet::new();
        for (policy, rules) in &selecting {
            for rule in *rules {
                for (peers, ports) in self.expand_rule(rule, pod, direction, groups) {
                    allowances.insert(AllowRule { policy: policy.name.clone(), peers, ports });
                }
            }
        }
        (!selecting.is_empty()).then(|| allowances.into_iter().collect())
    }

    /// Expands a policy rule of `pod` into every pair of peers and ports that it allows.
    pub(super) fn expand_rule(
        &self,
        rule: &ParsedRule,
        pod: &PodInfo,
        direction: PolicyDirection,
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Vec<(Peers, Option<PortRange>)> {
        let peers: Vec<Option<&RulePeer>> = match &rule.peers {
            None => vec![None],
            Some(peers) => peers.iter().map(Some).collect(),
        };
        let mut pairs = Vec::new();
        for peer in peers {
            for builtin in self.builtins.iter().filter(|_| direction == PolicyDirection::Egress) {
                pairs.extend(self.expand_builtin(rule, peer, builtin, groups));
            }
            let Some(ports) = &rule.ports else {
                pairs.push((self.compile_peer(peer, groups), None));
                continue;
            };
            for port in ports {
                match (port, direction) {
                    (RulePort::Range(protocol, first, last), _) => {
                        let range = PortRange { protocol: *protocol, first: *first, last: *last };
                        pairs.push((self.compile_peer(peer, groups), Some(range)));
                    }
                    (RulePort::Named(protocol, name), PolicyDirection::Ingress) => {
                        if let Some(number) = pod.ports.get(&(name.clone(), *protocol)) {
                            pairs.push((
                                self.compile_peer(peer, groups),
                                Some(single_port(*protocol, *number)),
                            ));
                        }
                    }
                    // A named port resolves separately for each destination pod.
                    (RulePort::Named(protocol, name), PolicyDirection::Egress) => {
                        for (number, (group, members)) in self.group_by_named_port(peer, *protocol, name) {
                            groups.insert(group.clone(), members);
                            pairs.push((Peers::Group(group), Some(single_port(*protocol, number))));
                        }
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
        (name, builtin): (&String, &BuiltinComponent),
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Vec<(Peers, Option<PortRange>)> {
        let pod = (&builtin.pod, self.labels_of(NAMESPACE));
        let group: Arc<str> = match peer {
            Some(RulePeer::Pods(pods)) if !pods.matches(pod.0, pod.1) => return Vec::new(),
            None | Some(RulePeer::Pods(_)) => format!("built-in {name}").into(),
            Some(RulePeer::IpBlock { range, except }) => {
                format!("built-in {name} in {range} but {except:?}").into()
            }
        };
        let sockets = builtin
            .port_mappings
            .iter()
            .filter(|mapping| rule.allows_port(Some(pod.0), mapping.protocol, mapping.pod_port));
        let pairs: Vec<_> = sockets
            .map(|mapping| {
                (Peers::Group(group.clone()), Some(single_port(mapping.protocol, mapping.node_port)))
            })
            .collect();
        if !pairs.is_empty() {
            let is_selected = |address: &IpAddr| peer.is_none_or(|peer| peer.matches(*address, Some(pod)));
            groups
                .entry(group)
                .or_insert_with(|| builtin.addresses.iter().copied().filter(is_selected).collect());
        }
        pairs
    }

    fn compile_peer(
        &self,
        peer: Option<&RulePeer>,
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Peers {
        match peer {
            None => Peers::Anybody,
            Some(RulePeer::IpBlock { range, except }) => {
                Peers::Range { range: *range, except: except.clone() }
            }
            Some(RulePeer::Pods(pods)) => {
                let members = || {
                    self.selected_pods(pods).flat_map(|(name, pod)| self.addresses_of(name, pod)).collect()
                };
                groups.entry(pods.key.clone()).or_insert_with(members);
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
    ) -> BTreeMap<u16, NamedPeerIpSet> {
        let scope = match peer {
            None => "anywhere".into(),
            Some(RulePeer::Pods(pods)) => pods.key.to_string(),
            Some(RulePeer::IpBlock { range, except }) => format!("{range} but {except:?}"),
        };
        let pods: Box<dyn Iterator<Item = (&String, &PodInfo)>> = match peer {
            Some(RulePeer::Pods(pods)) => self.selected_pods(pods),
            None | Some(RulePeer::IpBlock { .. }) => Box::new(self.pods.iter()),
        };
        let mut groups: BTreeMap<u16, NamedPeerIpSet> = BTreeMap::new();
        for (name, pod) in pods {
            let Some(number) = pod.ports.get(&(port.to_owned(), protocol)) else { continue };
            let key = || (format!("{scope}, port {port} ({protocol:?} {number})").into(), BTreeSet::new());
            let inside = |ip: &IpAddr| match peer {
                Some(RulePeer::IpBlock { range, except }) => {
                    range.contains(ip) && !except.iter().any(|part| part.contains(ip))
                }
                _ => true,
            };
            groups.entry(*number).or_insert_with(key).1.extend(self.addresses_of(name, pod).filter(inside));
        }
        groups
    }
}

fn single_port(protocol: Protocol, number: u16) -> PortRange {
    PortRange { protocol, first: number, last: number }
}
