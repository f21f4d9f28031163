//! Policies into the rules of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::builtin::{Builtin, NAMESPACE};
use super::member::Member;
use super::rule::{Peer, PodPeer, Port, Rule};
use super::rules::{Allowance, Peers, PolicyRules, PortRange};
use super::world::{Direction, Policies};
use crate::Protocol;

type Group = (Arc<str>, BTreeSet<IpAddr>);

impl Policies {
    /// Compiles the policies into the rules for the pods of `node`.
    #[must_use]
    pub fn rules_for(&self, node: &str) -> PolicyRules {
        let mut rules = PolicyRules::default();
        if self.policies.is_empty() {
            return rules;
        }
        rules.egress_to_node = self.egress_to_node;
        for (name, pod) in self.pods.iter().filter(|(_, pod)| pod.node == node) {
            for direction in [Direction::Ingress, Direction::Egress] {
                let Some(allowances) = self.allowances(pod, direction, &mut rules.groups) else { continue };
                let pods = match direction {
                    Direction::Ingress => &mut rules.ingress,
                    Direction::Egress => &mut rules.egress,
                };
                pods.extend(self.addresses_of(name, pod).map(|ip| (ip, allowances.clone())));
            }
        }
        rules
    }

    /// None if the pod is open in this direction.
    fn allowances(
        &self,
        pod: &Member,
        direction: Direction,
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Option<Arc<[Allowance]>> {
        let selecting = self.selecting(pod, direction);
        let mut allowances = BTreeSet::new();
        for (policy, rules) in &selecting {
            for rule in *rules {
                for (peers, ports) in self.expand(rule, pod, direction, groups) {
                    allowances.insert(Allowance { policy: policy.name.clone(), peers, ports });
                }
            }
        }
        (!selecting.is_empty()).then(|| allowances.into_iter().collect())
    }

    /// Every pair of peers and ports that a rule of the pod allows.
    fn expand(
        &self,
        rule: &Rule,
        pod: &Member,
        direction: Direction,
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Vec<(Peers, Option<PortRange>)> {
        let peers: Vec<Option<&Peer>> = match &rule.peers {
            None => vec![None],
            Some(peers) => peers.iter().map(Some).collect(),
        };
        let mut pairs = Vec::new();
        for peer in peers {
            for builtin in self.builtins.iter().filter(|_| direction == Direction::Egress) {
                pairs.extend(self.to_builtin(rule, peer, builtin, groups));
            }
            let Some(ports) = &rule.ports else {
                pairs.push((self.peers(peer, groups), None));
                continue;
            };
            for port in ports {
                match (port, direction) {
                    (Port::Range(protocol, first, last), _) => {
                        let range = PortRange { protocol: *protocol, first: *first, last: *last };
                        pairs.push((self.peers(peer, groups), Some(range)));
                    }
                    (Port::Named(protocol, name), Direction::Ingress) => {
                        if let Some(number) = pod.ports.get(&(name.clone(), *protocol)) {
                            pairs.push((self.peers(peer, groups), Some(single(*protocol, *number))));
                        }
                    }
                    // The name means what each receiver says.
                    (Port::Named(protocol, name), Direction::Egress) => {
                        for (number, (group, members)) in self.by_port(peer, *protocol, name) {
                            groups.insert(group.clone(), members);
                            pairs.push((Peers::Group(group), Some(single(*protocol, number))));
                        }
                    }
                }
            }
        }
        pairs
    }

    /// What a peer of an egress rule allows of built-in DNS or ingress: their own ports of the nodes, and no others.
    fn to_builtin(
        &self,
        rule: &Rule,
        peer: Option<&Peer>,
        (name, builtin): (&String, &Builtin),
        groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    ) -> Vec<(Peers, Option<PortRange>)> {
        let pod = (&builtin.pod, self.labels_of(NAMESPACE));
        let group: Arc<str> = match peer {
            Some(Peer::Pods(pods)) if !pods.matches(pod.0, pod.1) => return Vec::new(),
            None | Some(Peer::Pods(_)) => format!("built-in {name}").into(),
            Some(Peer::Range { range, except }) => {
                format!("built-in {name} in {range} but {except:?}").into()
            }
        };
        let sockets =
            builtin.sockets.iter().filter(|at| rule.allows_port(Some(pod.0), at.protocol, at.pod_port));
        let pairs: Vec<_> = sockets
            .map(|at| (Peers::Group(group.clone()), Some(single(at.protocol, at.node_port))))
            .collect();
        if !pairs.is_empty() {
            let is_meant = |address: &IpAddr| peer.is_none_or(|peer| peer.is(*address, Some(pod)));
            groups
                .entry(group)
                .or_insert_with(|| builtin.addresses.iter().copied().filter(is_meant).collect());
        }
        pairs
    }

    fn peers(&self, peer: Option<&Peer>, groups: &mut BTreeMap<Arc<str>, BTreeSet<IpAddr>>) -> Peers {
        match peer {
            None => Peers::Anybody,
            Some(Peer::Range { range, except }) => Peers::Range { range: *range, except: except.clone() },
            Some(Peer::Pods(pods)) => {
                let members =
                    || self.members(pods).flat_map(|(name, pod)| self.addresses_of(name, pod)).collect();
                groups.entry(pods.key.clone()).or_insert_with(members);
                Peers::Group(pods.key.clone())
            }
        }
    }

    fn members<'a>(&'a self, peer: &'a PodPeer) -> Box<dyn Iterator<Item = (&'a String, &'a Member)> + 'a> {
        let matches = |(_, pod): &(&String, &Member)| peer.matches(pod, self.labels_of(&pod.namespace));
        match &peer.namespaces {
            None => Box::new(self.in_namespace(&peer.namespace).filter(matches)),
            Some(_) => Box::new(self.pods.iter().filter(matches)),
        }
    }

    /// The pods among the peers that have a port of this name, by its number.
    fn by_port(&self, peer: Option<&Peer>, protocol: Protocol, port: &str) -> BTreeMap<u16, Group> {
        let place = match peer {
            None => "anywhere".into(),
            Some(Peer::Pods(pods)) => pods.key.to_string(),
            Some(Peer::Range { range, except }) => format!("{range} but {except:?}"),
        };
        let pods: Box<dyn Iterator<Item = (&String, &Member)>> = match peer {
            Some(Peer::Pods(pods)) => self.members(pods),
            None | Some(Peer::Range { .. }) => Box::new(self.pods.iter()),
        };
        let mut groups: BTreeMap<u16, Group> = BTreeMap::new();
        for (name, pod) in pods {
            let Some(number) = pod.ports.get(&(port.to_owned(), protocol)) else { continue };
            let key = || (format!("{place}, port {port} ({protocol:?} {number})").into(), BTreeSet::new());
            let inside = |ip: &IpAddr| match peer {
                Some(Peer::Range { range, except }) => {
                    range.contains(ip) && !except.iter().any(|part| part.contains(ip))
                }
                _ => true,
            };
            groups.entry(*number).or_insert_with(key).1.extend(self.addresses_of(name, pod).filter(inside));
        }
        groups
    }
}

fn single(protocol: Protocol, number: u16) -> PortRange {
    PortRange { protocol, first: number, last: number }
}
