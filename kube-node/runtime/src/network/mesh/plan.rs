//! Computes the local node's desired routes, tunnel and probes.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::cidr_validator::{PodCidrValidator, is_in_cluster_cidr};
use super::entry::{ForwardingEntry, MacAddress, RouteDevice, TunnelDevice, VxlanDevice};
use super::health::{HealthByNode, Path, PathState, PeerHealth};
use super::machine::{MeshPeer, MeshPeers};
use super::probe::{self, Probe};
use super::wireguard::{PublicKey, Roaming, WireGuardPeer, WireGuardPeers};
use super::{MeshConfig, Mode, nat};
use crate::network::family::IpFamily;

const DUPLICATE_KEY: &str = "another node has the same WireGuard key";
/// Keepalives hold a NAT's mapping open while this process, and so its probes, are stopped.
const KEEPALIVE_SECONDS: u16 = 25;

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

/// The state of the host and of the paths that a plan starts from.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// The MTU of the interface that has the node IP.
    pub(super) mtu: u32,
    /// The index of that interface.
    pub(super) link: Option<u32>,
    /// Whether a host firewall refuses to forward packets from the node network to pods, but trusts the tunnel.
    pub(super) filters_direct: bool,
    pub(super) health: HealthByNode,
    /// The mesh's current routes, neighbour entries and FDB entries.
    pub(super) entries: BTreeSet<ForwardingEntry>,
    /// The pod CIDRs that another program routes.
    pub(super) foreign: BTreeSet<IpNet>,
}

/// The desired tunnel interface, routes, neighbour entries, FDB entries and probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DesiredRoutes {
    pub(super) tunnel: Option<TunnelDevice>,
    pub(super) entries: BTreeSet<ForwardingEntry>,
    pub(super) wireguard_peers: WireGuardPeers,
    pub(super) probes: Vec<Probe>,
    /// The health of exactly the nodes and paths in `probes`.
    pub(super) health: HealthByNode,
    /// The accepted pod CIDRs of other nodes.
    pub(super) remote_cidrs: Vec<IpNet>,
    /// A message for each rejected pod CIDR, with the reason.
    pub(super) refused: Vec<String>,
    /// A message for each Ready node whose pods are unreachable, with the cause.
    pub(super) unreachable: Vec<String>,
}

/// Computes the desired state. The plan is empty while the local node is not among `peers`.
pub(super) fn plan(
    config: &MeshConfig,
    peers: &MeshPeers,
    observed: &Observed,
    mut reachability: impl FnMut(IpAddr) -> NodeIpReachability,
) -> DesiredRoutes {
    if config.mode == Mode::None {
        return DesiredRoutes::default();
    }
    let Some(own) = peers.get(&config.node_name) else { return DesiredRoutes::default() };
    let Some(&own_cidr) = own.ranges.first() else { return DesiredRoutes::default() };

    let mut planner = Planner { config, observed, own, own_cidr, plan: DesiredRoutes::default() };
    let mut validator = PodCidrValidator::new(config, own, peers);
    let mut others: Vec<_> = peers.iter().filter(|(name, _)| **name != config.node_name).collect();
    // The oldest node wins a conflict, so that a new one cannot take over another's CIDR.
    others.sort_by_key(|(_, peer)| peer.created);
    for (name, peer) in others {
        let ranges = validator.accept_cidrs(name, peer, &mut planner.plan.refused);
        if let Some(&first_cidr) = ranges.first() {
            let reachability = reachability(peer.address);
            planner.add_node(&RemoteNode { name, peer, first_cidr, ranges, reachability });
        }
    }
    planner.finish()
}

/// Another node, with its accepted pod CIDRs.
struct RemoteNode<'a> {
    name: &'a str,
    peer: &'a MeshPeer,
    first_cidr: IpNet,
    ranges: Vec<IpNet>,
    reachability: NodeIpReachability,
}

struct Planner<'a> {
    config: &'a MeshConfig,
    observed: &'a Observed,
    own: &'a MeshPeer,
    own_cidr: IpNet,
    plan: DesiredRoutes,
}

impl Planner<'_> {
    fn add_node(&mut self, node: &RemoteNode<'_>) {
        use NodeIpReachability::{Local, OnLink, PointToPoint};

        // Across a NAT, another machine may have this one's node IP.
        let crosses_nat = self.config.mode == Mode::WireGuard && nat::is_between(self.own, node.peer);
        if node.reachability == Local && !crosses_nat {
            return;
        }

        self.plan.remote_cidrs.extend(&node.ranges);
        match (self.config.mode, node.reachability) {
            (Mode::None, _) => {}
            (Mode::WireGuard, _) => self.add_wireguard(node),
            (Mode::Auto, OnLink(link)) => self.add_direct_with_fallback(node, link),
            (Mode::Direct, OnLink(link) | PointToPoint(link)) => {
                self.add_routes(&node.ranges, node.peer.address, RouteDevice::Index(link));
                self.add_probes(node, &[Path::Direct]);
            }
            (Mode::Direct, _) => self.add_probes(node, &[Path::Direct]),
            (Mode::Auto | Mode::Vxlan, _) => {
                let end = self.add_vxlan_endpoint(node);
                self.add_routes(&node.ranges, end, RouteDevice::Tunnel);
                self.add_probes(node, &[Path::Tunnel]);
            }
        }
    }

    fn add_direct_with_fallback(&mut self, node: &RemoteNode<'_>, link: u32) {
        let health = self.health_of(node);
        let node_ip = node.peer.address;
        let direct = RouteDevice::Index(link);
        if !self.is_probed(node) || !health.needs_tunnel() {
            self.add_routes(&node.ranges, node_ip, direct);
            self.add_probes(node, &[Path::Direct]);
            return;
        }

        // Each probe address is pinned to its path, so that both paths are probed whichever one the pods use.
        let end = self.add_vxlan_endpoint(node);
        self.plan.entries.insert(ForwardingEntry::TunnelRoute { to: end.into() });
        self.add_routes(&[probe::address(node.first_cidr, Path::Direct).into()], node_ip, direct);

        match health.choose() {
            Path::Direct => self.add_routes(&node.ranges, node_ip, direct),
            Path::Tunnel => self.add_routes(&node.ranges, end, RouteDevice::Tunnel),
        }
        self.add_probes(node, &[Path::Direct, Path::Tunnel]);
    }

    fn add_routes(&mut self, ranges: &[IpNet], via: IpAddr, link: RouteDevice) {
        // NetworkPolicies know a node by its IP, but the kernel may prefer another address of the interface, such as a
        // temporary one.
        let has_node_ip = self.observed.link.map(RouteDevice::Index) == Some(link);
        let source = if has_node_ip { Some(self.own.address) } else { None };
        for &to in ranges {
            self.plan.entries.insert(ForwardingEntry::Route { to, via, link, source });
        }
    }

    /// Adds the entries that reach a node's VXLAN endpoint, and returns its IP.
    fn add_vxlan_endpoint(&mut self, node: &RemoteNode<'_>) -> IpAddr {
        let end = node.first_cidr.network();
        let mac = MacAddress::from_ip(end);
        let fdb = ForwardingEntry::Fdb { mac, to: node.peer.address };
        self.plan.entries.extend([ForwardingEntry::Neighbour { end, mac }, fdb]);
        // Some kernels refuse an IPv6 gateway that another interface routes, as it does until a direct route is replaced.
        if end.is_ipv6() {
            self.plan.entries.insert(ForwardingEntry::TunnelRoute { to: end.into() });
        }
        end
    }

    /// Routes a node's pods into the tunnel even if it has no usable key, so that their packets are refused.
    fn add_wireguard(&mut self, node: &RemoteNode<'_>) {
        self.plan.entries.extend(node.ranges.iter().map(|to| ForwardingEntry::TunnelRoute { to: *to }));

        let Some(key) = node.peer.annotations.public_key else {
            self.report(node, "it has published no WireGuard key");
            return;
        };
        if self.own.annotations.public_key == Some(key) {
            self.report(node, DUPLICATE_KEY);
        } else if self.is_foreign(node) {
            self.report(node, "another program routes its pod CIDR");
        } else {
            self.add_wireguard_peer(node, key);
        }
    }

    fn add_wireguard_peer(&mut self, node: &RemoteNode<'_>, key: PublicKey) {
        if let Some(peer) = self.plan.wireguard_peers.get_mut(&key) {
            // Any node can publish another's key, so preferring one of them could cut off the owner. The key gets
            // the CIDRs of both, and the kernel learns the endpoint from the node that has the private key.
            peer.allowed_ips.extend(&node.ranges);
            peer.endpoint = None;
            peer.roaming = None;
            return self.report(node, DUPLICATE_KEY);
        }
        let endpoint = Some(SocketAddr::new(node.peer.address, self.config.tunnel_port(self.family())));
        let allowed_ips = node.ranges.iter().copied().collect();
        let mut peer = WireGuardPeer { endpoint, allowed_ips, keepalive_seconds: 0, roaming: None };
        if nat::is_between(self.own, node.peer) {
            peer.keepalive_seconds = KEEPALIVE_SECONDS;
            peer.roaming = Some(self.roaming(node));
        }

        self.plan.wireguard_peers.insert(key, peer);
        self.add_probes(node, &[Path::Tunnel]);
    }

    fn roaming(&self, node: &RemoteNode<'_>) -> Roaming {
        let port = self.config.tunnel_port(self.family());
        let mut addresses = nat::addresses(self.own, node.peer, node.reachability);
        addresses.retain(|address| !is_in_cluster_cidr(&self.config.cluster_cidrs, *address));

        let health = self.health_of(node);
        Roaming {
            candidates: addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect(),
            is_down: health.state(Path::Tunnel) == PathState::Down && !health.is_changing(Path::Tunnel),
        }
    }

    /// Probes `paths`, and reports the node if all of them are down.
    fn add_probes(&mut self, node: &RemoteNode<'_>, paths: &[Path]) {
        if !self.is_probed(node) {
            return;
        }
        let mut health = self.health_of(node);
        health.retain(paths);
        self.plan.health.insert(node.name.to_owned(), health);
        for &path in paths {
            let from = probe::address(self.own_cidr, path);
            let to = probe::address(node.first_cidr, path);
            self.plan.probes.push(Probe { node: node.name.to_owned(), path, from, to });
        }
        if paths.iter().all(|path| health.state(*path) == PathState::Down) {
            self.report(node, &self.cause(node, paths));
        }
    }

    fn cause(&self, node: &RemoteNode<'_>, failed: &[Path]) -> String {
        let allow = self.tunnel_advice(node);
        match (node.peer.annotations.mode, failed) {
            (Some(mode), _) if mode != self.config.mode => format!("it uses the mode {mode}"),
            (_, [Path::Direct]) => "no answer by the direct route, use the mode auto or vxlan".to_owned(),
            (Some(Mode::WireGuard), _) => format!("no answer through WireGuard, {allow}"),
            (_, [Path::Tunnel]) => format!("no answer through VXLAN, {allow}"),
            _ => format!("no answer by the direct route or through VXLAN, {allow}"),
        }
    }

    fn tunnel_advice(&self, node: &RemoteNode<'_>) -> String {
        let port = self.config.tunnel_port(self.family());
        let allow = format!("allow UDP port {port} between the nodes");

        match self.config.mode {
            Mode::WireGuard if self.own.is_behind_nat && node.peer.is_behind_nat => {
                format!("{allow}, or across a NAT forward it to one of them and set its external IP")
            }
            mode if mode != Mode::WireGuard && nat::is_between(self.own, node.peer) => {
                format!("{allow}, or across a NAT use the mode wireguard")
            }
            _ => allow,
        }
    }

    /// Reports an unreachable node. One that is not Ready is reported by its own condition.
    fn report(&mut self, node: &RemoteNode<'_>, cause: &str) {
        if node.peer.is_ready {
            self.plan.unreachable.push(format!("node {} at {}: {cause}", node.name, node.peer.address));
        }
    }

    /// Returns whether both nodes take part in probing. A node without the annotation, such as one of an older
    /// release, neither answers probes nor falls back to a tunnel.
    fn is_probed(&self, node: &RemoteNode<'_>) -> bool {
        let is_published = self.own.annotations.mode.is_some() && node.peer.annotations.mode.is_some();
        self.config.is_probing() && is_published && !self.is_foreign(node)
    }

    fn is_foreign(&self, node: &RemoteNode<'_>) -> bool {
        self.observed.foreign.contains(&node.first_cidr)
    }

    fn health_of(&self, node: &RemoteNode<'_>) -> PeerHealth {
        let to = node.first_cidr;
        let tunnelled =
            ForwardingEntry::Route { to, via: to.network(), link: RouteDevice::Tunnel, source: None };
        match self.observed.health.get(node.name) {
            Some(health) => *health,
            None if self.config.mode == Mode::Auto && self.observed.entries.contains(&tunnelled) => {
                PeerHealth::fallen_back()
            }
            None => PeerHealth::default(),
        }
    }

    fn family(&self) -> IpFamily {
        IpFamily::from_address(self.own.address)
    }

    fn finish(mut self) -> DesiredRoutes {
        // A probe of this host is not forwarded, so it would pass a firewall that stops packets for pods. Leaving
        // it unanswered makes both nodes fall back.
        let answers = self.config.mode == Mode::Direct || !self.observed.filters_direct;
        if answers && self.plan.probes.iter().any(|probe| probe.path == Path::Direct) {
            let to = probe::address(self.own_cidr, Path::Direct).into();
            self.plan.entries.insert(ForwardingEntry::LocalRoute { to });
        }
        DesiredRoutes { tunnel: self.tunnel(), ..self.plan }
    }

    fn tunnel(&self) -> Option<TunnelDevice> {
        let MeshConfig { mode, vni, port, .. } = *self.config;
        let overlay_ip = self.own_cidr.network();
        let mtu = self.observed.mtu.saturating_sub(overhead(mode, self.family()));
        if mode == Mode::WireGuard {
            return Some(TunnelDevice::WireGuard { overlay_ip, mtu });
        }
        // VXLAN opens a port, so the interface exists only while a node is reached through it.
        if !self.plan.entries.iter().any(|entry| matches!(entry, ForwardingEntry::Fdb { .. })) {
            return None;
        }
        Some(TunnelDevice::Vxlan(VxlanDevice { vni, port, underlay_ip: self.own.address, overlay_ip, mtu }))
    }
}

/// Returns the bytes that a mode's tunnel adds to a packet.
fn overhead(mode: Mode, family: IpFamily) -> u32 {
    const IPV4_HEADER: u32 = 20;
    const IPV6_HEADER: u32 = 40;
    const UDP_HEADER: u32 = 8;
    const VXLAN_HEADER: u32 = 8;
    const INNER_ETHERNET_HEADER: u32 = 14;
    const WIREGUARD_DATA_HEADER: u32 = 16;
    const WIREGUARD_AUTH_TAG: u32 = 16;

    let ip_header = if family == IpFamily::V4 { IPV4_HEADER } else { IPV6_HEADER };
    match mode {
        Mode::Direct | Mode::None => 0,
        Mode::Auto | Mode::Vxlan => ip_header + UDP_HEADER + VXLAN_HEADER + INNER_ETHERNET_HEADER,
        Mode::WireGuard => ip_header + UDP_HEADER + WIREGUARD_DATA_HEADER + WIREGUARD_AUTH_TAG,
    }
}

/// Returns the largest pod MTU that fits every path over an underlay with the given MTU.
pub(super) fn pod_mtu(mode: Mode, family: IpFamily, mtu: u32) -> u32 {
    // Every host must accept packets of these sizes (RFC 791 and RFC 8200).
    const MIN_IPV4_MTU: u32 = 576;
    const MIN_IPV6_MTU: u32 = 1280;

    let min_mtu = if family == IpFamily::V4 { MIN_IPV4_MTU } else { MIN_IPV6_MTU };
    mtu.saturating_sub(overhead(mode, family)).max(min_mtu)
}
