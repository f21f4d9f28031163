//! Computes the local node's desired routes and VXLAN state.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::cidr_validator::PodCidrValidator;
use super::entry::{KernelEntry, MacAddress, RouteDevice, VxlanDevice};
use super::machine::Peers;
use super::{MeshConfig, Mode};
use crate::network::family::IpFamily;

/// Returns the VXLAN encapsulation overhead in bytes: the Ethernet, IP, UDP and VXLAN headers.
fn vxlan_overhead(family: IpFamily) -> u32 {
    if family == IpFamily::V4 { 50 } else { 70 }
}

/// The way the kernel's existing routes reach a node IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reachability {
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

/// The desired VXLAN interface and kernel entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RoutePlan {
    pub(super) tunnel: Option<VxlanDevice>,
    pub(super) entries: BTreeSet<KernelEntry>,
    /// A message for each rejected pod CIDR, with the reason.
    pub(super) refused: Vec<String>,
}

/// Computes the desired state for an underlay with the given MTU. The plan is empty while the local node is
/// not among `peers`.
pub(super) fn plan(
    config: &MeshConfig,
    peers: &Peers,
    mtu: u32,
    mut reachability: impl FnMut(IpAddr) -> Reachability,
) -> RoutePlan {
    let mut plan = RoutePlan::default();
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
            | (_, Reachability::Local)
            | (Mode::Direct, Reachability::ViaGateway | Reachability::Unreachable) => {}
            (Mode::Auto | Mode::Direct, Reachability::OnLink(link))
            | (Mode::Direct, Reachability::PointToPoint(link)) => {
                let route = |to| KernelEntry::Route { to, via: peer.address, link: RouteDevice::Index(link) };
                plan.entries.extend(ranges.into_iter().map(route));
            }
            (Mode::Vxlan, _)
            | (
                Mode::Auto,
                Reachability::PointToPoint(_) | Reachability::ViaGateway | Reachability::Unreachable,
            ) => {
                plan.entries.extend(vxlan_entries(peer.address, &ranges));
            }
        }
    }
    let tunnels = plan.entries.iter().any(|entry| matches!(entry, KernelEntry::Fdb { .. }));
    plan.tunnel = tunnels.then(|| VxlanDevice {
        vni: config.vni,
        port: config.port,
        underlay_ip: own.address,
        overlay_ip: first_cidr.network(),
        mtu: mtu.saturating_sub(vxlan_overhead(IpFamily::from_address(own.address))),
    });
    plan
}

/// Returns the entries that reach a node over VXLAN. Its endpoint IP is the first address of its first pod CIDR.
fn vxlan_entries(node_ip: IpAddr, ranges: &[IpNet]) -> Vec<KernelEntry> {
    let Some(end) = ranges.first().map(IpNet::network) else { return Vec::new() };
    let mac = MacAddress::from_ip(end);
    let routes =
        ranges.iter().map(|to| KernelEntry::Route { to: *to, via: end, link: RouteDevice::VxlanDevice });
    [KernelEntry::Neighbour { end, mac }, KernelEntry::Fdb { mac, to: node_ip }]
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
