//! The desired routes of this node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::belief::Beliefs;
use super::entry::{Entry, Link, Mac, Tunnel};
use super::machine::Peers;
use super::{MeshConfig, Mode};
use crate::network::family::Family;

/// What the headers around a packet in the tunnel take of the link's largest packet: Ethernet, IP, UDP and VXLAN.
fn overhead(family: Family) -> u32 {
    if family == Family::V4 { 50 } else { 70 }
}

/// How the kernel reaches an address by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// It is on this link.
    Link(u32),
    /// It is on this link, which may take packets for machines only: one without neighbours, as of WireGuard.
    Pipe(u32),
    /// Through somebody else.
    Router,
    /// It is this machine's own.
    Here,
    /// Not at all.
    Nowhere,
}

/// What there ought to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) tunnel: Option<Tunnel>,
    pub(super) entries: BTreeSet<Entry>,
    /// Ranges that are not believed, with the reason.
    pub(super) refused: Vec<String>,
}

/// What there ought to be, where the link to others takes packets of up to `mtu` bytes. Nothing while this machine is none of the cluster's.
pub(super) fn plan(
    config: &MeshConfig,
    machines: &Peers,
    mtu: u32,
    mut way: impl FnMut(IpAddr) -> Way,
) -> Plan {
    let mut plan = Plan::default();
    let Some((own, end)) = machines.get(&config.node_name).and_then(|own| Some((own, own.ranges.first()?)))
    else {
        return plan;
    };
    let mut beliefs = Beliefs::new(config, own, machines);
    let mut others: Vec<_> = machines.iter().filter(|(name, _)| **name != config.node_name).collect();
    others.sort_by_key(|(_, machine)| machine.created);
    for (name, machine) in others {
        let ranges = beliefs.believed(name, machine, &mut plan.refused);
        match (config.mode, way(machine.address)) {
            (Mode::None, _) | (_, Way::Here) | (Mode::Direct, Way::Router | Way::Nowhere) => {}
            (Mode::Auto | Mode::Direct, Way::Link(link)) | (Mode::Direct, Way::Pipe(link)) => {
                let route = |to| Entry::Route { to, via: machine.address, link: Link::Number(link) };
                plan.entries.extend(ranges.into_iter().map(route));
            }
            (Mode::Vxlan, _) | (Mode::Auto, Way::Pipe(_) | Way::Router | Way::Nowhere) => {
                plan.entries.extend(through_tunnel(machine.address, &ranges));
            }
        }
    }
    let tunnels = plan.entries.iter().any(|entry| matches!(entry, Entry::Forward { .. }));
    plan.tunnel = tunnels.then(|| Tunnel {
        vni: config.vni,
        port: config.port,
        outer: own.address,
        inner: end.network(),
        mtu: mtu.saturating_sub(overhead(Family::of(own.address))),
    });
    plan
}

/// The other end has the first address of the machine's first range.
fn through_tunnel(machine: IpAddr, ranges: &[IpNet]) -> Vec<Entry> {
    let Some(end) = ranges.first().map(IpNet::network) else { return Vec::new() };
    let mac = Mac::of(end);
    let routes = ranges.iter().map(|to| Entry::Route { to: *to, via: end, link: Link::Tunnel });
    [Entry::Neighbour { end, mac }, Entry::Forward { mac, to: machine }].into_iter().chain(routes).collect()
}

/// The largest packet of pods that fits every way on a link which takes `mtu` bytes.
pub(super) fn pod_mtu(mode: Mode, family: Family, mtu: u32) -> u32 {
    let least = if family == Family::V4 { 576 } else { 1280 };
    let taken = if mode.tunnels() { overhead(family) } else { 0 };
    mtu.saturating_sub(taken).max(least)
}
