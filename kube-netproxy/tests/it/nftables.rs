//! Tests of the nftables dataplane with real traffic.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use k8s_openapi::api::core::v1::Service;
use kube_netproxy::internal::Compiler;
use kube_netproxy::policy::{PolicyDataplane, PolicyRules};
use kube_netproxy::testing::{dataplane_suite, policy_dataplane_suite};
use kube_netproxy::{Config, Dataplane, Nftables, Ruleset, compile};
use serde_json::json;

use crate::network::{NetNs, TestNetwork, probe_tcp, probe_udp, udp_client, wait_until};
use crate::objects::{config, named_service, named_slice, rules, service, slice, slice_for_service};
use crate::tables::has_nft;

const VIP: &str = "10.96.0.10:80";
const PODS: [&str; 3] = ["10.0.1.2", "10.0.2.2", "10.0.3.2"];

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(config()).expect("netlink"))
}

fn config_with_service_cidr() -> Config {
    Config { service_cidrs: vec!["10.96.0.0/12".parse().expect("a range")], ..config() }
}

/// Creates a dataplane that blocks the Service CIDR until its first sync.
async fn prepared_dataplane(node: &NetNs) -> Nftables {
    let dataplane = dataplane(node);
    dataplane.prepare(&config_with_service_cidr().service_cidrs).await.expect("prepared");
    dataplane
}

fn web_service() -> Service {
    service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}))
}

fn web_ruleset() -> Ruleset {
    rules(&web_service(), Some(&slice("TCP", 8080, &PODS)))
}

fn count_by_endpoint(from: &NetNs, target: &str, times: usize) -> BTreeMap<usize, usize> {
    let mut counts = BTreeMap::new();
    for _ in 0..times {
        *counts.entry(probe_tcp(from, target).expect("an answer").0).or_default() += 1;
    }
    counts
}

#[tokio::test]
async fn as_root_cluster_ip_balances_across_endpoints() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let dataplane = dataplane(&network.node);
    dataplane.apply(&web_ruleset()).await.expect("applied");

    let counts = count_by_endpoint(&network.pods[0], VIP, 90);
    assert_eq!(counts.len(), 3, "{counts:?}");
    // The connection count of each endpoint is binomially distributed, with mean 30 and standard deviation 4.5.
    assert!(counts.values().all(|count| *count > 5), "{counts:?}");
    assert_eq!(count_by_endpoint(&network.node, VIP, 90).len(), 3);
}

#[tokio::test]
async fn as_root_hairpin_traffic_is_masqueraded() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.serve(8080);
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &PODS[..1])))).await.expect("applied");
    // The pod must see the node's address, or its reply would bypass the node's NAT.
    assert_eq!(
        probe_tcp(&network.pods[0], VIP).expect("an answer"),
        (1, "10.0.1.1".parse().expect("an address"))
    );
}

#[tokio::test]
async fn as_root_cluster_ip_masquerades_external_clients_but_not_pods() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &PODS[1..2])))).await.expect("applied");
    let source = |from| probe_tcp(from, VIP).expect("an answer").1.to_string();
    assert_eq!(source(&network.client), "10.0.2.1");
    assert_eq!(source(&network.pods[0]), "10.0.1.2");
}

#[tokio::test]
async fn as_root_node_port_is_reachable_except_on_loopback() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    let web = service(json!({"type": "NodePort", "clusterIP": "10.96.0.10", "externalIPs": ["192.168.77.7"],
        "ports": [{"port": 80, "nodePort": 30080}]}));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &PODS[1..2])))).await.expect("applied");

    let (pod, source) = probe_tcp(&network.client, "192.168.9.1:30080").expect("an answer");
    assert_eq!((pod, source.to_string()), (2, "10.0.2.1".to_owned()));
    assert_eq!(probe_tcp(&network.pods[0], "10.0.1.1:30080").expect("an answer").0, 2);
    assert_eq!(probe_tcp(&network.node, "192.168.9.1:30080").expect("an answer").0, 2);
    assert_eq!(probe_tcp(&network.client, "192.168.77.7:80").expect("an answer").0, 2);
    let refused = probe_tcp(&network.node, "127.0.0.1:30080").expect_err("loopback is not served");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn as_root_external_traffic_policy_local_preserves_source_ip() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let web =
        service(json!({"type": "NodePort", "clusterIP": "10.96.0.10", "externalTrafficPolicy": "Local",
        "ports": [{"port": 80, "nodePort": 30080}]}));
    let endpoints = json!([
        {"addresses": ["10.0.1.2"], "nodeName": "elsewhere"},
        {"addresses": ["10.0.2.2"], "nodeName": "here"},
    ]);
    let dataplane = dataplane(&network.node);
    dataplane
        .apply(&rules(&web, Some(&slice_for_service("web", "TCP", 8080, endpoints))))
        .await
        .expect("applied");

    for _ in 0..10 {
        let (pod, source) = probe_tcp(&network.client, "192.168.9.1:30080").expect("an answer");
        assert_eq!((pod, source.to_string()), (2, "192.168.9.2".to_owned()));
    }
    assert_eq!(count_by_endpoint(&network.pods[2], "10.0.3.1:30080", 40).len(), 2);
    assert_eq!(count_by_endpoint(&network.node, "192.168.9.1:30080", 40).len(), 2);

    let endpoints = json!([{"addresses": ["10.0.1.2"], "nodeName": "elsewhere"}]);
    dataplane
        .apply(&rules(&web, Some(&slice_for_service("web", "TCP", 8080, endpoints))))
        .await
        .expect("applied");
    let dropped = probe_tcp(&network.client, "192.168.9.1:30080").expect_err("no endpoint here");
    assert_eq!(dropped.kind(), ErrorKind::TimedOut);
    assert_eq!(probe_tcp(&network.pods[1], "10.0.2.1:30080").expect("an answer").0, 1);
}

#[tokio::test]
async fn as_root_load_balancer_source_ranges_block_other_clients() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    let mut web = service(json!({"type": "LoadBalancer", "clusterIP": "10.96.0.10", "ports": [{"port": 80}],
        "loadBalancerSourceRanges": ["192.168.0.0/16", "10.0.2.2/32"]}));
    let status = json!({"loadBalancer": {"ingress": [{"ip": "192.168.77.7"}]}});
    web.status = serde_json::from_value(status).expect("a status");
    let dataplane = dataplane(&network.node);
    let mut ruleset = Ruleset::default();
    let other = |ranges: &[&str]| {
        let mut web = web.clone();
        let ranges = ranges.iter().map(ToString::to_string).collect();
        web.spec.as_mut().expect("a spec").load_balancer_source_ranges = Some(ranges);
        web
    };
    for (ranges, allowed) in [
        (vec!["192.168.0.0/16", "10.0.2.2/32"], [true, false, true]),
        (vec!["10.0.1.0/24"], [false, true, false]),
    ] {
        let compiled = rules(&other(&ranges), Some(&slice("TCP", 8080, &PODS[..2])));
        ruleset.update_service("default/web", &compiled);
        dataplane.apply(&ruleset).await.expect("applied");
        let clients = [&network.client, &network.pods[0], &network.pods[1]];
        assert_eq!(clients.map(|client| probe_tcp(client, "192.168.77.7:80").is_ok()), allowed, "{ranges:?}");
        assert!(probe_tcp(&network.pods[0], VIP).is_ok(), "the cluster IP is for everybody");
    }
    if has_nft() {
        let listed = network.node.sh("nft list ruleset");
        assert!(listed.contains("192.168.77.7 . 80 . 10.0.1.0/24"), "{listed}");
    }
}

#[tokio::test]
async fn as_root_source_ranges_of_a_shared_address_and_port_differ_by_protocol() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    let mut compiler = Compiler::new(config());
    for (protocol, cluster_ip, range) in
        [("TCP", "10.96.0.10", "10.0.1.0/24"), ("UDP", "10.96.0.11", "10.0.2.0/24")]
    {
        let name = protocol.to_lowercase();
        let mut balancer = service(json!({"type": "LoadBalancer", "clusterIP": cluster_ip,
            "ports": [{"port": 53, "protocol": protocol}], "loadBalancerSourceRanges": [range]}));
        let status = json!({"loadBalancer": {"ingress": [{"ip": "192.168.77.7"}]}});
        balancer.metadata.name = Some(name.clone());
        balancer.status = serde_json::from_value(status).expect("a status");

        compiler.set_service(balancer);
        compiler.set_slice(slice_for_service(
            &name,
            protocol,
            8080,
            json!([{"addresses": [PODS[0]], "nodeName": "here"}]),
        ));
    }
    dataplane(&network.node).apply(compiler.refresh()).await.expect("applied");

    let clients = [&network.pods[0], &network.pods[1]];
    assert_eq!(clients.map(|client| probe_tcp(client, "192.168.77.7:53").is_ok()), [true, false]);
    assert_eq!(
        clients.map(|client| probe_udp(&udp_client(client, "192.168.77.7:53")).is_ok()),
        [false, true]
    );
}

#[tokio::test]
async fn as_root_service_without_endpoints_rejects_connections() {
    let Some(network) = TestNetwork::new(1) else { return };
    let web = service(json!({"type": "NodePort", "clusterIP": "10.96.0.10",
        "ports": [{"name": "", "port": 80, "nodePort": 30080}, {"name": "u", "port": 80, "protocol": "UDP"}]}));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, None)).await.expect("applied");
    for from in [&network.node, &network.pods[0], &network.client] {
        let refused = probe_tcp(from, VIP).expect_err("nobody there");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
    let refused = probe_tcp(&network.client, "192.168.9.1:30080").expect_err("nobody there");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    let refused = probe_udp(&udp_client(&network.pods[0], VIP)).expect_err("nobody there");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn as_root_unmatched_service_cidr_traffic_never_leaves_node() {
    let Some(network) = TestNetwork::new(1) else { return };
    // The default gateway accepts connections to every address in the Service CIDR.
    network.client.sh("ip route add local 10.96.0.0/12 dev lo");
    network.client.run(|| crate::network::serve(9, 80));
    let ask_both =
        |target: &'static str| [&network.node, &network.pods[0]].map(|from| probe_tcp(from, target));
    assert!(ask_both(VIP).iter().all(Result::is_ok), "the gateway answers");

    let dataplane = prepared_dataplane(&network.node).await;
    for answer in ask_both(VIP) {
        assert_eq!(answer.expect_err("nobody knows the services").kind(), ErrorKind::TimedOut);
    }
    network.serve(8080);
    let ruleset = compile([&web_service()], [&slice("TCP", 8080, &PODS[..1])], &config_with_service_cidr());
    dataplane.apply(&ruleset).await.expect("applied");
    assert!(ask_both(VIP).iter().all(|answer| answer.as_ref().is_ok_and(|(pod, _)| *pod == 1)));
    for answer in ask_both("10.96.0.10:81") {
        assert_eq!(answer.expect_err("no such port").kind(), ErrorKind::ConnectionRefused);
    }
    for answer in ask_both("10.96.0.11:80") {
        assert_eq!(answer.expect_err("no such service").kind(), ErrorKind::TimedOut);
    }
    // A restarted proxy leaves the installed rules in place.
    prepared_dataplane(&network.node).await;
    assert!(ask_both(VIP).iter().all(Result::is_ok));
    dataplane.apply(&compile([], [], &config_with_service_cidr())).await.expect("applied");
    for answer in ask_both("10.96.0.10:81") {
        assert_eq!(answer.expect_err("the service is gone").kind(), ErrorKind::TimedOut);
    }
}

#[tokio::test]
async fn as_root_host_subnet_inside_service_cidr_stays_reachable() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.client.run(|| crate::network::serve(9, 80));
    let config = Config { service_cidrs: vec!["192.168.0.0/16".parse().expect("a range")], ..config() };
    dataplane(&network.node).apply(&compile([], [], &config)).await.expect("applied");
    probe_tcp(&network.node, "192.168.9.2:80").expect("an answer from the node's own subnet");
}

/// A node-local DNS cache binds the cluster DNS IP on each node.
#[tokio::test]
async fn as_root_cluster_ip_bound_on_node_is_reachable() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.node.sh("ip address add 10.96.0.53/32 dev lo");
    network.node.run(|| crate::network::serve(9, 80));
    prepared_dataplane(&network.node).await;
    for from in [&network.node, &network.pods[0]] {
        probe_tcp(from, "10.96.0.53:80").expect("an answer");
    }
}

/// Administrators save their firewall with `nft list ruleset`, and `nft` loads all of a file or nothing.
#[tokio::test]
async fn as_root_nft_cli_can_list_and_load_rules() {
    let Some(network) = TestNetwork::new(1) else { return };
    if !has_nft() {
        return;
    }
    let service = service(
        json!({"type": "NodePort", "clusterIP": "10.96.0.10", "externalTrafficPolicy": "Local",
        "clusterIPs": ["10.96.0.10", "fd00:96::10"], "sessionAffinity": "ClientIP", "ports": [{"port": 80, "nodePort": 30080}]}),
    );
    let dataplane = dataplane(&network.node);
    let ruleset = compile([&service], [&slice("TCP", 8080, &PODS[..1])], &config_with_service_cidr());
    dataplane.apply(&ruleset).await.expect("applied");
    network.serve(8080);
    probe_tcp(&network.client, "192.168.9.1:30080").expect("an answer");
    let listed = network.node.sh("nft list ruleset");
    for expected in ["10.96.0.10 . tcp . 80", "10.0.1.2 . 8080", "dnat"] {
        assert!(listed.contains(expected), "{expected}: {listed}");
    }
    let loaded = network.node.sh("nft list ruleset | unshare --net sh -ec 'nft -f -; nft list tables'");
    assert_eq!(loaded, network.node.sh("nft list tables"));
    dataplane.cleanup().await.expect("cleaned up");
    assert_eq!(network.node.sh("nft list ruleset"), "");
}

#[tokio::test]
async fn as_root_session_affinity_holds_until_endpoint_is_removed() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let web =
        service(json!({"clusterIP": "10.96.0.10", "sessionAffinity": "ClientIP", "ports": [{"port": 80}]}));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &PODS)))).await.expect("applied");
    let counts = count_by_endpoint(&network.client, VIP, 20);
    assert_eq!(counts.len(), 1, "{counts:?}");

    let chosen = *counts.keys().next().expect("one endpoint");
    let remaining: Vec<_> = PODS.into_iter().filter(|pod| *pod != PODS[chosen - 1]).collect();
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &remaining)))).await.expect("applied");
    let after = count_by_endpoint(&network.client, VIP, 20);
    assert!(after.len() == 1 && !after.contains_key(&chosen), "{after:?}");

    // The client keeps its new endpoint when the original endpoint comes back.
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &PODS)))).await.expect("applied");
    assert_eq!(
        count_by_endpoint(&network.client, VIP, 20).keys().collect::<Vec<_>>(),
        after.keys().collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn as_root_session_affinity_expires_after_timeout() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let web =
        service(json!({"clusterIP": "10.96.0.10", "sessionAffinity": "ClientIP", "ports": [{"port": 80}],
        "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 1}}}));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &PODS)))).await.expect("applied");
    let mut seen = BTreeMap::new();
    for _ in 0..20 {
        seen.insert(probe_tcp(&network.client, VIP).expect("an answer").0, ());
        if seen.len() > 1 {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(1200)).await;
    }
    panic!("the same endpoint, twenty times, after its time: {seen:?}");
}

#[tokio::test]
async fn as_root_udp_conntrack_is_cleared_for_removed_endpoint() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(5353);
    let dns = service(json!({"type": "NodePort", "clusterIP": "10.96.0.10",
        "ports": [{"port": 53, "protocol": "UDP", "nodePort": 30053}]}));
    let mut ruleset = rules(&dns, Some(&slice("UDP", 5353, &PODS[..2])));
    let dataplane = dataplane(&network.node);
    dataplane.apply(&ruleset).await.expect("applied");
    let sockets =
        [udp_client(&network.client, "10.96.0.10:53"), udp_client(&network.client, "192.168.9.1:30053")];
    for socket in &sockets {
        let (pod, _) = probe_udp(socket).expect("an answer");
        for _ in 0..5 {
            assert_eq!(probe_udp(socket).expect("an answer").0, pod, "a connection stays where it is");
        }
        let remaining = PODS[2 - pod];
        let fewer = rules(&dns, Some(&slice("UDP", 5353, &[remaining])));
        ruleset.update_service("default/web", &fewer);
        dataplane.apply(&ruleset).await.expect("applied");
        wait_until("the other endpoint answers", || {
            probe_udp(socket).is_ok_and(|(other, _)| other == 3 - pod)
        })
        .await;
        let both = rules(&dns, Some(&slice("UDP", 5353, &PODS[..2])));
        ruleset.update_service("default/web", &both);
        dataplane.apply(&ruleset).await.expect("applied");
    }
}

/// Without conntrack cleanup, a UDP client that reuses its source port would never reach a Service created
/// after its first packet.
#[tokio::test]
async fn as_root_udp_conntrack_is_cleared_for_new_service() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.serve(5353);
    let sockets =
        ["10.96.0.10:53", "192.168.9.1:30053", "[fd00:96::10]:53"].map(|to| udp_client(&network.client, to));
    for socket in &sockets {
        socket.set_read_timeout(Some(std::time::Duration::from_millis(100))).expect("a timeout");
        assert!(probe_udp(socket).is_err(), "nobody is there");
    }
    let dns = service(json!({"type": "NodePort", "clusterIPs": ["10.96.0.10", "fd00:96::10"],
        "ports": [{"port": 53, "protocol": "UDP", "nodePort": 30053}]}));
    let six = slice("UDP", 5353, &["fd00:10:1::2"]);
    let mut compiler = Compiler::new(config());
    compiler.set_service(dns);
    compiler.set_slice(slice("UDP", 5353, &PODS[..1]));
    let dataplane = dataplane(&network.node);
    dataplane.apply(compiler.refresh()).await.expect("applied");
    compiler.set_slice(named_slice("six", six));
    dataplane.apply(compiler.refresh()).await.expect("applied");
    for socket in &sockets {
        wait_until("the service answers", || probe_udp(socket).is_ok()).await;
    }
}

#[tokio::test]
async fn as_root_ipv6_service_supports_affinity_node_port_and_hairpin() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    let web = service(json!({"type": "NodePort", "clusterIP": "fd00:96::10", "sessionAffinity": "ClientIP",
        "ports": [{"port": 80, "nodePort": 30080}]}));
    let both = slice("TCP", 8080, &["fd00:10:1::2", "fd00:10:2::2"]);
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web, Some(&both))).await.expect("applied");
    let counts = count_by_endpoint(&network.client, "[fd00:96::10]:80", 10);
    assert_eq!(counts.len(), 1, "{counts:?}");
    assert!(probe_tcp(&network.client, "[fd00:9:0::1]:30080").is_ok());
    let itself = slice("TCP", 8080, &["fd00:10:1::2"]);
    dataplane.apply(&rules(&web, Some(&itself))).await.expect("applied");
    assert_eq!(
        probe_tcp(&network.pods[0], "[fd00:96::10]:80").expect("an answer").1.to_string(),
        "fd00:10:1::1"
    );
    dataplane.apply(&rules(&web, None)).await.expect("applied");
    assert_eq!(
        probe_tcp(&network.client, "[fd00:96::10]:80").expect_err("nobody").kind(),
        ErrorKind::ConnectionRefused
    );
}

#[tokio::test]
async fn as_root_incremental_sync_touches_only_changed_elements() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let mut ruleset = Ruleset::default();
    let dataplane = dataplane(&network.node);
    let mut cost = async |pods: &[&str]| {
        ruleset.update_service("default/web", &rules(&web, Some(&slice("TCP", 8080, pods))));
        let applied = dataplane.apply(&ruleset).await.expect("applied");
        let answered: Vec<_> = count_by_endpoint(&network.client, VIP, 40).into_keys().collect();
        (applied.rebuilt, applied.removed, applied.added, answered)
    };
    // The first sync adds six elements: one chain, one Service, two endpoints and two hairpin entries.
    assert_eq!(cost(&PODS[..2]).await, (true, 0, 6, vec![1, 2]));
    assert_eq!(cost(&PODS[..2]).await, (false, 0, 0, vec![1, 2]));
    // Replacing an endpoint changes one element of the `endpoints` map and one of the `hairpin` set.
    assert_eq!(cost(&PODS[1..]).await, (false, 2, 2, vec![2, 3]));
    // Adding an endpoint adds one element to the `endpoints` map and one to the `hairpin` set, and moves the
    // Service to a new chain.
    assert_eq!(cost(&PODS).await, (false, 1, 4, vec![1, 2, 3]));
    assert_eq!(cost(&PODS[1..]).await, (false, 3, 1, vec![2, 3]));
}

#[tokio::test]
async fn as_root_tables_outlive_dataplane_and_rebuild_after_deletion() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let first = dataplane(&network.node);
    first.apply(&web_ruleset()).await.expect("applied");
    drop(first);
    assert!(probe_tcp(&network.client, VIP).is_ok());

    // A new process rebuilds the table in one transaction.
    let second = dataplane(&network.node);
    let mut ruleset = web_ruleset();
    assert!(second.apply(&ruleset).await.expect("applied").rebuilt);
    assert!(probe_tcp(&network.client, VIP).is_ok());

    // Another process deletes the table, and the next sync restores it.
    dataplane(&network.node).cleanup().await.expect("cleaned");
    assert!(probe_tcp(&network.client, VIP).is_err());
    let other =
        rules(&named_service("other", json!({"clusterIP": "10.96.0.11", "ports": [{"port": 80}]})), None);
    ruleset.update_service("default/other", &other);
    assert!(second.apply(&ruleset).await.expect("applied").rebuilt);
    assert!(probe_tcp(&network.client, VIP).is_ok());

    second.cleanup().await.expect("cleaned");
    second.cleanup().await.expect("cleaning twice is no error");
    assert!(probe_tcp(&network.client, VIP).is_err());
    if has_nft() {
        assert_eq!(network.node.sh("nft list ruleset"), "");
    }
}

#[tokio::test]
async fn as_root_external_table_changes_are_detected_and_restored() {
    let Some(network) = TestNetwork::new(1) else { return };
    if !has_nft() {
        return;
    }
    network.serve(8080);
    let dataplane = dataplane(&network.node);
    let ruleset = rules(&web_service(), Some(&slice("TCP", 8080, &PODS[..1])));
    dataplane.apply(&ruleset).await.expect("applied");
    let noticed =
        async || tokio::time::timeout(std::time::Duration::from_secs(60), dataplane.modified()).await.is_ok();
    network.node.sh("nft add table ip somebodys; nft add chain ip somebodys c");
    assert!(tokio::time::timeout(std::time::Duration::from_millis(200), dataplane.modified()).await.is_err());
    let edits = [
        "nft flush ruleset",
        "nft flush chain ip kube-netproxy dispatch",
        "nft delete element ip kube-netproxy services '{ 10.96.0.10 . tcp . 80 }'",
    ];
    for edit in edits {
        network.node.sh(edit);
        assert!(probe_tcp(&network.client, VIP).is_err(), "{edit}");
        assert!(noticed().await, "{edit}");
        assert!(dataplane.apply(&ruleset).await.expect("applied").rebuilt, "{edit}");
        assert!(probe_tcp(&network.client, VIP).is_ok(), "{edit}");
    }
}

#[tokio::test]
async fn as_root_external_change_wakes_both_proxy_and_enforcer_of_a_shared_dataplane() {
    let Some(network) = TestNetwork::new(0) else { return };
    if !has_nft() {
        return;
    }
    let dataplane = dataplane(&network.node);
    dataplane.apply(&rules(&web_service(), None)).await.expect("applied");
    let mut policies = PolicyRules::default();
    policies.ingress.insert([10, 0, 1, 2].into(), Default::default());
    dataplane.apply_policies(&policies).await.expect("applied");

    network.node.sh("nft flush ruleset");
    let both = futures::future::join(dataplane.modified(), dataplane.policies_modified());
    tokio::time::timeout(std::time::Duration::from_secs(60), both).await.expect("both notice");
}

#[tokio::test]
async fn as_root_nftables_passes_conformance_suite() {
    let Some(network) = TestNetwork::new(0) else { return };
    dataplane_suite(&dataplane(&network.node)).await;
    policy_dataplane_suite(&dataplane(&network.node)).await;
}
