//! Security tests of the nftables dataplane, with servers and clients in separate network namespaces.

use std::io::Write;
use std::net::TcpListener;

use fastrand::Rng;
use kube_netproxy::internal::Compiler;
use kube_netproxy::policy::{Policies, PolicyDataplane};
use kube_netproxy::{Config, Dataplane, Nftables, compile};
use serde_json::json;

use crate::network::{NetNs, TestNetwork, probe_tcp, probe_udp, udp_client, wait_until};
use crate::objects::{config, named_service, rules, service, slice, slice_for_service};
use crate::tables::{has_nft, normalized_rules};

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(config()).expect("netlink"))
}

/// Makes a neighbor of the node route 127.0.0.1 to the node instead of to its own loopback interface.
fn route_loopback_via_node(neighbour: &NetNs, node: &str) {
    neighbour.sh("for f in /proc/sys/net/ipv4/conf/*/route_localnet; do echo 1 > $f; done");
    neighbour.sh("ip route flush table local 127.0.0.0/8; ip route flush table local 127.0.0.1; true");
    neighbour.sh(&format!("ip route add 127.0.0.1 via {node}"));
}

/// Only the node itself can reach listeners on its loopback interface, even with node ports in use.
#[tokio::test]
async fn as_root_security_node_loopback_is_unreachable_from_neighbors() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.node.run(|| {
        let listener = TcpListener::bind("127.0.0.1:7000").expect("a port");
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let _ = stream.expect("a connection").write_all(b"9 127.0.0.1");
            }
        });
    });
    let web = service(
        json!({"type": "NodePort", "clusterIP": "10.96.0.10", "ports": [{"port": 80, "nodePort": 30080}]}),
    );
    dataplane(&network.node)
        .apply(&rules(&web, Some(&slice("TCP", 8080, &["10.0.1.2"]))))
        .await
        .expect("applied");
    let settings = network.node.sh("cat /proc/sys/net/ipv4/conf/*/route_localnet");
    assert!(settings.lines().all(|line| line == "0"), "{settings}");
    assert!(probe_tcp(&network.node, "127.0.0.1:7000").is_ok());
    for (neighbour, node) in [(&network.pods[0], "10.0.1.1"), (&network.client, "192.168.9.1")] {
        route_loopback_via_node(neighbour, node);
        assert!(probe_tcp(neighbour, "127.0.0.1:7000").is_err(), "from behind {node}");
        assert!(probe_tcp(neighbour, "127.0.0.1:30080").is_err(), "from behind {node}");
    }
}

/// Object names are never embedded in rules, so special characters in them cannot change the ruleset.
#[tokio::test]
async fn as_root_security_object_names_cannot_inject_rules() {
    const PARTS: [&str; 8] = ["\"", "'", "}", "; flush ruleset; ", "#", "\n", "\\", "$(id)"];
    let Some(network) = TestNetwork::new(0) else { return };
    if !has_nft() {
        return;
    }
    let dataplane = dataplane(&network.node);
    let mut random = Rng::with_seed(38);
    let mut plain = None;
    for case in 0..50 {
        let mut name = |plain: &str| match case {
            0 => plain.to_owned(),
            _ => (0..random.usize(1..40)).map(|_| *random.choice(&PARTS).expect("one")).collect(),
        };
        let namespace = name("a");
        let service = name("b");
        let port = name("c");
        let object = json!({"metadata": {"name": service, "namespace": namespace},
            "spec": {"clusterIP": "10.96.0.10", "ports": [{"name": port, "port": 80}]}});
        let endpoints = json!({"metadata": {"name": "x", "namespace": namespace, "labels": {"kubernetes.io/service-name": service}},
            "addressType": "IPv4", "ports": [{"name": port, "port": 8080}], "endpoints": [{"addresses": ["10.0.1.2"]}]});
        let object = serde_json::from_value(object).expect("a service");
        let endpoints = serde_json::from_value(endpoints).expect("a slice");
        dataplane.apply(&compile([&object], [&endpoints], &config())).await.expect("applied");
        let rules = normalized_rules(&network.node);
        assert_eq!(&rules, plain.get_or_insert_with(|| rules.clone()), "{namespace:?} {service:?} {port:?}");

        let mut policies = Policies::default();
        let pod = json!({"metadata": {"name": "p", "namespace": namespace}, "spec": {"nodeName": "here", "containers": []},
            "status": {"podIPs": [{"ip": "10.0.1.2"}]}});
        policies.set_pod(&serde_json::from_value(pod).expect("a pod"));
        let policy = json!({"metadata": {"name": service, "namespace": namespace}, "spec": {"podSelector": {}, "ingress": [{}]}});
        policies.set_policy(&serde_json::from_value(policy).expect("a policy"));
        dataplane.apply_policies(&policies.rules_for("here")).await.expect("applied");
        let listed = network.node.sh("nft list ruleset");
        assert!(!listed.contains("flush") && !listed.contains("$("), "{listed}");
    }
}

/// A new pod reuses a deleted pod's IP. Clients of the old pod's Service must not reach the new pod.
#[tokio::test]
async fn as_root_security_reused_pod_ip_gets_no_stale_traffic() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.serve(5353);
    let ports = json!([{"port": 53, "protocol": "UDP"}]);
    let old = service(json!({"clusterIP": "10.96.0.10", "ports": ports}));
    let new = named_service("new", json!({"clusterIP": "10.96.0.11", "ports": ports}));
    let mut compiler = Compiler::new(config());
    let dataplane = dataplane(&network.node);
    compiler.set_service(old);
    compiler.set_service(new);
    compiler.set_slice(slice("UDP", 5353, &["10.0.1.2"]));
    dataplane.apply(compiler.refresh()).await.expect("applied");
    let client = udp_client(&network.client, "10.96.0.10:53");
    probe_udp(&client).expect("an answer");

    // Both EndpointSlice changes are applied in one sync, so the kernel sees no intermediate state.
    compiler.set_slice(slice_for_service("web", "UDP", 5353, json!([])));
    compiler.set_slice(slice_for_service("new", "UDP", 5353, json!([{"addresses": ["10.0.1.2"]}])));
    dataplane.apply(compiler.refresh()).await.expect("applied");
    wait_until("it would talk to a stranger", || probe_udp(&client).is_err()).await;
    probe_udp(&udp_client(&network.client, "10.96.0.11:53")).expect("an answer");
}

/// When pods are detected by interface, traffic from other interfaces is masqueraded regardless of its source
/// address.
#[tokio::test]
async fn as_root_local_traffic_is_detected_by_interface() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    for inside in ["pod*", "pod1"] {
        let config =
            Config { cluster_cidrs: vec![], cluster_interfaces: vec![inside.into()], ..Config::default() };
        let dataplane = network.node.run(|| Nftables::new(config).expect("netlink"));
        let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
        dataplane.apply(&rules(&web, Some(&slice("TCP", 8080, &["10.0.2.2"])))).await.expect("applied");
        let source = |from| probe_tcp(from, "10.96.0.10:80").expect("an answer").1.to_string();
        assert_eq!(source(&network.pods[0]), "10.0.1.2", "{inside}");
        assert_eq!(source(&network.client), "10.0.2.1", "{inside}");
    }
}
