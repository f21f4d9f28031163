//! The nftables rules for traffic between nodes.

use std::collections::BTreeSet;

use ipnet::IpNet;
use kube_node_seam::Result;
use parking_lot::Mutex;

use super::entry::TunnelDevice;
use super::health::Path;
use super::machine::MeshPeers;
use super::plan::DesiredRoutes;
use super::probe;
use super::{MeshConfig, Mode};
use crate::network::family::IpFamily;
use crate::network::filter::{self, DesiredNftTable, NftRules};
use crate::network::link::HostNetns;
use crate::network::nft::{self, AddressSet, NetfilterHook, NftExpressions};

/// The name of the mesh's nftables table.
const TABLE: &str = "kube-mesh";
const HOOKS: [NetfilterHook; 5] = [
    NetfilterHook::PreroutingFilter,
    NetfilterHook::Input,
    NetfilterHook::Forward,
    NetfilterHook::PostroutingFilter,
    NetfilterHook::Postrouting,
];
/// The name of the nftables set of node IPs.
const NODE_IP_SET: &str = "machines";

/// The desired sets and rules of the mesh's nftables table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DesiredRuleset {
    sets: Vec<AddressSet>,
    rules: NftRules,
}

/// The last state applied to the nftables table, or `None` if it is unknown.
#[derive(Debug, Default)]
pub(super) struct MeshNftTable(Mutex<Option<DesiredRuleset>>);

impl MeshNftTable {
    /// Ensures that the kernel has these rules, restoring them if they were removed externally. With no
    /// rules, the table is deleted.
    pub(super) fn apply(&self, config: &MeshConfig, family: IpFamily, desired: DesiredRuleset) -> Result<()> {
        let mut applied = self.0.lock();
        let host = host_netns(config);
        if applied.as_ref() == Some(&desired) {
            // Another program may have flushed the table since, which the number of its rules reveals.
            let is_intact =
                desired.rules.is_empty() || filter::count_rules(&host, family, TABLE)? == desired.rules.len();
            if is_intact {
                return Ok(());
            }
        }

        // The table's contents count as unknown until the change has succeeded, so that a failure is retried.
        *applied = None;
        if !desired.rules.is_empty() {
            let hooks: Vec<_> =
                HOOKS.into_iter().filter(|hook| desired.rules.iter().any(|(used, _)| used == hook)).collect();
            filter::replace(&host, family, TABLE, &hooks, &desired.sets, &desired.rules)?;
        } else if let Err(error) = filter::remove(&host, family, TABLE) {
            // A kernel without nftables has no table to remove.
            tracing::debug!(%error, "failed to remove stale nftables rules");
        }
        *applied = Some(desired);
        Ok(())
    }

    /// Removes the table, even if another process created it.
    pub(super) fn remove(&self, config: &MeshConfig, family: IpFamily) -> Result<()> {
        *self.0.lock() = None;
        filter::remove(&host_netns(config), family, TABLE)
    }
}

fn host_netns(config: &MeshConfig) -> HostNetns {
    HostNetns { netns: config.host_netns.clone() }
}

/// Builds the desired rules: masquerading of local pod traffic that leaves the cluster (if enabled), and
/// the guards of the tunnel.
pub(super) fn rules(config: &MeshConfig, peers: &MeshPeers, plan: &DesiredRoutes) -> DesiredRuleset {
    let own = match peers.get(&config.node_name) {
        Some(own) if config.mode != Mode::None => own,
        _ => return DesiredRuleset::default(),
    };
    let family = IpFamily::from_address(own.address);

    // Without a configured cluster CIDR, the nodes' pod CIDRs stand in for it.
    let cluster: Vec<IpNet> = if config.cluster_cidrs.is_empty() {
        peers.values().flat_map(|peer| &peer.ranges).copied().collect()
    } else {
        family.filter_cidrs(&config.cluster_cidrs)
    };

    let mut desired = DesiredRuleset::default();
    match plan.tunnel {
        Some(TunnelDevice::Vxlan(_)) => {
            let addresses: BTreeSet<_> = peers.values().map(|peer| peer.address).collect();
            desired.sets.push(AddressSet { name: NODE_IP_SET, addresses: addresses.into_iter().collect() });

            let tunnel = config.vxlan_name(family);
            desired.rules = direct_probe_guard(&tunnel, &own.ranges);
            desired.rules.extend(vxlan_port_guard(family, config.port, &own.ranges, &cluster));

            // Replies to a socket that is bound to the node IP would bypass the tunnel.
            let from_node_ip = nft::source_in(own.address.into());
            let masquerade = [nft::output_interface(&tunnel), from_node_ip, nft::masquerade()].concat();
            desired.rules.push((NetfilterHook::Postrouting, masquerade));
        }
        Some(TunnelDevice::WireGuard { .. }) => {
            // Unlike the stand-in for the cluster CIDR, `remote_cidrs` has only pod CIDRs that passed validation.
            let remote = if config.cluster_cidrs.is_empty() { &plan.remote_cidrs } else { &cluster };
            desired.rules = wireguard_rules(&config.wireguard_name(family), &own.ranges, remote);
        }
        None => {}
    }
    if config.masquerade {
        let content = DesiredNftTable {
            family,
            pod_cidrs: own.ranges.clone(),
            cluster_cidrs: cluster,
            ..DesiredNftTable::default()
        };
        desired.rules.extend(filter::rules(&content));
    }
    desired
}

/// Drops direct probes and their replies that come through the tunnel, as they do from a node that does not see
/// this one as on-link. They would pass for a direct route that works in both directions.
fn direct_probe_guard(tunnel: &str, own: &[IpNet]) -> NftRules {
    let Some(pods) = own.first() else { return NftRules::new() };
    let to_probe_address = nft::destination_in(probe::address(*pods, Path::Direct).into());
    vec![(
        NetfilterHook::Input,
        [nft::input_interface(tunnel), to_probe_address, nft::drop_packet()].concat(),
    )]
}

/// Keeps the packets of remote pods off every interface but the tunnel, whatever the routes say. Also masquerades
/// packets from node IPs in the tunnel, since the other end accepts only this node's pod CIDRs as sources.
fn wireguard_rules(tunnel: &str, own: &[IpNet], remote: &[IpNet]) -> NftRules {
    let inbound = cleartext_guard(nft::input_interface(tunnel), nft::source_in, own, remote);
    let outbound = cleartext_guard(nft::output_interface(tunnel), nft::destination_in, own, remote);
    let mut rules = NftRules::new();
    rules.extend(inbound.into_iter().map(|rule| (NetfilterHook::PreroutingFilter, rule)));
    rules.extend(outbound.into_iter().map(|rule| (NetfilterHook::PostroutingFilter, rule)));

    for pods in own {
        let keep_source = [nft::output_interface(tunnel), nft::source_in(*pods), nft::accept()].concat();
        rules.push((NetfilterHook::Postrouting, keep_source));
    }
    rules.push((NetfilterHook::Postrouting, [nft::output_interface(tunnel), nft::masquerade()].concat()));
    rules
}

/// Drops the packets of one direction whose address is a remote pod's, unless they pass the tunnel.
fn cleartext_guard(
    in_tunnel: NftExpressions,
    address_in: fn(IpNet) -> NftExpressions,
    own: &[IpNet],
    remote: &[IpNet],
) -> Vec<NftExpressions> {
    let mut rules = vec![[in_tunnel, nft::accept()].concat()];
    // `remote` may be the whole cluster CIDR, which includes this node's.
    rules.extend(own.iter().map(|pods| [address_in(*pods), nft::accept()].concat()));
    rules.extend(remote.iter().map(|pods| [address_in(*pods), nft::drop_packet()].concat()));
    rules
}

/// Blocks pods from the VXLAN port on every node, and all non-nodes from the local one. Access to the port
/// allows sending to any pod from any address, bypassing NetworkPolicies.
fn vxlan_port_guard(family: IpFamily, port: u16, own: &[IpNet], cluster: &[IpNet]) -> NftRules {
    const UDP: u8 = 17;
    let mut rules = NftRules::new();
    // Accept early the vast majority of packets, which are not for the VXLAN port.
    for hook in [NetfilterHook::Input, NetfilterHook::Forward] {
        rules.extend(nft::to_other_port(UDP, port).map(|other| (hook, [other, nft::accept()].concat())));
    }

    // Drop packets from pod IPs before checking the set of node IPs, so that a node that claims a pod's IP
    // cannot give that pod access to the VXLAN port.
    for pods in cluster.iter().chain(own) {
        rules.push((NetfilterHook::Input, [nft::source_in(*pods), nft::drop_packet()].concat()));
    }
    rules.push((
        NetfilterHook::Input,
        [nft::source_not_in_set(family, NODE_IP_SET), nft::drop_packet()].concat(),
    ));

    // Pods may run their own VXLAN tunnels to each other. A node that has an address inside its pod CIDR is
    // protected by its own input rules.
    for pods in cluster {
        rules.push((NetfilterHook::Forward, [nft::destination_in(*pods), nft::accept()].concat()));
    }
    for pods in own {
        rules.push((NetfilterHook::Forward, [nft::source_in(*pods), nft::drop_packet()].concat()));
    }
    rules
}
