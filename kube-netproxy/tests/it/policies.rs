//! Tests of NetworkPolicy enforcement, with real packets between network namespaces.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fastrand::Rng;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, Flow, NewPod, Policies, PolicyDataplane, PolicyRules};
use kube_netproxy::{Config, Dataplane, Error, Nftables, Protocol, Result, SyncStats};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::network::{NetNs, TestNetwork, probe_tcp, serve};
use crate::objects::service;
use crate::tables::has_nft;

const PORTS: [u16; 3] = [7001, 7002, 7003];
const CASES: u32 = 1500;

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(Config::default()).expect("netlink"))
}

/// Builds a pod of the test network with a random namespace, labels and named port.
fn random_pod(random: &mut Rng, index: usize, is_ipv6: bool) -> Value {
    let ip = if is_ipv6 { format!("fd00:10:{}::2", index + 1) } else { format!("10.0.{}.2", index + 1) };
    json!({"metadata": {"name": format!("p{index}"), "namespace": (*random.choice(&["a", "b"]).expect("one")),
            "labels": {"x": random.u8(0..3).to_string(), "y": random.u8(0..2).to_string()}},
        "spec": {"nodeName": "here", "containers": [{"name": "c", "ports": [{"name": "named", "protocol": "UDP",
            "containerPort": random.choice(PORTS).expect("one")}]}]},
        "status": {"podIPs": [{"ip": ip}]}})
}

fn random_selector(random: &mut Rng) -> Value {
    match random.u8(0..4) {
        0 => json!({}),
        1 => json!({"matchLabels": {"x": random.u8(0..3).to_string()}}),
        2 => json!({"matchLabels": {"y": random.u8(0..2).to_string()}}),
        _ => {
            let operator = *random.choice(&["In", "NotIn"]).expect("one");
            json!({"matchExpressions": [{"key": "x", "operator": operator, "values": ["0", random.u8(0..3).to_string()]}]})
        }
    }
}

fn random_peer(random: &mut Rng, is_ipv6: bool) -> Value {
    let team = json!({"matchLabels": {"team": random.choice(["a", "b"]).expect("one")}});
    let block = match (is_ipv6, random.u8(0..4)) {
        (false, 0) => json!({"cidr": "10.0.0.0/16", "except": ["10.0.2.0/24"]}),
        (false, 1) => json!({"cidr": "0.0.0.0/0"}),
        (false, _) => json!({"cidr": format!("10.0.{}.2/32", random.u8(1..4))}),
        (true, 0) => json!({"cidr": "fd00:10::/32", "except": ["fd00:10:2::/64"]}),
        (true, 1) => json!({"cidr": "::/0"}),
        (true, _) => json!({"cidr": format!("fd00:10:{}::/64", random.u8(1..4))}),
    };
    match random.u8(0..4) {
        0 => json!({"podSelector": random_selector(random)}),
        1 => json!({"namespaceSelector": team}),
        2 => json!({"namespaceSelector": team, "podSelector": random_selector(random)}),
        _ => json!({"ipBlock": block}),
    }
}

fn random_port(random: &mut Rng) -> Value {
    match random.u8(0..5) {
        0 => json!({"protocol": "UDP"}),
        1 => json!({"protocol": "TCP", "port": 7001}),
        2 => json!({"protocol": "UDP", "port": "named"}),
        3 => json!({"protocol": "UDP", "port": 7001, "endPort": 7002}),
        _ => json!({"protocol": "UDP", "port": random.choice(PORTS).expect("one")}),
    }
}

fn random_rules(random: &mut Rng, side: &str, is_ipv6: bool) -> Value {
    let count = random.usize(0..3);
    let rules = (0..count).map(|_| {
        let mut rule = json!({});
        if random.u8(0..4) > 0 {
            rule[side] = (0..random.usize(1..3)).map(|_| random_peer(random, is_ipv6)).collect();
        }
        if random.bool() {
            rule["ports"] = (0..random.usize(1..3)).map(|_| random_port(random)).collect();
        }
        rule
    });
    rules.collect()
}

fn random_policy(random: &mut Rng, index: usize, is_ipv6: bool) -> Value {
    let types = random.choice([vec!["Ingress"], vec!["Egress"], vec!["Ingress", "Egress"]]).expect("one");
    json!({"metadata": {"name": format!("n{index}"), "namespace": random.choice(["a", "b"]).expect("one")},
        "spec": {"podSelector": random_selector(random), "policyTypes": types, "ingress": random_rules(random, "from", is_ipv6),
            "egress": random_rules(random, "to", is_ipv6)}})
}

fn random_cluster(random: &mut Rng, is_ipv6: bool) -> (Policies, Value) {
    let pods: Vec<_> = (0..3).map(|index| random_pod(random, index, is_ipv6)).collect();
    let policies: Vec<_> =
        (0..random.usize(0..5)).map(|index| random_policy(random, index, is_ipv6)).collect();
    let mut state = Policies::default();
    for namespace in ["a", "b"] {
        let object = json!({"metadata": {"name": namespace, "labels": {"team": namespace}}});
        state.set_namespace(&serde_json::from_value(object).expect("a namespace"));
    }
    for pod in &pods {
        state.set_pod(&serde_json::from_value(pod.clone()).expect("a pod"));
    }
    for policy in &policies {
        state.set_policy(&serde_json::from_value(policy.clone()).expect("a policy"));
    }
    (state, json!({"pods": pods, "policies": policies}))
}

/// A host in the test network: its address, a sending socket, and a receiving socket per port.
struct TestHost {
    address: IpAddr,
    sender: UdpSocket,
    receivers: Vec<UdpSocket>,
}

impl TestHost {
    fn new(netns: &NetNs, address: &str) -> Self {
        let address: IpAddr = address.parse().expect("an address");
        let (sender, receivers) = netns.run(move || {
            let open = |port: u16| {
                let socket = UdpSocket::bind((address, port)).expect("a port");
                socket.set_nonblocking(true).expect("a socket");
                socket
            };
            (open(0), PORTS.map(open).into())
        });
        Self { address, sender, receivers }
    }
}

/// Sends a packet between every pair of hosts on every port, and asserts that exactly the allowed packets arrive.
fn assert_delivery(hosts: &[TestHost], state: &Policies, case: u32, manifests: &Value) {
    let flows = hosts.iter().enumerate().flat_map(|(from, _)| {
        (0..hosts.len()).flat_map(move |to| (0..PORTS.len()).map(move |port| (from, to, port)))
    });
    let decided = flows.map(|(from, to, port)| {
        let flow = Flow::new(hosts[from].address, hosts[to].address, Protocol::Udp, PORTS[port]);
        ((from, to, port), state.decide(&flow).is_allowed())
    });
    let (allowed, denied): (Vec<_>, Vec<_>) = decided.partition(|(_, allowed)| *allowed);
    // Send the denied packets first, so that they have had time to arrive once all allowed packets have.
    for ((from, to, port), _) in denied.iter().chain(&allowed) {
        let text = [&case.to_be_bytes()[..], &[*from as u8]].concat();
        let target = SocketAddr::new(hosts[*to].address, PORTS[*port]);
        hosts[*from].sender.send_to(&text, target).expect("sent");
    }
    let mut missing: Vec<_> = allowed.iter().map(|(flow, _)| *flow).collect();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
    loop {
        for (to, host) in hosts.iter().enumerate() {
            for (port, receiver) in host.receivers.iter().enumerate() {
                let mut text = [0; 8];
                while let Ok((5, _)) = receiver.recv_from(&mut text) {
                    let flow = (usize::from(text[4]), to, port);
                    let new = text[..4] == case.to_be_bytes();
                    let position = missing.iter().position(|expected| *expected == flow);
                    assert!(
                        !new || position.is_some(),
                        "case {case}: {flow:?} must not arrive: {manifests:#}"
                    );
                    position.filter(|_| new).map(|position| missing.swap_remove(position));
                }
            }
        }
        if missing.is_empty() {
            return;
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "case {case}: {missing:?} do not arrive: {manifests:#}"
        );
    }
}

async fn check_random_policies(is_ipv6: bool) {
    let Some(network) = TestNetwork::new(3) else { return };
    let address =
        |index: usize| if is_ipv6 { format!("fd00:10:{index}::2") } else { format!("10.0.{index}.2") };
    let mut hosts: Vec<_> =
        network.pods.iter().enumerate().map(|(index, pod)| TestHost::new(pod, &address(index + 1))).collect();
    hosts.push(TestHost::new(&network.client, if is_ipv6 { "fd00:9:0::2" } else { "192.168.9.2" }));
    let dataplane = dataplane(&network.node);
    let mut random = Rng::with_seed(7);
    let mut denials = 0;
    for case in 0..CASES {
        let (state, manifests) = random_cluster(&mut random, is_ipv6);
        let rules = state.rules_for("here");
        denials += u32::from(!rules.is_empty());
        dataplane.apply_policies(&rules).await.expect("applied");
        assert_delivery(&hosts, &state, case, &manifests);
        if case == 100 && has_nft() {
            let listed = network.node.sh("nft list ruleset");
            assert!(
                rules.is_empty() || listed.contains("vmap @senders") || listed.contains("vmap @receivers"),
                "{listed}"
            );
        }
    }
    assert!(denials > CASES / 2, "{denials} cases hold somebody back");
    dataplane.apply_policies(&PolicyRules::default()).await.expect("applied");
}

#[tokio::test]
async fn as_root_network_policy_packet_delivery_matches_computed_verdicts() {
    check_random_policies(false).await;
}

#[tokio::test]
async fn as_root_network_policy_ipv6_packet_delivery_matches_computed_verdicts() {
    check_random_policies(true).await;
}

fn deny_all(types: Value) -> Policies {
    let mut state = Policies::default();
    for index in 1..3 {
        let pod = json!({"metadata": {"name": format!("p{index}"), "namespace": "a"}, "spec": {"nodeName": "here", "containers": []},
            "status": {"podIPs": [{"ip": format!("10.0.{index}.2")}]}});
        state.set_pod(&serde_json::from_value(pod).expect("a pod"));
    }
    let policy = json!({"metadata": {"name": "quiet", "namespace": "a"}, "spec": {"podSelector": {}, "policyTypes": types}});
    state.set_policy(&serde_json::from_value(policy).expect("a policy"));
    state
}

#[tokio::test]
async fn as_root_network_policy_allows_node_and_established_connections() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    network.node.run(|| serve(9, 8081));
    let dataplane = dataplane(&network.node);
    // Program a Service, because its NAT rules activate conntrack.
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    dataplane.apply(&crate::objects::rules(&web, None)).await.expect("applied");
    let socket = crate::network::udp_client(&network.pods[0], "10.0.2.2:8080");
    crate::network::probe_udp(&socket).expect("an answer");
    dataplane
        .apply_policies(&deny_all(json!(["Ingress", "Egress"])).rules_for("here"))
        .await
        .expect("applied");
    assert!(probe_tcp(&network.pods[0], "10.0.2.2:8080").is_err(), "a new connection");
    crate::network::probe_udp(&socket).expect("an answer over the connection that exists");
    assert!(probe_tcp(&network.node, "10.0.1.2:8080").is_ok(), "a probe");
    assert!(probe_tcp(&network.pods[0], "192.168.9.1:8081").is_err(), "the pod's node");
    if has_nft() {
        network.node.sh("nft flush ruleset");
        assert!(probe_tcp(&network.pods[0], "10.0.2.2:8080").is_ok(), "nothing holds it back");
        tokio::time::timeout(Duration::from_secs(60), dataplane.policies_modified()).await.expect("noticed");
        dataplane.apply_policies(&deny_all(json!(["Ingress"])).rules_for("here")).await.expect("applied");
        assert!(probe_tcp(&network.pods[0], "10.0.2.2:8080").is_err());
    }
}

#[tokio::test]
async fn as_root_egress_policy_restricts_pod_to_node_traffic() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.serve(8080);
    network.node.run(|| [8081, 8082].map(|port| serve(9, port)));
    let dataplane = dataplane(&network.node);
    let mut state = deny_all(json!(["Ingress", "Egress"]));
    dataplane.apply_policies(&state.rules_for("here")).await.expect("applied");
    let rule = json!({"to": [{"ipBlock": {"cidr": "192.168.9.1/32"}}], "ports": [{"port": 8081}]});
    let policy = json!({"metadata": {"name": "node", "namespace": "a"}, "spec": {"policyTypes": ["Egress"], "egress": [rule]}});
    state.set_policy(&serde_json::from_value(policy).expect("a policy"));
    dataplane.apply_policies(&state.rules_for("here")).await.expect("applied");
    assert!(probe_tcp(&network.pods[0], "192.168.9.1:8081").is_ok(), "what is allowed");
    assert!(probe_tcp(&network.pods[0], "192.168.9.1:8082").is_err(), "another port of the node");
    assert!(probe_tcp(&network.node, "10.0.1.2:8080").is_ok(), "a probe");
    assert!(probe_tcp(&network.client, "192.168.9.1:8082").is_ok(), "who is no pod");
}

/// A dataplane that records the applied policy rules, and can be made to fail.
#[derive(Debug, Default)]
struct RecordingDataplane {
    applied: parking_lot::Mutex<Vec<PolicyRules>>,
    fails: std::sync::atomic::AtomicBool,
}

#[async_trait]
impl PolicyDataplane for RecordingDataplane {
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        if self.fails.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(Error::Malformed { what: "luck" });
        }
        self.applied.lock().push(rules.clone());
        Ok(SyncStats::default())
    }
}

/// Returns a client for a fake API server with one policy in a terminating namespace and no pods, and a
/// sender for policy watch events.
fn terminating_namespace_client() -> (kube::Client, tokio::sync::mpsc::UnboundedSender<Value>) {
    let (sender, events) = tokio::sync::mpsc::unbounded_channel::<Value>();
    let events = Arc::new(tokio::sync::Mutex::new(events));
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let events = events.clone();
        async move {
            let uri = request.uri().to_string();
            let policies = uri.contains("networkpolicies");
            let quiet = json!({"metadata": {"name": "quiet", "namespace": "a", "resourceVersion": "1"}, "spec": {"podSelector": {}}});
            let answer = match () {
                () if uri.contains("watch=true") && policies => {
                    events.lock().await.recv().await.unwrap_or_default().to_string() + "\n"
                }
                () if uri.contains("watch=true") => std::future::pending().await,
                () if uri.contains("/namespaces/a") => {
                    json!({"metadata": {"name": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"}})
                        .to_string()
                }
                () => {
                    let items = if policies { json!([quiet]) } else { json!([]) };
                    json!({"metadata": {"resourceVersion": "1"}, "items": items}).to_string()
                }
            };
            Ok::<_, std::convert::Infallible>(http::Response::new(kube::client::Body::from(
                answer.into_bytes(),
            )))
        }
    });
    (kube::Client::new(service, "default"), sender)
}

#[tokio::test(start_paused = true)]
async fn security_policies_cover_pod_from_startup_to_deletion() {
    let (client, events) = terminating_namespace_client();
    let recorder = Arc::<RecordingDataplane>::default();
    let config = EnforcerConfig { node_name: "here".into(), ..EnforcerConfig::default() };
    let enforcer = Enforcer::new(client, recorder.clone(), config);
    let gate = enforcer.gate();
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(enforcer.run(shutdown.clone()));
    let pod = |name: &str, host: u8| NewPod {
        namespace: "a".into(),
        name: name.into(),
        ips: vec![[10, 0, 0, host].into()],
        ..NewPod::default()
    };
    let isolated_count =
        |recorder: &RecordingDataplane| recorder.applied.lock().last().map(|rules| rules.ingress.len());
    gate.admit(pod("one", 1)).await.expect("admitted");
    assert_eq!(isolated_count(&recorder), Some(1), "in force before the pod starts");
    events.send(json!({"type": "DELETED", "object": {"metadata": {"name": "quiet", "namespace": "a", "resourceVersion": "2"}}}))
        .expect("the watch is there");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(isolated_count(&recorder), Some(1), "the pod is still there");

    recorder.fails.store(true, std::sync::atomic::Ordering::Relaxed);
    let late = gate.admit(pod("two", 2)).await.expect_err("the rules cannot be applied");
    assert_eq!(late.to_string(), "timed out waiting for network policies to be applied");
    shutdown.cancel();
    task.await.expect("no panic").expect("no error");
    assert!(matches!(gate.admit(pod("three", 3)).await, Err(Error::Stopped)));
}
