//! NetworkPolicies, parsed for evaluation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::core::{Selector, SelectorExt};

use super::pod_info::PodInfo;
use super::sync::RuleLimit;
use crate::Protocol;
use crate::limits::Rejection;
use crate::ruleset::PortRange;

/// The length of a selector that costs as much as one rule.
const SELECTOR_BYTES_PER_RULE: usize = 1024;

pub(super) type Labels = BTreeMap<String, String>;

/// A parsed NetworkPolicy.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ParsedPolicy {
    /// The policy's `namespace/name`.
    pub(super) name: Arc<str>,
    pub(super) uid: Option<String>,
    /// Whether the ingress rules depend on the ports of the selected pod.
    pub(super) has_named_ingress_ports: bool,
    pub(super) namespace: String,
    /// The `podSelector`. `None` means that it is invalid, and selects every pod so that the policy fails closed.
    selector: Option<Selector>,
    /// The ingress rules, or `None` if `policyTypes` excludes that direction. Likewise for `egress`.
    pub(super) ingress: Option<Vec<ParsedRule>>,
    pub(super) egress: Option<Vec<ParsedRule>>,
}

/// An ingress or egress rule: allows traffic that matches one of the peers and one of the ports. `None`
/// matches anything.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ParsedRule {
    pub(super) peers: Option<Vec<RulePeer>>,
    pub(super) ports: Option<BTreeSet<RulePort>>,
}

/// A `NetworkPolicyPeer`: selected pods or an `ipBlock`.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum RulePeer {
    Pods(PodPeer),
    IpBlock { range: IpNet, except: Arc<[IpNet]> },
}

/// A peer that selects pods by pod and namespace labels.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct PodPeer {
    /// A canonical key, equal for peers with the same selectors and scope.
    pub(super) key: Arc<str>,
    /// The policy's namespace, used when there is no `namespaceSelector`.
    pub(super) namespace: String,
    pub(super) namespaces: Option<Selector>,
    pub(super) pods: Selector,
}

/// A pod at the other end of a connection.
#[derive(Clone, Copy)]
pub(super) struct PeerPod<'a> {
    pub(super) info: &'a PodInfo,
    pub(super) namespace_labels: &'a Labels,
}

/// A `NetworkPolicyPort`: a port range or a named port of one protocol.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RulePort {
    Range(PortRange),
    /// A named port, resolved on the destination pod.
    Named(Protocol, String),
}

impl ParsedPolicy {
    pub(super) fn from_network_policy(policy: &NetworkPolicy) -> Self {
        let namespace = policy.metadata.namespace.clone().unwrap_or_default();
        let name = format!("{namespace}/{}", policy.metadata.name.as_deref().unwrap_or_default());
        let mut spec = policy.spec.clone().unwrap_or_default();

        let mut ingress = None;
        if applies_to_ingress(&spec) {
            let rules = spec.ingress.take().unwrap_or_default().into_iter();
            ingress = Some(
                rules.map(|rule| ParsedRule::new(rule.from, rule.ports, &namespace)).collect::<Vec<_>>(),
            );
        }
        let mut egress = None;
        if applies_to_egress(&spec) {
            let rules = spec.egress.take().unwrap_or_default().into_iter();
            egress = Some(rules.map(|rule| ParsedRule::new(rule.to, rule.ports, &namespace)).collect());
        }

        Self {
            name: name.into(),
            selector: parse_selector(spec.pod_selector.unwrap_or_default()),
            uid: policy.metadata.uid.clone(),
            has_named_ingress_ports: ingress.iter().flatten().any(ParsedRule::has_named_port),
            ingress,
            egress,
            namespace,
        }
    }

    pub(super) fn object_ref(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("networking.k8s.io/v1".into()),
            kind: Some("NetworkPolicy".into()),
            namespace: Some(self.namespace.clone()),
            name: self.name.split_once('/').map(|(_, name)| name.to_owned()),
            uid: self.uid.clone(),
            ..ObjectReference::default()
        }
    }

    pub(super) fn describe_oversized(&self, node: &str, limit: RuleLimit) -> Rejection {
        let remedy = match limit {
            RuleLimit::Configured(_) => "",
            RuleLimit::SendBuffer(_) => "; raise net.core.wmem_max on the node to allow more",
        };
        let message = format!(
            "isolates pods on node {node} but allows them nothing: the peers, exceptions and ports of this namespace's \
             policies multiply to more than {} rules{remedy}",
            limit.rules()
        );
        Rejection { object: self.object_ref(), message }
    }

    pub(super) fn selects(&self, pod: &PodInfo) -> bool {
        pod.namespace == self.namespace
            && self.selector.as_ref().is_none_or(|selector| selector.matches(&pod.labels))
    }
}

/// The API server defaults `policyTypes`. Without it, every policy applies to ingress.
fn applies_to_ingress(spec: &NetworkPolicySpec) -> bool {
    match spec.policy_types.as_deref() {
        None | Some([]) => true,
        Some(types) => types.iter().any(|name| name == "Ingress"),
    }
}

/// Without `policyTypes`, a policy applies to egress if it has such rules.
fn applies_to_egress(spec: &NetworkPolicySpec) -> bool {
    match spec.policy_types.as_deref() {
        None | Some([]) => spec.egress.as_ref().is_some_and(|rules| !rules.is_empty()),
        Some(types) => types.iter().any(|name| name == "Egress"),
    }
}

fn parse_selector(labels: LabelSelector) -> Option<Selector> {
    Selector::try_from(labels).ok()
}

impl ParsedRule {
    fn new(
        peers: Option<Vec<NetworkPolicyPeer>>,
        ports: Option<Vec<NetworkPolicyPort>>,
        namespace: &str,
    ) -> Self {
        // Check for empty lists, which match everything, before dropping invalid entries, so that an
        // all-invalid list matches nothing.
        let peers = peers.filter(|peers| !peers.is_empty());
        let ports = ports.filter(|ports| !ports.is_empty());
        Self {
            peers: peers
                .map(|peers| peers.into_iter().filter_map(|peer| RulePeer::parse(peer, namespace)).collect()),
            ports: ports.map(|ports| ports.into_iter().filter_map(RulePort::parse).collect()),
        }
    }

    /// Estimates the number of compiled rules, apart from what depends on the cluster's pods.
    pub(super) fn size(&self) -> usize {
        let peers = self.peers.as_ref().map_or(1, |peers| peers.iter().map(RulePeer::size).sum());
        peers.saturating_mul(self.ports.as_ref().map_or(1, |ports| ports.len().max(1)))
    }

    fn has_named_port(&self) -> bool {
        self.ports.iter().flatten().any(|port| matches!(port, RulePort::Named(..)))
    }

    /// Whether the rule allows an address, which belongs to `pod` if it is a pod's.
    pub(super) fn allows_peer(&self, address: IpAddr, pod: Option<PeerPod<'_>>) -> bool {
        self.peers.as_ref().is_none_or(|peers| peers.iter().any(|allowed| allowed.matches(address, pod)))
    }

    pub(super) fn allows_port(&self, receiver: Option<&PodInfo>, protocol: Protocol, port: u16) -> bool {
        self.ports
            .as_ref()
            .is_none_or(|ports| ports.iter().any(|allowed| allowed.matches(receiver, protocol, port)))
    }
}

impl RulePeer {
    /// Returns the cost of a compiled rule for this peer. A long selector counts more, since it names the rule's group.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Pods(peer) => 1 + peer.key.len() / SELECTOR_BYTES_PER_RULE,
            Self::IpBlock { except, .. } => 1 + except.len(),
        }
    }

    /// Returns `None` for an invalid peer, which matches nothing.
    fn parse(peer: NetworkPolicyPeer, namespace: &str) -> Option<Self> {
        if let Some(block) = peer.ip_block {
            return Self::from_ip_block(&block);
        }
        let namespaces = match peer.namespace_selector {
            Some(labels) => Some(parse_selector(labels)?),
            None => None,
        };
        if namespaces.is_none() && peer.pod_selector.is_none() {
            return None;
        }
        let pods = parse_selector(peer.pod_selector.unwrap_or_default())?;
        let scope = match &namespaces {
            Some(selector) => format!("namespaces ({selector})"),
            None => format!("namespace {namespace}"),
        };
        let key = format!("{scope}, pods ({pods})").into();
        Some(Self::Pods(PodPeer { key, namespace: namespace.to_owned(), namespaces, pods }))
    }

    fn from_ip_block(block: &IPBlock) -> Option<Self> {
        let range: IpNet = block.cidr.trim().parse().ok()?;
        let except = block.except.iter().flatten();
        // An invalid `except` entry could mean any part of the CIDR, so the whole block is dropped.
        let except = except.map(|part| part.trim().parse::<IpNet>()).collect::<Result<Vec<_>, _>>().ok()?;
        Some(Self::IpBlock { range: range.trunc(), except: except.iter().map(IpNet::trunc).collect() })
    }

    pub(super) fn matches(&self, address: IpAddr, pod: Option<PeerPod<'_>>) -> bool {
        match self {
            Self::Pods(peer) => pod.is_some_and(|pod| peer.matches(pod.info, pod.namespace_labels)),
            Self::IpBlock { range, except } => {
                range.contains(&address) && !except.iter().any(|part| part.contains(&address))
            }
        }
    }
}

impl PodPeer {
    /// Whether this peer selects `pod`, given the labels of the pod's namespace.
    pub(super) fn matches(&self, pod: &PodInfo, namespace: &Labels) -> bool {
        let namespace_matches = match &self.namespaces {
            Some(selector) => selector.matches(namespace),
            None => pod.namespace == self.namespace,
        };
        namespace_matches && self.pods.matches(&pod.labels)
    }
}

impl RulePort {
    fn parse(port: NetworkPolicyPort) -> Option<Self> {
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        match port.port {
            None => Some(Self::Range(PortRange { protocol, first: 0, last: u16::MAX })),
            Some(IntOrString::String(name)) => Some(Self::Named(protocol, name)),
            Some(IntOrString::Int(first)) => {
                let last = port.end_port.unwrap_or(first);
                Some(Self::Range(PortRange {
                    protocol,
                    first: port_number(first)?,
                    last: port_number(last)?,
                }))
            }
        }
    }

    fn matches(&self, receiver: Option<&PodInfo>, flow_protocol: Protocol, port: u16) -> bool {
        match self {
            Self::Range(range) => range.contains(flow_protocol, port),
            Self::Named(protocol, name) => {
                let Some(receiver) = receiver else { return false };
                *protocol == flow_protocol
                    && receiver.ports.get(&(name.clone(), flow_protocol)) == Some(&port)
            }
        }
    }
}

fn port_number(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|number| *number > 0)
}
