//! Computes the local node's desired routes and VXLAN state.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::cidr_validator::PodCidrValidator;
use super::entry::{ForwardingEntry, MacAddress, RouteDevice, VxlanDevice};
use super::machine::MeshPeers;
use super::{MeshConfig, Mode};
use crate::network::family::IpFamily;

/// Returns the VXLAN encapsulation overhead in bytes: the Ethernet, IP, UDP and VXLAN headers.
fn vxlan_overhead(family: IpFamily) -> u32 {
    if family == IpFamily::V4 { 50 } else { 70 }
}

/// The way the kernel's existing routes reach a node IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeIpReachability {
    /// The address is directly reachable on the interface with this index.
    OnLink(u32),
    /// The address is on a `NOARP` interface such as WireGuard, which may carry only packets for node IPs.
    PointToPoint(u32),
    /// The address is reached through a gateway.
    ViaGateway,
    /// The address belongs to the local node.
    Local,
    /// The address has no route.
    Unreachable,
}

/// The desired VXLAN interface, routes, neighbour entries and FDB entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DesiredRoutes {
    pub(super) tunnel: Option<VxlanDevice>,
    pub(super) entries: BTreeSet<ForwardingEntry>,
    /// A message for each rejected pod CIDR, with the reason.
    pub(super) refused: Vec<String>,
}

/// Computes the desired state for an underlay with the given MTU. The plan is empty while the local node is
/// not among `peers`.
pub(super) fn plan(
    config: &MeshConfig,
    peers: &MeshPeers,
    mtu: u32,
    mut reachability: impl FnMut(IpAddr) -> NodeIpReachability,
) -> DesiredRoutes {
    let mut plan = DesiredRoutes::default();
    let Some((own, first_cidr)) =
        peers.get(&config.node_name).and_then(|own| Some((own, own.ranges.first()?)))
    else {
        return plan;
    };
    let mut validator = PodCidrValidator::new(config, own, peers);
    let mut others: Vec<_> = peers.iter().filter(|(name, _)| **name != config.node_name).collect();
    others.sort_by_key(|(_, peer)| peer.created);
    for (name, peer) in others {
        let ranges = validator.accept_cidrs(name, peer, &mut plan.refused);
        match (config.mode, reachability(peer.address)) {
            (Mode::None, _)
            | (_, NodeIpReachability::Local)
            | (Mode::Direct, NodeIpReachability::ViaGateway | NodeIpReachability::Unreachable) => {}
            (Mode::Auto | Mode::Direct, NodeIpReachability::OnLink(link))
            | (Mode::Direct, NodeIpReachability::PointToPoint(link)) => {
                let route =
                    |to| ForwardingEntry::Route { to, via: peer.address, link: RouteDevice::Index(link) };
                plan.entries.extend(ranges.into_iter().map(route));
            }
            (Mode::Vxlan, _)
            | (
                Mode::Auto,
                NodeIpReachability::PointToPoint(_)
                | NodeIpReachability::ViaGateway
                | NodeIpReachability::Unreachable,
            ) => {
                plan.entries.extend(vxlan_entries(peer.address, &ranges));
            }
        }
    }
    let tunnels = plan.entries.iter().any(|entry| matches!(entry, ForwardingEntry::Fdb { .. }));
    plan.tunnel = tunnels.then(|| VxlanDevice {
        vni: config.vni,
        port: config.port,
        underlay_ip: own.address,
        overlay_ip: first_cidr.network(),
        mtu: mtu.saturating_sub(vxlan_overhead(IpFamily::from_address(own.address))),
    });
    plan
}

/// Returns the routes, neighbour entry and FDB entry that reach a node over VXLAN. Its endpoint IP is the
/// first address of its first pod CIDR.
fn vxlan_entries(node_ip: IpAddr, ranges: &[IpNet]) -> Vec<ForwardingEntry> {
    let Some(end) = ranges.first().map(IpNet::network) else { return Vec::new() };
    let mac = MacAddress::from_ip(end);
    let routes =
        ranges.iter().map(|to| ForwardingEntry::Route { to: *to, via: end, link: RouteDevice::VxlanDevice });
    [ForwardingEntry::Neighbour { end, mac }, ForwardingEntry::Fdb { mac, to: node_ip }]
        .into_iter()
        .chain(routes)
        .collect()
}

/// Returns the largest pod MTU that fits every path over an underlay with the given MTU.
pub(super) fn pod_mtu(mode: Mode, family: IpFamily, mtu: u32) -> u32 {
    let min_mtu = if family == IpFamily::V4 { 576 } else { 1280 };
    let header_bytes = if mode.may_use_tunnel() { vxlan_overhead(family) } else { 0 };
    mtu.saturating_sub(header_bytes).max(min_mtu)
}
