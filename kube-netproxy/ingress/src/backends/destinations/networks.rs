//! Tells which addresses belong to the cluster's pods and Services.

use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, NodeSpec, NodeStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_ctrl_informer::{ReadError, decode};
use serde_json::value::RawValue;

use super::DestinationInformers;
use super::index::cluster_ips;
use crate::config::Config;

/// The cluster's networks, as configured or as far as its objects tell.
#[derive(Debug, Default)]
pub(super) struct ClusterNetworks {
    /// Sorted and without overlaps.
    known: Vec<IpNet>,
    doubt: Doubt,
}

/// The addresses outside the known networks that may still be those of pods.
#[derive(Debug, Default)]
enum Doubt {
    #[default]
    None,
    /// A network plugin may ignore the Nodes' pod CIDRs, and assign addresses from a pool of its own.
    PrivateAddresses,
    /// The Nodes are not listed, or have no pod CIDRs.
    AllAddresses,
}

impl ClusterNetworks {
    pub(super) fn new(caches: &DestinationInformers, config: &Config) -> Self {
        if !config.learns_cluster_networks() {
            return Self::of(&config.cluster_networks, Doubt::None);
        }

        let mut known = Vec::<IpNet>::new();
        for node in caches.nodes.list() {
            let cidrs = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
            known.extend(cidrs.filter_map(|cidr| cidr.parse::<IpNet>().ok()));
        }
        let has_pod_cidrs = caches.nodes.is_synced() && !known.is_empty();

        // The rest of the Service CIDRs leads nowhere.
        for service in caches.services.list() {
            known.extend(cluster_ips(&service).map(IpNet::from));
        }
        Self::of(&known, if has_pod_cidrs { Doubt::PrivateAddresses } else { Doubt::AllAddresses })
    }

    fn of(networks: &Vec<IpNet>, doubt: Doubt) -> Self {
        let mut known = IpNet::aggregate(networks);
        known.sort_unstable();
        Self { known, doubt }
    }

    /// Whether an address is known to be in the cluster's networks.
    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        let after = self.known.partition_point(|network| network.network() <= ip);
        self.known[..after].last().is_some_and(|network| network.contains(&ip))
    }

    /// Whether an address is in the cluster's networks, or cannot be ruled out.
    pub(super) fn may_contain(&self, ip: IpAddr) -> bool {
        match self.doubt {
            Doubt::None => self.contains(ip),
            Doubt::PrivateAddresses => is_private(ip) || self.contains(ip),
            Doubt::AllAddresses => true,
        }
    }
}

/// Whether an address is private (RFC 1918, RFC 4193) or shared (RFC 6598).
fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, _, _]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Decodes only a Node's pod CIDRs and addresses, so that its heartbeats change nothing but the resource version.
pub(crate) fn decode_node_networks(text: &RawValue) -> Result<Node, ReadError> {
    let Node { metadata, spec, status } = decode(text)?;
    let ObjectMeta { name, uid, resource_version, .. } = metadata;
    Ok(Node {
        metadata: ObjectMeta { name, uid, resource_version, ..ObjectMeta::default() },
        spec: spec.map(|spec| NodeSpec { pod_cidrs: spec.pod_cidrs, ..NodeSpec::default() }),
        status: status.map(|status| NodeStatus { addresses: status.addresses, ..NodeStatus::default() }),
    })
}
