//! Support for several proxy replicas that serve one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointHints, ForNode};

/// The maximum number of addresses in a Gateway's status, minus one for its dedicated address.
const MAX_ADDRESSES: usize = 15;
/// The maximum number of endpoints in an EndpointSlice.
const MAX_ENDPOINTS: usize = 1000;

/// The replicas that serve the same cluster, and whether this proxy is their leader; see
/// [`IngressProxy::with_peers`](crate::IngressProxy::with_peers).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peers {
    /// Whether this proxy is the leader, which writes statuses, Events, Services and EndpointSlices.
    pub leads: bool,
    /// All proxies, including this one, keyed by node name. Only the leader needs them.
    pub nodes: BTreeMap<String, Peer>,
}

/// The proxy replica on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peer {
    /// The addresses on which the replica serves traffic.
    pub addresses: Vec<IpAddr>,
    /// Whether the replica is ready to receive traffic.
    pub ready: bool,
    /// The replica's latest [`confirmed_listeners`](crate::IngressProxy::confirmed_listeners). Default: `None`,
    /// Gateways do not wait for it. The leader's own entry must have `None`.
    pub confirmed_listeners: Option<BTreeSet<String>>,
}

impl Peers {
    /// Returns the first ready node that has yet to confirm a listener.
    pub(crate) fn first_unconfirmed(&self, id: &str) -> Option<&str> {
        let (node, _) = self.nodes.iter().find(|(_, peer)| peer.ready && peer.has_yet_to_confirm(id))?;
        Some(node.as_str())
    }

    /// Returns the addresses of the ready replicas, for Ingress and Gateway statuses.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let ready = self.nodes.values().filter(|peer| peer.ready);
        ready.flat_map(|peer| peer.addresses.iter().copied()).take(MAX_ADDRESSES).collect()
    }

    /// Returns the replicas as the `endpoints` of an EndpointSlice, in the IP family of `family_of`.
    pub(crate) fn endpoints(&self, family_of: IpAddr) -> Vec<Endpoint> {
        let endpoints = self.nodes.iter().filter_map(|(node, peer)| peer.endpoint(node, family_of));
        endpoints.take(MAX_ENDPOINTS).collect()
    }
}

impl Peer {
    fn has_yet_to_confirm(&self, id: &str) -> bool {
        self.confirmed_listeners.as_ref().is_some_and(|confirmed| !confirmed.contains(id))
    }

    /// Returns the replica as an endpoint, or `None` if it has no address in the IP family of `family_of`.
    fn endpoint(&self, node: &str, family_of: IpAddr) -> Option<Endpoint> {
        let address = self.addresses.iter().find(|address| address.is_ipv4() == family_of.is_ipv4())?;

        // The hint makes each node use its own proxy, so the ports need not be open to other nodes.
        let hints =
            EndpointHints { for_nodes: Some(vec![ForNode { name: node.to_owned() }]), for_zones: None };
        Some(Endpoint {
            addresses: vec![address.to_string()],
            conditions: Some(EndpointConditions { ready: Some(self.ready), ..EndpointConditions::default() }),
            node_name: Some(node.to_owned()),
            hints: Some(hints),
            ..Endpoint::default()
        })
    }
}
