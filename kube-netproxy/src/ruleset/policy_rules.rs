//! Compiled NetworkPolicy rules, which a [`crate::policy::PolicyDataplane`] enforces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::{Flow, IngressProxyRules, Protocol};

/// The compiled network policy rules for the pods of one node. A pod without an entry is non-isolated in that
/// direction.
///
/// Traffic from a pod to itself, traffic from its node, and established connections are always allowed, except for
/// those of the built-in ingress proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PolicyRules {
    /// The allowed ingress traffic, by pod IP.
    pub ingress: BTreeMap<IpAddr, Arc<[AllowRule]>>,
    /// The allowed egress traffic, by pod IP. It also applies to traffic from a pod to its own node.
    pub egress: BTreeMap<IpAddr, Arc<[AllowRule]>>,
    /// The addresses of each [`Peers::Group`].
    pub groups: BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    /// The rules that replace `ingress` for the traffic of the built-in ingress proxy. A dataplane may ignore them only
    /// in a cluster whose nodes do not run that proxy.
    pub ingress_proxy: IngressProxyRules,
}

/// One allow rule: the peers and ports that a policy permits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct AllowRule {
    /// The policy that this rule comes from, as `namespace/name`.
    pub policy: Arc<str>,
    /// The allowed peers.
    pub peers: Peers,
    /// The destination ports; `None` allows all traffic, including protocols without ports.
    pub ports: Option<PortRange>,
}

/// The peers that a rule allows.
#[doc(alias = "NetworkPolicyPeer")]
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Peers {
    /// Any address.
    Anybody,
    /// A group of pods, by its key in [`PolicyRules::groups`].
    Group(Arc<str>),
    /// An `ipBlock`.
    #[doc(alias = "ipBlock")]
    Range {
        /// The CIDR.
        range: IpNet,
        /// The excluded CIDRs.
        except: Arc<[IpNet]>,
    },
}

/// An inclusive range of ports of one protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct PortRange {
    /// The protocol.
    pub protocol: Protocol,
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
}

impl PortRange {
    pub(crate) fn contains(self, protocol: Protocol, port: u16) -> bool {
        self.protocol == protocol && (self.first..=self.last).contains(&port)
    }
}

impl PolicyRules {
    /// Whether no pod is isolated.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ingress.is_empty() && self.egress.is_empty()
    }

    /// Whether these rules allow a new connection. Only the policies of pods on this node are considered.
    #[must_use]
    pub fn allows(&self, flow: &Flow) -> bool {
        if flow.from == flow.to {
            return true;
        }
        let may_send = self.egress.get(&flow.from).is_none_or(|rules| self.any_allows(rules, flow.to, flow));
        may_send && self.ingress.get(&flow.to).is_none_or(|rules| self.any_allows(rules, flow.from, flow))
    }

    /// Whether one of an isolated pod's rules allows `peer` and the flow's port.
    fn any_allows(&self, rules: &[AllowRule], peer: IpAddr, flow: &Flow) -> bool {
        rules.iter().any(|rule| {
            self.peers_contain(&rule.peers, peer)
                && rule.ports.is_none_or(|ports| ports.contains(flow.protocol, flow.port))
        })
    }

    fn peers_contain(&self, peers: &Peers, address: IpAddr) -> bool {
        match peers {
            Peers::Anybody => true,
            Peers::Group(name) => self.groups.get(name).is_some_and(|group| group.contains(&address)),
            Peers::Range { range, except } => {
                range.contains(&address) && !except.iter().any(|part| part.contains(&address))
            }
        }
    }
}
