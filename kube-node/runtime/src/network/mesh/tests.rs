//! The plan as tables: who is where, and what follows.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::Timestamp;

use super::entry::{Entry, Link, Mac, Step, difference};
use super::machine::{Peer, Peers};
use super::plan::{Plan, Way, plan, pod_mtu};
use super::{MeshConfig, Mode};
use crate::network::family::{Family, octets};

/// `name address range...` in each line; this machine is `here`.
fn machines(text: &str) -> Peers {
    let machine = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next()?.to_owned();
        let address = words.next()?.parse().unwrap();
        Some((
            name,
            Peer { address, ranges: words.map(|range| range.parse().unwrap()).collect(), created: None },
        ))
    };
    text.lines().filter_map(machine).collect()
}

/// 192.0.2.0/24 is on link 2, 100.64.0.0/16 on a pipe, whatever else there is behind a router.
fn way(address: IpAddr) -> Way {
    match octets(address)[..] {
        [0x20, 1, 0x0d, 0xb8, 0, 0, ..] => Way::Link(2),
        [192, 0, 2, 10] => Way::Here,
        [192, 0, 2, _] => Way::Link(2),
        [100, 64, ..] => Way::Pipe(3),
        [203, ..] => Way::Nowhere,
        _ => Way::Router,
    }
}

fn planned(mode: Mode, text: &str) -> Plan {
    planned_of(mode, &machines(text))
}

fn planned_of(mode: Mode, machines: &Peers) -> Plan {
    let mut config = MeshConfig::new("here");
    (config.mode, config.cluster_cidrs) =
        (mode, ["10.1.0.0/16", "fd00:1::/56"].map(|range| range.parse().unwrap()).into());
    plan(&config, machines, 1500, way)
}

#[track_caller]
fn check(mode: Mode, text: &str, expected: &[&str]) {
    let plan = planned(mode, text);
    let found: Vec<String> = plan.entries.iter().map(ToString::to_string).collect();
    assert_eq!(found, expected, "{mode}");
    let tunnels = expected.iter().any(|entry| entry.contains("tunnel"));
    assert_eq!(plan.tunnel.is_some(), tunnels, "a tunnel only for those who need it");
}

const OWN: &str = "here 192.0.2.10 10.1.0.0/24\n";

#[test]
fn a_machine_on_a_link_is_reached_directly_and_others_through_the_tunnel() {
    let three = format!("{OWN}near 192.0.2.11 10.1.1.0/24\nfar 198.51.100.7 10.1.2.0/24");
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
fn ipv6_is_planned_alike() {
    let nodes = "here 2001:db8::10 fd00:1::/64\nnear 2001:db8::11 fd00:1:0:1::/64\nfar 2001:db8:7::7 fd00:1:0:2::/64\nliar 2001:db8::12 ::/0";
    let expected = [
        "fd00:1:0:2:: is 0e:58:fd:00:00:03",
        "0e:58:fd:00:00:03 is on 2001:db8:7::7",
        "fd00:1:0:1::/64 via 2001:db8::11 on link 2",
        "fd00:1:0:2::/64 via fd00:1:0:2:: in the tunnel",
    ];
    check(Mode::Auto, nodes, &expected);
    assert_eq!(planned(Mode::Auto, nodes).tunnel.unwrap().mtu, 1430);
}

#[test]
fn a_link_without_neighbours_takes_pods_packets_in_the_tunnel_only() {
    let two = format!("{OWN}far 100.64.0.7 10.1.2.0/24");
    let tunnel = [
        "10.1.2.0 is 0e:58:0a:01:02:00",
        "0e:58:0a:01:02:00 is on 100.64.0.7",
        "10.1.2.0/24 via 10.1.2.0 in the tunnel",
    ];
    check(Mode::Auto, &two, &tunnel);
    check(Mode::Direct, &two, &["10.1.2.0/24 via 100.64.0.7 on link 3"]);
}

#[test]
fn the_tunnel_has_the_machines_own_ends() {
    let tunnel = planned(Mode::Auto, &format!("{OWN}far 198.51.100.7 10.1.2.0/24")).tunnel.unwrap();
    assert_eq!(
        (tunnel.outer.to_string(), tunnel.inner.to_string()),
        ("192.0.2.10".into(), "10.1.0.0".into())
    );
    assert_eq!((tunnel.mtu, tunnel.vni, tunnel.port), (1450, 1, 8472));
    assert_eq!(
        [(Mode::Auto, 1500), (Mode::Vxlan, 9001), (Mode::Direct, 1500)].map(|(mode, mtu)| pod_mtu(
            mode,
            Family::V4,
            mtu
        )),
        [1450, 8951, 1500]
    );
}

#[test]
fn nothing_is_made_for_machines_without_pods_or_by_one_outside_of_the_cluster() {
    check(Mode::Auto, OWN, &[]);
    check(Mode::Auto, "near 192.0.2.11 10.1.1.0/24", &[]);
    // A second agent of this machine: its pods are here.
    check(Mode::Vxlan, &format!("{OWN}other 192.0.2.10 10.1.1.0/24"), &[]);
}

#[test]
fn a_machine_with_two_ranges_has_one_end() {
    check(
        Mode::Auto,
        &format!("{OWN}far 198.51.100.7 10.1.2.0/24 10.1.9.0/24"),
        &[
            "10.1.2.0 is 0e:58:0a:01:02:00",
            "0e:58:0a:01:02:00 is on 198.51.100.7",
            "10.1.2.0/24 via 10.1.2.0 in the tunnel",
            "10.1.9.0/24 via 10.1.2.0 in the tunnel",
        ],
    );
}

#[test]
fn no_node_draws_others_traffic_to_itself() {
    let check = |range: &str, reason: &str| {
        let plan = planned(Mode::Auto, &format!("{OWN}a 192.0.2.11 10.1.1.0/24\nb 192.0.2.12 {range}"));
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
fn no_node_keeps_others_traffic_from_them() {
    let entries = |plan: &Plan| plan.entries.iter().map(ToString::to_string).collect::<Vec<_>>();
    let expected = ["10.1.7.0/24 via 192.0.2.12 on link 2"];
    let plan = planned(Mode::Auto, &format!("{OWN}b 192.0.2.12 10.1.7.0/24\nc 10.1.7.7 10.1.8.0/24"));
    assert_eq!(entries(&plan), expected, "no machine is among the pods");
    assert!(plan.refused[0].contains("10.1.8.0/24 of node c: the node's IP is inside"), "{:?}", plan.refused);
    // Whatever the younger one is called.
    let mut both = machines(&format!("{OWN}a 192.0.2.11 10.1.7.128/25\nb 192.0.2.12 10.1.7.0/24"));
    both.get_mut("a").unwrap().created = Some(Timestamp::UNIX_EPOCH);
    let plan = planned_of(Mode::Auto, &both);
    assert_eq!(entries(&plan), expected);
    assert!(
        plan.refused[0].contains("10.1.7.128/25 of node a: it overlaps another node's pod CIDR"),
        "{:?}",
        plan.refused
    );
}

#[test]
fn without_a_range_of_the_cluster_machines_still_keep_their_own_addresses() {
    let all = machines(&format!("{OWN}a 192.0.2.11 10.1.1.0/24\nb 192.0.2.12 192.0.2.8/29"));
    let plan = plan(&MeshConfig::new("here"), &all, 1500, way);
    assert!(plan.refused[0].contains("192.0.2.8/29 of node b: it contains a node's IP"));
}

fn route(to: &str, via: &str) -> Entry {
    Entry::Route { to: to.parse().unwrap(), via: via.parse().unwrap(), link: Link::Number(2) }
}

#[test]
fn the_difference_removes_first_and_replaces_what_is_ours() {
    let end = IpAddr::from([10, 1, 2, 0]);
    let neighbour = Entry::Neighbour { end, mac: Mac::of(end) };
    let (moved, gone, new) = (
        route("10.1.1.0/24", "192.0.2.11"),
        route("10.1.3.0/24", "192.0.2.13"),
        route("10.1.4.0/24", "192.0.2.14"),
    );
    let there = route("10.1.1.0/24", "192.0.2.99");
    let steps = difference(&BTreeSet::from([moved, new]), &BTreeSet::from([there, gone, neighbour]));
    assert_eq!(steps, [Step::Remove(gone), Step::Remove(neighbour), Step::Replace(moved), Step::Add(new)]);
    assert_eq!(difference(&BTreeSet::from([moved, new]), &BTreeSet::from([moved, new])), []);
}
