//! Table-driven tests of the route plan for different node topologies.

mod paths;

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::Timestamp;

use super::entry::{
    ForwardingEntry, ForwardingEntryChange, MacAddress, RouteDevice, TunnelDevice, VxlanDevice, diff_entries,
};
use super::machine::{MeshPeer, MeshPeers};
use super::plan::{DesiredRoutes, NodeIpReachability, Observed, plan, pod_mtu};
use super::{MeshConfig, Mode};
use crate::network::family::{IpFamily, octets};

/// Parses one `name address cidr...` node per line. The local node is named `here`.
fn parse_peers(text: &str) -> MeshPeers {
    let machine = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next()?.to_owned();
        let address = words.next()?.parse().unwrap();
        Some((name, MeshPeer::new(address, words.map(|range| range.parse().unwrap()).collect())))
    };
    text.lines().filter_map(machine).collect()
}

/// A fake route lookup: 192.0.2.0/24 is on link 2, 100.64.0.0/16 is on a `NOARP` link, and most other
/// addresses are behind a gateway.
fn fake_reachability(address: IpAddr) -> NodeIpReachability {
    match octets(address)[..] {
        [0x20, 1, 0x0d, 0xb8, 0, 0, ..] => NodeIpReachability::OnLink(2),
        [192, 0, 2, 10] => NodeIpReachability::Local,
        [192, 0, 2, _] => NodeIpReachability::OnLink(2),
        [100, 64, ..] => NodeIpReachability::PointToPoint(3),
        [203, ..] => NodeIpReachability::Unreachable,
        _ => NodeIpReachability::ViaGateway,
    }
}

fn plan_from_text(mode: Mode, text: &str) -> DesiredRoutes {
    plan_for_peers(mode, &parse_peers(text))
}

fn plan_for_peers(mode: Mode, machines: &MeshPeers) -> DesiredRoutes {
    plan_with(mode, machines, Observed::default())
}

fn plan_with(mode: Mode, machines: &MeshPeers, observed: Observed) -> DesiredRoutes {
    let mut config = MeshConfig::new("here");
    config.mode = mode;
    config.cluster_cidrs = ["10.1.0.0/16", "fd00:1::/56"].map(|range| range.parse().unwrap()).into();
    plan(&config, machines, &Observed { mtu: 1500, ..observed }, fake_reachability)
}

fn vxlan_device(plan: DesiredRoutes) -> VxlanDevice {
    let Some(TunnelDevice::Vxlan(device)) = plan.tunnel else { panic!("{plan:?}") };
    device
}

#[track_caller]
fn check(mode: Mode, text: &str, expected: &[&str]) {
    let plan = plan_from_text(mode, text);
    let found: Vec<String> = plan.entries.iter().map(ToString::to_string).collect();
    assert_eq!(found, expected, "{mode}");
    let tunnels = expected.iter().any(|entry| entry.contains("tunnel"));
    assert_eq!(plan.tunnel.is_some(), tunnels, "a tunnel only for those who need it");
}

const LOCAL_NODE: &str = "here 192.0.2.10 10.1.0.0/24\n";

#[test]
fn on_link_node_is_routed_directly_and_others_via_vxlan() {
    let three = format!("{LOCAL_NODE}near 192.0.2.11 10.1.1.0/24\nfar 198.51.100.7 10.1.2.0/24");
    let direct = "10.1.1.0/24 via 192.0.2.11 on link 2";
    let tunnel = [
        "10.1.2.0 is 0e:58:0a:01:02:00",
        "0e:58:0a:01:02:00 is on 198.51.100.7",
        "10.1.2.0/24 via 10.1.2.0 in the tunnel",
    ];
    check(Mode::Auto, &three, &[tunnel[0], tunnel[1], direct, tunnel[2]]);
    check(Mode::Direct, &three, &[direct]);
    check(Mode::None, &three, &[]);
    check(
        Mode::Vxlan,
        &three,
        &[
            "10.1.1.0 is 0e:58:0a:01:01:00",
            tunnel[0],
            "0e:58:0a:01:01:00 is on 192.0.2.11",
            tunnel[1],
            "10.1.1.0/24 via 10.1.1.0 in the tunnel",
            tunnel[2],
        ],
    );
}

#[test]
fn ipv6_routes_are_planned_like_ipv4() {
    let nodes = "here 2001:db8::10 fd00:1::/64\nnear 2001:db8::11 fd00:1:0:1::/64\nfar 2001:db8:7::7 fd00:1:0:2::/64\nliar 2001:db8::12 ::/0";
    let expected = [
        "fd00:1:0:2:: is 0e:58:fd:00:00:03",
        "0e:58:fd:00:00:03 is on 2001:db8:7::7",
        "fd00:1:0:2::/128 in the tunnel",
        "fd00:1:0:1::/64 via 2001:db8::11 on link 2",
        "fd00:1:0:2::/64 via fd00:1:0:2:: in the tunnel",
    ];
    check(Mode::Auto, nodes, &expected);
    assert_eq!(vxlan_device(plan_from_text(Mode::Auto, nodes)).mtu, 1430);
}

#[test]
fn noarp_link_uses_vxlan_in_auto_mode() {
    let two = format!("{LOCAL_NODE}far 100.64.0.7 10.1.2.0/24");
    let tunnel = [
        "10.1.2.0 is 0e:58:0a:01:02:00",
        "0e:58:0a:01:02:00 is on 100.64.0.7",
        "10.1.2.0/24 via 10.1.2.0 in the tunnel",
    ];
    check(Mode::Auto, &two, &tunnel);
    check(Mode::Direct, &two, &["10.1.2.0/24 via 100.64.0.7 on link 3"]);
}

#[test]
fn vxlan_device_uses_local_addresses_and_reduced_mtu() {
    let tunnel =
        vxlan_device(plan_from_text(Mode::Auto, &format!("{LOCAL_NODE}far 198.51.100.7 10.1.2.0/24")));
    assert_eq!(
        (tunnel.underlay_ip.to_string(), tunnel.overlay_ip.to_string()),
        ("192.0.2.10".into(), "10.1.0.0".into())
    );
    assert_eq!((tunnel.mtu, tunnel.vni, tunnel.port), (1450, 1, 8472));
    assert_eq!(
        [(Mode::Auto, 1500), (Mode::Vxlan, 9001), (Mode::Direct, 1500), (Mode::WireGuard, 1500)]
            .map(|(mode, mtu)| pod_mtu(mode, IpFamily::V4, mtu)),
        [1450, 8951, 1500, 1440]
    );
}

#[test]
fn no_routes_are_planned_without_remote_nodes_or_local_node() {
    check(Mode::Auto, LOCAL_NODE, &[]);
    check(Mode::Auto, "near 192.0.2.11 10.1.1.0/24", &[]);
    // A second kubelet on the same host has local pods, which need no routes.
    check(Mode::Vxlan, &format!("{LOCAL_NODE}other 192.0.2.10 10.1.1.0/24"), &[]);
}

#[test]
fn node_with_two_pod_cidrs_has_one_vxlan_endpoint() {
    check(
        Mode::Auto,
        &format!("{LOCAL_NODE}far 198.51.100.7 10.1.2.0/24 10.1.9.0/24"),
        &[
            "10.1.2.0 is 0e:58:0a:01:02:00",
            "0e:58:0a:01:02:00 is on 198.51.100.7",
            "10.1.2.0/24 via 10.1.2.0 in the tunnel",
            "10.1.9.0/24 via 10.1.2.0 in the tunnel",
        ],
    );
}

#[test]
fn overlapping_or_out_of_range_pod_cidrs_are_rejected() {
    let check = |range: &str, reason: &str| {
        let plan = plan_from_text(
            Mode::Auto,
            &format!("{LOCAL_NODE}a 192.0.2.11 10.1.1.0/24\nb 192.0.2.12 {range}"),
        );
        assert!(plan.refused.len() == 1 && plan.refused[0].contains(reason), "{range}: {:?}", plan.refused);
        assert!(!plan.entries.iter().any(|entry| entry.to_string().contains("192.0.2.12")), "{range}");
    };
    check("0.0.0.0/0", "CIDR 0.0.0.0/0 of node b: it is outside the cluster CIDR");
    check("192.0.2.0/24", "outside the cluster CIDR");
    check("10.1.0.0/16", "overlaps this node's pod CIDR");
    check("10.1.0.128/25", "overlaps this node's pod CIDR");
    check("10.1.1.0/24", "overlaps another node's pod CIDR");
    check("10.1.1.5/32", "overlaps another node's pod CIDR");
    check("10.1.0.0/23", "overlaps this node's pod CIDR");
}

#[test]
fn node_cannot_blackhole_another_nodes_pod_cidr() {
    let entries = |plan: &DesiredRoutes| plan.entries.iter().map(ToString::to_string).collect::<Vec<_>>();
    let expected = ["10.1.7.0/24 via 192.0.2.12 on link 2"];
    let plan =
        plan_from_text(Mode::Auto, &format!("{LOCAL_NODE}b 192.0.2.12 10.1.7.0/24\nc 10.1.7.7 10.1.8.0/24"));
    assert_eq!(entries(&plan), expected, "no machine is among the pods");
    assert!(plan.refused[0].contains("10.1.8.0/24 of node c: the node's IP is inside"), "{:?}", plan.refused);
    // The older node wins the conflict, regardless of name order.
    let mut both = parse_peers(&format!("{LOCAL_NODE}a 192.0.2.11 10.1.7.128/25\nb 192.0.2.12 10.1.7.0/24"));
    both.get_mut("a").unwrap().created = Some(Timestamp::UNIX_EPOCH);
    let plan = plan_for_peers(Mode::Auto, &both);
    assert_eq!(entries(&plan), expected);
    assert!(
        plan.refused[0].contains("10.1.7.128/25 of node a: it overlaps another node's pod CIDR"),
        "{:?}",
        plan.refused
    );
}

#[test]
fn pod_cidr_containing_node_ip_is_rejected_without_cluster_cidr() {
    let all = parse_peers(&format!("{LOCAL_NODE}a 192.0.2.11 10.1.1.0/24\nb 192.0.2.12 192.0.2.8/29"));
    let plan = plan(&MeshConfig::new("here"), &all, &Observed::default(), fake_reachability);
    assert!(plan.refused[0].contains("192.0.2.8/29 of node b: it contains a node's IP"));
}

fn route(to: &str, via: &str) -> ForwardingEntry {
    ForwardingEntry::Route {
        to: to.parse().unwrap(),
        via: via.parse().unwrap(),
        link: RouteDevice::Index(2),
        source: None,
    }
}

#[test]
fn route_diff_orders_removals_before_replacements_and_additions() {
    let end = IpAddr::from([10, 1, 2, 0]);
    let neighbour = ForwardingEntry::Neighbour { end, mac: MacAddress::from_ip(end) };
    let moved = route("10.1.1.0/24", "192.0.2.11");
    let gone = route("10.1.3.0/24", "192.0.2.13");
    let new = route("10.1.4.0/24", "192.0.2.14");
    let there = route("10.1.1.0/24", "192.0.2.99");
    let steps = diff_entries(&BTreeSet::from([moved, new]), &BTreeSet::from([there, gone, neighbour]));
    assert_eq!(
        steps,
        [
            ForwardingEntryChange::Remove(gone),
            ForwardingEntryChange::Remove(neighbour),
            ForwardingEntryChange::Replace(moved),
            ForwardingEntryChange::Add(new)
        ]
    );
    assert_eq!(diff_entries(&BTreeSet::from([moved, new]), &BTreeSet::from([moved, new])), []);
}
