//! Tests of the plan for nodes that probe each other or use WireGuard.

use super::*;
use crate::network::mesh::health::{Path, PeerHealth};
use crate::network::mesh::wireguard::PublicKey;

const DIRECT: &str = "10.1.1.0/24 via 192.0.2.11 on link 2";
const TUNNELLED: &str = "10.1.1.0/24 via 10.1.1.0 in the tunnel";
const ANSWERS_PROBES: &str = "10.1.0.255/32 is local";

/// Returns the local node and the node `near` on its link, both of which have published `mode`.
fn two_nodes(mode: Mode) -> MeshPeers {
    let mut peers = parse_peers(&format!("{LOCAL_NODE}near 192.0.2.11 10.1.1.0/24"));
    for peer in peers.values_mut() {
        peer.annotations.mode = Some(mode);
    }
    peers
}

/// Returns the state after enough probes of `near` with the same results.
fn after_probes(results: &[(Path, bool)]) -> Observed {
    let mut health = PeerHealth::default();
    results.repeat(3).into_iter().for_each(|(path, is_answered)| health.record(path, is_answered));
    Observed { health: [("near".to_owned(), health)].into(), ..Observed::default() }
}

fn all_down() -> Observed {
    after_probes(&[(Path::Direct, false), (Path::Tunnel, false)])
}

fn entries(plan: &DesiredRoutes) -> Vec<String> {
    plan.entries.iter().map(ToString::to_string).collect()
}

#[test]
fn mesh_probes_both_paths_once_the_direct_route_is_down() {
    let plan = |observed| plan_with(Mode::Auto, &two_nodes(Mode::Auto), observed);
    let healthy = plan(after_probes(&[(Path::Direct, true)]));
    assert_eq!(entries(&healthy), [ANSWERS_PROBES, DIRECT]);
    assert_eq!((healthy.tunnel, healthy.probes.len()), (None, 1));
    for (is_tunnel_up, route) in [(false, DIRECT), (true, TUNNELLED)] {
        let plan = plan(after_probes(&[(Path::Direct, false), (Path::Tunnel, is_tunnel_up)]));
        let pinned_direct = "10.1.1.255/32 via 192.0.2.11 on link 2";
        assert_eq!(entries(&plan)[2..], ["10.1.1.0/32 in the tunnel", ANSWERS_PROBES, route, pinned_direct]);
        let probes: Vec<_> = plan.probes.iter().map(|probe| format!("{} {}", probe.from, probe.to)).collect();
        assert_eq!(probes, ["10.1.0.255 10.1.1.255", "10.1.0.0 10.1.1.0"]);
        assert_eq!(plan.unreachable.is_empty(), is_tunnel_up);
    }
}

#[test]
fn mesh_keeps_a_fallback_across_a_restart() {
    let peers = two_nodes(Mode::Auto);
    let before = plan_with(Mode::Auto, &peers, after_probes(&[(Path::Direct, false), (Path::Tunnel, true)]));
    let restarted = Observed { entries: before.entries.clone(), ..Observed::default() };
    assert_eq!(plan_with(Mode::Auto, &peers, restarted), before);
}

#[test]
fn mesh_does_not_probe_older_nodes_or_foreign_routes() {
    let mut older = two_nodes(Mode::Auto);
    older.get_mut("near").unwrap().annotations.mode = None;
    let foreign = Observed { foreign: ["10.1.1.0/24".parse().unwrap()].into(), ..all_down() };
    for plan in
        [plan_with(Mode::Auto, &older, all_down()), plan_with(Mode::Auto, &two_nodes(Mode::Auto), foreign)]
    {
        assert_eq!(entries(&plan), [DIRECT]);
        assert!(plan.probes.is_empty() && plan.unreachable.is_empty(), "{plan:?}");
    }
}

#[test]
fn mesh_without_probes_takes_no_address_of_the_pod_cidr() {
    let config = MeshConfig { probes: false, ..MeshConfig::new("here") };
    let plan = plan(&config, &two_nodes(Mode::Auto), &all_down(), fake_reachability);
    assert_eq!(entries(&plan), [DIRECT]);
    assert!(plan.tunnel.is_none() && plan.probes.is_empty() && plan.unreachable.is_empty(), "{plan:?}");
}

#[test]
fn mesh_answers_no_direct_probe_behind_firewalld_unless_it_cannot_fall_back() {
    let firewalld = || Observed { filters_direct: true, ..Observed::default() };
    let plan = |mode| entries(&plan_with(mode, &two_nodes(mode), firewalld()));
    assert_eq!(plan(Mode::Auto), [DIRECT]);
    assert_eq!(plan(Mode::Direct), [ANSWERS_PROBES, DIRECT]);
}

#[test]
fn mesh_names_the_cause_for_an_unreachable_ready_node() {
    for (own, other, cause) in [
        (
            Mode::Auto,
            Mode::Auto,
            "no answer by the direct route or through VXLAN, allow UDP port 8472 between the nodes",
        ),
        (Mode::Vxlan, Mode::Vxlan, "no answer through VXLAN, allow UDP port 8472 between the nodes"),
        (Mode::Direct, Mode::Direct, "no answer by the direct route, use the mode auto or vxlan"),
        (Mode::Auto, Mode::WireGuard, "it uses the mode wireguard"),
        (Mode::WireGuard, Mode::Auto, "it has published no WireGuard key"),
    ] {
        let mut peers = two_nodes(other);
        assert_eq!(
            plan_with(own, &peers, all_down()).unreachable,
            [format!("node near at 192.0.2.11: {cause}")]
        );
        peers.get_mut("near").unwrap().is_ready = false;
        assert!(plan_with(own, &peers, all_down()).unreachable.is_empty());
    }
}

#[test]
fn mesh_names_the_closed_port_of_a_node_with_an_external_ip() {
    let mut peers = two_nodes(Mode::Vxlan);
    peers.get_mut("near").unwrap().external_ip = "198.51.100.7".parse().ok();

    let cause = plan_with(Mode::Vxlan, &peers, all_down()).unreachable.concat();
    assert!(cause.contains("allow UDP port 8472") && cause.contains("mode wireguard"), "{cause}");
}

#[test]
fn wireguard_tries_the_addresses_of_a_node_behind_nat() {
    let key = PublicKey([1; 32]);

    for (node_ip, external_ip, expected) in [
        ("192.168.1.2", "", "[192.168.1.2:51871]"),
        ("192.168.1.2", "198.51.100.7", "[198.51.100.7:51871, 192.168.1.2:51871]"),
        ("192.0.2.11", "198.51.100.7", "[192.0.2.11:51871, 198.51.100.7:51871]"),
        // The local node has the same private address.
        ("192.0.2.10", "198.51.100.7", "[198.51.100.7:51871]"),
        ("192.0.2.10", "", "[]"),
    ] {
        let mut peers = two_nodes(Mode::WireGuard);
        let peer = peers.get_mut("near").unwrap();
        peer.address = node_ip.parse().unwrap();
        peer.external_ip = external_ip.parse().ok();
        peer.is_behind_nat = true;
        peer.annotations.public_key = Some(key);

        for (observed, is_down) in [(Observed::default(), false), (all_down(), true)] {
            let plan = plan_with(Mode::WireGuard, &peers, observed);
            let roaming = plan.wireguard_peers[&key].roaming.as_ref().unwrap();
            assert_eq!(format!("{:?}", roaming.candidates), expected);
            assert_eq!(roaming.is_down, is_down);
        }
    }
}

#[test]
fn wireguard_routes_every_node_into_the_tunnel_and_a_copied_key_does_not_cut_off_its_owner() {
    let others = "a 192.0.2.11 10.1.1.0/24\nb 192.0.2.12 10.1.2.0/24\nc 198.51.100.7 10.1.3.0/24";
    let mut peers = parse_peers(&format!("{LOCAL_NODE}{others}"));
    let key = PublicKey([1; 32]);
    for name in ["a", "b"] {
        peers.get_mut(name).unwrap().annotations.public_key = Some(key);
    }
    let plan = plan_for_peers(Mode::WireGuard, &peers);
    assert_eq!(entries(&plan), [1, 2, 3].map(|node| format!("10.1.{node}.0/24 in the tunnel")));
    assert_eq!(plan.wireguard_peers.len(), 1);
    assert_eq!(
        (plan.wireguard_peers[&key].endpoint, plan.wireguard_peers[&key].allowed_ips.len()),
        (None, 2)
    );
    assert_eq!(plan.unreachable[0], "node b at 192.0.2.12: another node has the same WireGuard key");
    peers.remove("a");
    let plan = plan_for_peers(Mode::WireGuard, &peers);
    assert_eq!(plan.wireguard_peers[&key].endpoint, "192.0.2.12:51871".parse().ok());
}
