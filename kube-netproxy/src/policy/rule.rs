//! A NetworkPolicy as a value that can be asked.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::core::{Selector, SelectorExt};

use super::member::Member;
use crate::Protocol;

pub(super) type Labels = BTreeMap<String, String>;

/// One policy.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Policy {
    /// `namespace/name`.
    pub(super) name: Arc<str>,
    pub(super) namespace: String,
    /// None selects every pod: the selector makes no sense, and nothing may be open by mistake.
    selector: Option<Selector>,
    /// None where the policy is not about that direction.
    pub(super) ingress: Option<Vec<Rule>>,
    pub(super) egress: Option<Vec<Rule>>,
}

/// Allows what comes from (or goes to) one of the peers and has one of the ports; none of either means any.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Rule {
    pub(super) peers: Option<Vec<Peer>>,
    pub(super) ports: Option<Vec<Port>>,
}

/// Somebody on the other side.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Peer {
    Pods(PodPeer),
    Range { range: IpNet, except: Arc<[IpNet]> },
}

/// Pods by labels.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct PodPeer {
    /// The same for the same pods.
    pub(super) key: Arc<str>,
    /// The policy's namespace, which counts where there is no selector of namespaces.
    pub(super) namespace: String,
    pub(super) namespaces: Option<Selector>,
    pub(super) pods: Selector,
}

/// Ports of one protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Port {
    Range(Protocol, u16, u16),
    /// As the receiving pod calls it.
    Named(Protocol, String),
}

impl Policy {
    pub(super) fn of(policy: &NetworkPolicy) -> Self {
        let namespace = policy.metadata.namespace.clone().unwrap_or_default();
        let name = format!("{namespace}/{}", policy.metadata.name.as_deref().unwrap_or_default());
        let spec = policy.spec.clone().unwrap_or_default();
        let (about_ingress, about_egress) = directions(&spec);
        let ingress =
            spec.ingress.into_iter().flatten().map(|rule| Rule::of(rule.from, rule.ports, &namespace));
        let egress = spec.egress.into_iter().flatten().map(|rule| Rule::of(rule.to, rule.ports, &namespace));
        Self {
            name: name.into(),
            selector: selector(spec.pod_selector.unwrap_or_default()),
            ingress: about_ingress.then(|| ingress.collect()),
            egress: about_egress.then(|| egress.collect()),
            namespace,
        }
    }

    pub(super) fn selects(&self, pod: &Member) -> bool {
        let matches = |selector: &Selector| selector.matches(&pod.labels);
        pod.namespace == self.namespace && self.selector.as_ref().is_none_or(matches)
    }
}

/// Whether a policy is about ingress and about egress. The API server writes it out; without that the rules tell.
fn directions(spec: &NetworkPolicySpec) -> (bool, bool) {
    match spec.policy_types.as_deref() {
        None | Some([]) => (true, spec.egress.as_ref().is_some_and(|rules| !rules.is_empty())),
        Some(types) => {
            let has = |wanted: &str| types.iter().any(|name| name == wanted);
            (has("Ingress"), has("Egress"))
        }
    }
}

fn selector(labels: LabelSelector) -> Option<Selector> {
    Selector::try_from(labels).ok()
}

impl Rule {
    fn of(
        peers: Option<Vec<NetworkPolicyPeer>>,
        ports: Option<Vec<NetworkPolicyPort>>,
        namespace: &str,
    ) -> Self {
        // What makes no sense is left out, but does not make an empty list of it, which would mean everything.
        let peers = peers.filter(|peers| !peers.is_empty());
        let ports = ports.filter(|ports| !ports.is_empty());
        Self {
            peers: peers
                .map(|peers| peers.into_iter().filter_map(|peer| Peer::of(peer, namespace)).collect()),
            ports: ports.map(|ports| ports.into_iter().filter_map(Port::of).collect()),
        }
    }

    /// Whether it allows a peer with this address, which may be that of a pod, and this port of the receiver.
    pub(super) fn allows(
        &self,
        peer: (IpAddr, Option<(&Member, &Labels)>),
        receiver: Option<&Member>,
        protocol: Protocol,
        port: u16,
    ) -> bool {
        self.peers.as_ref().is_none_or(|peers| peers.iter().any(|wanted| wanted.is(peer.0, peer.1)))
            && self.allows_port(receiver, protocol, port)
    }

    pub(super) fn allows_port(&self, receiver: Option<&Member>, protocol: Protocol, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|ports| ports.iter().any(|wanted| wanted.is(receiver, protocol, port)))
    }
}

impl Peer {
    fn of(peer: NetworkPolicyPeer, namespace: &str) -> Option<Self> {
        if let Some(block) = peer.ip_block {
            return Self::range(&block);
        }
        let namespaces = match peer.namespace_selector {
            Some(labels) => Some(selector(labels)?),
            None => None,
        };
        if namespaces.is_none() && peer.pod_selector.is_none() {
            return None;
        }
        let pods = selector(peer.pod_selector.unwrap_or_default())?;
        let place = match &namespaces {
            Some(selector) => format!("namespaces ({selector})"),
            None => format!("namespace {namespace}"),
        };
        let key = format!("{place}, pods ({pods})").into();
        Some(Self::Pods(PodPeer { key, namespace: namespace.to_owned(), namespaces, pods }))
    }

    fn range(block: &IPBlock) -> Option<Self> {
        let range: IpNet = block.cidr.trim().parse().ok()?;
        let except = block.except.iter().flatten();
        // An exception that cannot be read could be any part of the range.
        let except = except.map(|part| part.trim().parse::<IpNet>()).collect::<Result<Vec<_>, _>>().ok()?;
        Some(Self::Range { range: range.trunc(), except: except.iter().map(IpNet::trunc).collect() })
    }

    pub(super) fn is(&self, address: IpAddr, pod: Option<(&Member, &Labels)>) -> bool {
        match self {
            Self::Pods(peer) => pod.is_some_and(|(pod, namespace)| peer.matches(pod, namespace)),
            Self::Range { range, except } => {
                range.contains(&address) && !except.iter().any(|part| part.contains(&address))
            }
        }
    }
}

impl PodPeer {
    /// Whether a pod is meant, whose namespace has these labels.
    pub(super) fn matches(&self, pod: &Member, namespace: &Labels) -> bool {
        let there = match &self.namespaces {
            Some(selector) => selector.matches(namespace),
            None => pod.namespace == self.namespace,
        };
        there && self.pods.matches(&pod.labels)
    }
}

impl Port {
    fn of(port: NetworkPolicyPort) -> Option<Self> {
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        let number = |number: i32| u16::try_from(number).ok().filter(|number| *number > 0);
        match port.port {
            None => Some(Self::Range(protocol, 0, u16::MAX)),
            Some(IntOrString::String(name)) => Some(Self::Named(protocol, name)),
            Some(IntOrString::Int(first)) => {
                let first = number(first)?;
                Some(Self::Range(protocol, first, port.end_port.map_or(Some(first), number)?))
            }
        }
    }

    fn is(&self, receiver: Option<&Member>, wanted: Protocol, port: u16) -> bool {
        match self {
            Self::Range(protocol, first, last) => *protocol == wanted && (*first..=*last).contains(&port),
            Self::Named(protocol, name) => {
                let numbers = receiver.map(|pod| &pod.ports);
                *protocol == wanted && numbers.and_then(|all| all.get(&(name.clone(), wanted))) == Some(&port)
            }
        }
    }
}
