//! Several proxies that serve one cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};

/// The most addresses that a Gateway's status may have, less its own.
const MOST_ADDRESSES: usize = 15;
/// The most endpoints that an EndpointSlice may have.
const MOST_ENDPOINTS: usize = 1000;

/// What a proxy knows of those that serve the same cluster; see [`IngressProxy::among`](crate::IngressProxy::among).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peers {
    /// Whether this proxy is the one that writes statuses, Events, Services and EndpointSlices.
    pub leads: bool,
    /// All proxies by the names of their nodes, this one too. Only the one that leads needs them.
    pub nodes: BTreeMap<String, Peer>,
}

/// The proxy of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peer {
    /// Where it answers.
    pub addresses: Vec<IpAddr>,
    /// Whether clients are sent there.
    pub ready: bool,
}

impl Peers {
    /// What statuses name.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let ready = self.nodes.values().filter(|peer| peer.ready);
        ready.flat_map(|peer| peer.addresses.iter().copied()).take(MOST_ADDRESSES).collect()
    }

    /// Endpoints in the IP family of `like`. By their hints each node delivers to its own proxy, so that no port has to be open to others.
    pub(crate) fn endpoints(&self, like: IpAddr) -> Value {
        let endpoint = |(node, peer): (&String, &Peer)| {
            let address = peer.addresses.iter().find(|address| address.is_ipv4() == like.is_ipv4())?;
            Some(json!({"addresses": [address], "conditions": {"ready": peer.ready}, "nodeName": node,
                "hints": {"forNodes": [{"name": node}]}}))
        };
        self.nodes.iter().filter_map(endpoint).take(MOST_ENDPOINTS).collect()
    }
}
