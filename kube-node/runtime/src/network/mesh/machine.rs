//! Extracts the Node fields that routing between nodes needs.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::publish::NodeAnnotations;
use super::{EXTERNAL_IPS_ANNOTATION, nat};
use crate::network::family::IpFamily;

/// The `containerRuntimeVersion` prefix of the simulated runtime, whose pods need no routes.
const FAKE_RUNTIME_PREFIX: &str = "fake://";

/// A node's IPv4 address and pod CIDRs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MeshNode {
    /// The node IP that other nodes connect to.
    pub address: Ipv4Addr,
    /// The node's pod CIDRs.
    pub ranges: Vec<Ipv4Net>,
    /// The Node's creation timestamp. If pod CIDRs conflict, the oldest node wins; `None` counts as oldest.
    pub created: Option<Timestamp>,
}

impl MeshNode {
    /// Creates a node's routing information from its node IP and pod CIDRs.
    #[must_use]
    pub fn new(address: Ipv4Addr, ranges: Vec<Ipv4Net>) -> Self {
        Self { address, ranges, created: None }
    }

    /// Reads a Node's first IPv4 `InternalIP` and its IPv4 pod CIDRs. Returns `None` until it has both, and
    /// for a node that only simulates pods.
    #[must_use]
    pub fn of(node: &Node) -> Option<Self> {
        let MeshPeer { address: IpAddr::V4(address), ranges, created, .. } =
            MeshPeer::from_node(node, IpFamily::V4)?
        else {
            return None;
        };
        let ranges = ranges
            .into_iter()
            .filter_map(|range| if let IpNet::V4(range) = range { Some(range) } else { None });
        Some(Self { address, ranges: ranges.collect(), created })
    }
}

/// A node's IP and pod CIDRs in one IP family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MeshPeer {
    pub(super) address: IpAddr,
    pub(super) external_ip: Option<IpAddr>,
    pub(super) is_behind_nat: bool,
    pub(super) ranges: Vec<IpNet>,
    pub(super) created: Option<Timestamp>,
    pub(super) uid: String,
    pub(super) is_ready: bool,
    pub(super) annotations: NodeAnnotations,
}

/// The nodes of one IP family, by name.
pub(super) type MeshPeers = BTreeMap<String, MeshPeer>;

impl From<&MeshNode> for MeshPeer {
    fn from(machine: &MeshNode) -> Self {
        let ranges = machine.ranges.iter().copied().map(IpNet::V4).collect();
        Self { created: machine.created, ..Self::new(machine.address.into(), ranges) }
    }
}

impl MeshPeer {
    pub(super) fn new(address: IpAddr, ranges: Vec<IpNet>) -> Self {
        Self {
            address,
            ranges,
            created: None,
            external_ip: None,
            is_behind_nat: false,
            uid: String::new(),
            is_ready: true,
            annotations: NodeAnnotations::default(),
        }
    }

    /// Returns `None` until the Node has both an `InternalIP` and a pod CIDR in this IP family.
    pub(super) fn from_node(node: &Node, family: IpFamily) -> Option<Self> {
        let spec = node.spec.as_ref()?;
        let status = node.status.as_ref()?;
        if status
            .node_info
            .as_ref()
            .is_some_and(|info| info.container_runtime_version.starts_with(FAKE_RUNTIME_PREFIX))
        {
            return None;
        }

        let address = status
            .addresses
            .iter()
            .flatten()
            .filter(|address| address.type_ == "InternalIP")
            .filter_map(|address| address.address.parse().ok())
            .find(|address| family.matches(*address) && is_valid_node_ip(*address))?;

        let cidrs = spec.pod_cidrs.as_deref().unwrap_or(spec.pod_cidr.as_slice());
        let cidrs: Vec<IpNet> = cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect();
        let ranges = family.filter_cidrs(&cidrs);
        if ranges.is_empty() {
            return None;
        }

        let created = node.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let mut conditions = status.conditions.iter().flatten();
        let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
        Some(Self {
            address,
            ranges,
            created,
            external_ip: external_ip(node, family),
            is_behind_nat: node.labels().get(nat::TUNNEL_LABEL).is_some_and(|value| value == "true"),
            uid: node.metadata.uid.clone().unwrap_or_default(),
            is_ready,
            annotations: NodeAnnotations::of(node),
        })
    }
}

/// Returns the IPs of a node that runs real pods.
pub(in crate::network) fn node_ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    IpFamily::BOTH.into_iter().filter_map(|family| Some(MeshPeer::from_node(node, family)?.address))
}

fn external_ip(node: &Node, family: IpFamily) -> Option<IpAddr> {
    let listed = node.annotations().get(EXTERNAL_IPS_ANNOTATION)?.split(',');
    listed.filter_map(|ip| ip.parse().ok()).find(|ip| family.matches(*ip) && is_valid_node_ip(*ip))
}

fn is_valid_node_ip(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(spec: &Value, status: &Value, expected: &str) {
        let node = serde_json::from_value(json!({"spec": spec, "status": status})).unwrap();
        let found = MeshNode::of(&node).map(|machine| {
            let ranges: Vec<_> = machine.ranges.iter().map(ToString::to_string).collect();
            format!("{} {}", machine.address, ranges.join(" "))
        });
        assert_eq!(found.unwrap_or_default(), expected, "{spec} {status}");
    }

    #[test]
    fn mesh_peer_requires_internal_ip_and_pod_cidr() {
        let spec = json!({"podCIDR": "10.1.2.0/24", "podCIDRs": ["10.1.2.0/24", "fd00:2::/64"]});
        let address = |kind: &str, address: &str| json!({"type": kind, "address": address});
        let at = |addresses: Value| json!({"addresses": addresses});
        let usual = at(json!([
            address("Hostname", "n2"),
            address("ExternalIP", "203.0.113.9"),
            address("InternalIP", "fd00::2"),
            address("InternalIP", "192.0.2.2"),
        ]));
        check(&spec, &usual, "192.0.2.2 10.1.2.0/24");
        check(&json!({"podCIDR": "10.1.2.9/24"}), &usual, "192.0.2.2 10.1.2.0/24");
        check(&json!({}), &usual, "");
        check(&json!({"podCIDRs": ["fd00:2::/64"]}), &usual, "");
        check(&spec, &json!({}), "");
        check(&spec, &at(json!([address("InternalIP", "127.0.0.1")])), "");
    }

    #[test]
    fn mesh_ignores_simulated_nodes() {
        let info = |runtime: &str| {
            json!({"architecture": "", "bootID": "", "containerRuntimeVersion": runtime, "kernelVersion": "", "kubeProxyVersion": "",
                "kubeletVersion": "", "machineID": "", "operatingSystem": "", "osImage": "", "systemUUID": ""})
        };
        let spec = json!({"podCIDR": "10.1.2.0/24"});
        let addresses = json!([{"type": "InternalIP", "address": "192.0.2.2"}]);
        check(&spec, &json!({"addresses": addresses, "nodeInfo": info("fake://1")}), "");
        check(&spec, &json!({"addresses": addresses, "nodeInfo": info("cri://1")}), "192.0.2.2 10.1.2.0/24");
    }
}
