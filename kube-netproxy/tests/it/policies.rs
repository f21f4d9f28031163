//! Network policies, with real packets between network namespaces.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fastrand::Rng;
use kube_netproxy::policy::{Enforcer, EnforcerConfig, Flow, NewPod, Policies, PolicyRules};
use kube_netproxy::{Applied, Config, Dataplane, Error, Nftables, Protocol, Result, Ruleset};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::network::{NetNs, Network, ask, serve};
use crate::objects::service;
use crate::tables::can_list;

const PORTS: [u16; 3] = [7001, 7002, 7003];
const CASES: u32 = 1500;

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(Config::default()).expect("netlink"))
}

/// A pod of the test network.
fn pod(random: &mut Rng, at: usize, six: bool) -> Value {
    let ip = if six { format!("fd00:10:{}::2", at + 1) } else { format!("10.0.{}.2", at + 1) };
    json!({"metadata": {"name": format!("p{at}"), "namespace": (*random.choice(&["a", "b"]).expect("one")),
            "labels": {"x": random.u8(0..3).to_string(), "y": random.u8(0..2).to_string()}},
        "spec": {"nodeName": "here", "containers": [{"name": "c", "ports": [{"name": "named", "protocol": "UDP",
            "containerPort": random.choice(PORTS).expect("one")}]}]},
        "status": {"podIPs": [{"ip": ip}]}})
}

fn labels(random: &mut Rng) -> Value {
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

fn peer(random: &mut Rng, six: bool) -> Value {
    let team = json!({"matchLabels": {"team": random.choice(["a", "b"]).expect("one")}});
    let block = match (six, random.u8(0..4)) {
        (false, 0) => json!({"cidr": "10.0.0.0/16", "except": ["10.0.2.0/24"]}),
        (false, 1) => json!({"cidr": "0.0.0.0/0"}),
        (false, _) => json!({"cidr": format!("10.0.{}.2/32", random.u8(1..4))}),
        (true, 0) => json!({"cidr": "fd00:10::/32", "except": ["fd00:10:2::/64"]}),
        (true, 1) => json!({"cidr": "::/0"}),
        (true, _) => json!({"cidr": format!("fd00:10:{}::/64", random.u8(1..4))}),
    };
    match random.u8(0..4) {
        0 => json!({"podSelector": labels(random)}),
        1 => json!({"namespaceSelector": team}),
        2 => json!({"namespaceSelector": team, "podSelector": labels(random)}),
        _ => json!({"ipBlock": block}),
    }
}

fn port(random: &mut Rng) -> Value {
    match random.u8(0..5) {
        0 => json!({"protocol": "UDP"}),
        1 => json!({"protocol": "TCP", "port": 7001}),
        2 => json!({"protocol": "UDP", "port": "named"}),
        3 => json!({"protocol": "UDP", "port": 7001, "endPort": 7002}),
        _ => json!({"protocol": "UDP", "port": random.choice(PORTS).expect("one")}),
    }
}

fn rules(random: &mut Rng, side: &str, six: bool) -> Value {
    let count = random.usize(0..3);
    let rules = (0..count).map(|_| {
        let mut rule = json!({});
        if random.u8(0..4) > 0 {
            rule[side] = (0..random.usize(1..3)).map(|_| peer(random, six)).collect();
        }
        if random.bool() {
            rule["ports"] = (0..random.usize(1..3)).map(|_| port(random)).collect();
        }
        rule
    });
    rules.collect()
}

fn policy(random: &mut Rng, at: usize, six: bool) -> Value {
    let types = random.choice([vec!["Ingress"], vec!["Egress"], vec!["Ingress", "Egress"]]).expect("one");
    json!({"metadata": {"name": format!("n{at}"), "namespace": random.choice(["a", "b"]).expect("one")},
        "spec": {"podSelector": labels(random), "policyTypes": types, "ingress": rules(random, "from", six),
            "egress": rules(random, "to", six)}})
}

fn world(random: &mut Rng, six: bool) -> (Policies, Value) {
    let (pods, policies): (Vec<_>, Vec<_>) = (
        (0..3).map(|at| pod(random, at, six)).collect(),
        (0..random.usize(0..5)).map(|at| policy(random, at, six)).collect(),
    );
    let mut world = Policies::default();
    for namespace in ["a", "b"] {
        let object = json!({"metadata": {"name": namespace, "labels": {"team": namespace}}});
        world.set_namespace(&serde_json::from_value(object).expect("a namespace"));
    }
    pods.iter().for_each(|pod| world.set_pod(&serde_json::from_value(pod.clone()).expect("a pod")));
    policies
        .iter()
        .for_each(|policy| world.set_policy(&serde_json::from_value(policy.clone()).expect("a policy")));
    (world, json!({"pods": pods, "policies": policies}))
}

/// Somebody in the network: an address, a socket to send from and one for each port.
struct Party {
    address: IpAddr,
    sender: UdpSocket,
    receivers: Vec<UdpSocket>,
}

impl Party {
    fn new(place: &NetNs, address: &str) -> Self {
        let address: IpAddr = address.parse().expect("an address");
        let (sender, receivers) = place.run(move || {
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

/// Sends a packet from everybody to everybody at every port, and compares what arrives with what may.
fn compare(parties: &[Party], world: &Policies, case: u32, shown: &Value) {
    let flows = parties.iter().enumerate().flat_map(|(from, _)| {
        (0..parties.len()).flat_map(move |to| (0..PORTS.len()).map(move |port| (from, to, port)))
    });
    let decided = flows.map(|(from, to, port)| {
        let flow = Flow::new(parties[from].address, parties[to].address, Protocol::Udp, PORTS[port]);
        ((from, to, port), world.decide(&flow).is_allowed())
    });
    let (allowed, denied): (Vec<_>, Vec<_>) = decided.partition(|(_, allowed)| *allowed);
    // What must not arrive goes first: when all else is there it has had its time.
    for ((from, to, port), _) in denied.iter().chain(&allowed) {
        let text = [&case.to_be_bytes()[..], &[*from as u8]].concat();
        let target = SocketAddr::new(parties[*to].address, PORTS[*port]);
        parties[*from].sender.send_to(&text, target).expect("sent");
    }
    let mut missing: Vec<_> = allowed.iter().map(|(flow, _)| *flow).collect();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
    loop {
        for (to, party) in parties.iter().enumerate() {
            for (port, receiver) in party.receivers.iter().enumerate() {
                let mut text = [0; 8];
                while let Ok((5, _)) = receiver.recv_from(&mut text) {
                    let flow = (usize::from(text[4]), to, port);
                    let new = text[..4] == case.to_be_bytes();
                    let place = missing.iter().position(|wanted| *wanted == flow);
                    assert!(!new || place.is_some(), "case {case}: {flow:?} must not arrive: {shown:#}");
                    place.filter(|_| new).map(|place| missing.swap_remove(place));
                }
            }
        }
        if missing.is_empty() {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "case {case}: {missing:?} do not arrive: {shown:#}");
    }
}

async fn packets_follow_the_solver(six: bool) {
    let Some(network) = Network::new(3) else { return };
    let address = |at: usize| if six { format!("fd00:10:{at}::2") } else { format!("10.0.{at}.2") };
    let mut parties: Vec<_> =
        network.pods.iter().enumerate().map(|(at, pod)| Party::new(pod, &address(at + 1))).collect();
    parties.push(Party::new(&network.client, if six { "fd00:9:0::2" } else { "192.168.9.2" }));
    let dataplane = dataplane(&network.node);
    let mut random = Rng::with_seed(7);
    let mut denials = 0;
    for case in 0..CASES {
        let (world, shown) = world(&mut random, six);
        let rules = world.rules_for("here");
        denials += u32::from(!rules.is_empty());
        dataplane.apply_policies(&rules).await.expect("applied");
        compare(&parties, &world, case, &shown);
        if case == 100 && can_list() {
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
async fn root_packets_follow_the_solver() {
    packets_follow_the_solver(false).await;
}

#[tokio::test]
async fn root_packets_follow_the_solver_over_ipv6() {
    packets_follow_the_solver(true).await;
}

fn quiet(types: Value) -> Policies {
    let mut world = Policies::default();
    for at in 1..3 {
        let pod = json!({"metadata": {"name": format!("p{at}"), "namespace": "a"}, "spec": {"nodeName": "here", "containers": []},
            "status": {"podIPs": [{"ip": format!("10.0.{at}.2")}]}});
        world.set_pod(&serde_json::from_value(pod).expect("a pod"));
    }
    let policy = json!({"metadata": {"name": "quiet", "namespace": "a"}, "spec": {"podSelector": {}, "policyTypes": types}});
    world.set_policy(&serde_json::from_value(policy).expect("a policy"));
    world
}

#[tokio::test]
async fn root_the_node_and_connections_that_exist_are_never_held_back() {
    let Some(network) = Network::new(2) else { return };
    network.serve(8080);
    network.node.run(|| serve(9, 8081));
    let dataplane = dataplane(&network.node);
    // Where Services are served the kernel tracks connections.
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    dataplane.apply(&crate::objects::rules(&web, None)).await.expect("applied");
    let socket = crate::network::udp(&network.pods[0], "10.0.2.2:8080");
    crate::network::ask_udp(&socket).expect("an answer");
    dataplane.apply_policies(&quiet(json!(["Ingress", "Egress"])).rules_for("here")).await.expect("applied");
    assert!(ask(&network.pods[0], "10.0.2.2:8080").is_err(), "a new connection");
    crate::network::ask_udp(&socket).expect("an answer over the connection that exists");
    assert!(ask(&network.node, "10.0.1.2:8080").is_ok(), "a probe");
    assert!(ask(&network.pods[0], "192.168.9.1:8081").is_ok(), "the pod's node");
    if can_list() {
        network.node.sh("nft flush ruleset");
        assert!(ask(&network.pods[0], "10.0.2.2:8080").is_ok(), "nothing holds it back");
        tokio::time::timeout(Duration::from_secs(60), dataplane.disturbed()).await.expect("noticed");
        dataplane.apply_policies(&quiet(json!(["Ingress"])).rules_for("here")).await.expect("applied");
        assert!(ask(&network.pods[0], "10.0.2.2:8080").is_err());
    }
}

#[tokio::test]
async fn root_egress_policies_hold_for_the_node_when_they_are_told_to() {
    let Some(network) = Network::new(2) else { return };
    network.serve(8080);
    network.node.run(|| [8081, 8082].map(|port| serve(9, port)));
    let (dataplane, mut world) = (dataplane(&network.node), quiet(json!(["Ingress", "Egress"])));
    dataplane.apply_policies(&world.rules_for("here")).await.expect("applied");
    world.restrict_egress_to_node();
    let rule = json!({"to": [{"ipBlock": {"cidr": "192.168.9.1/32"}}], "ports": [{"port": 8081}]});
    let policy = json!({"metadata": {"name": "node", "namespace": "a"}, "spec": {"policyTypes": ["Egress"], "egress": [rule]}});
    world.set_policy(&serde_json::from_value(policy).expect("a policy"));
    dataplane.apply_policies(&world.rules_for("here")).await.expect("applied");
    assert!(ask(&network.pods[0], "192.168.9.1:8081").is_ok(), "what is allowed");
    assert!(ask(&network.pods[0], "192.168.9.1:8082").is_err(), "another port of the node");
    assert!(ask(&network.node, "10.0.1.2:8080").is_ok(), "a probe");
    assert!(ask(&network.client, "192.168.9.1:8082").is_ok(), "who is no pod");
}

/// Remembers the policies, and can be slow.
#[derive(Debug, Default)]
struct Notes {
    applied: parking_lot::Mutex<Vec<PolicyRules>>,
    fails: std::sync::atomic::AtomicBool,
}

#[async_trait]
impl Dataplane for Notes {
    async fn apply(&self, _: &Ruleset) -> Result<Applied> {
        Ok(Applied::default())
    }

    async fn apply_policies(&self, rules: &PolicyRules) -> Result<Applied> {
        if self.fails.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(Error::Malformed { what: "luck" });
        }
        self.applied.lock().push(rules.clone());
        Ok(Applied::default())
    }

    async fn cleanup(&self) -> Result<()> {
        Ok(())
    }
}

/// An API server with one policy, whose namespace is leaving, and no pods.
fn leaving() -> (kube::Client, tokio::sync::mpsc::UnboundedSender<Value>) {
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
async fn security_28_a_new_pod_waits_for_its_policies_and_keeps_them_until_it_is_gone() {
    let (client, events) = leaving();
    let notes = Arc::<Notes>::default();
    let config = EnforcerConfig { node_name: "here".into(), ..EnforcerConfig::default() };
    let enforcer = Enforcer::new(client, notes.clone(), config);
    let (gate, shutdown) = (enforcer.gate(), CancellationToken::new());
    let task = tokio::spawn(enforcer.run(shutdown.clone()));
    let pod = |name: &str, host: u8| NewPod {
        namespace: "a".into(),
        name: name.into(),
        ips: vec![[10, 0, 0, host].into()],
        ..NewPod::default()
    };
    let held = |notes: &Notes| notes.applied.lock().last().map(|rules| rules.ingress.len());
    gate.admit(pod("one", 1)).await.expect("admitted");
    assert_eq!(held(&notes), Some(1), "in force before the pod starts");
    events.send(json!({"type": "DELETED", "object": {"metadata": {"name": "quiet", "namespace": "a", "resourceVersion": "2"}}}))
        .expect("the watch is there");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(held(&notes), Some(1), "the pod is still there");

    notes.fails.store(true, std::sync::atomic::Ordering::Relaxed);
    let late = gate.admit(pod("two", 2)).await.expect_err("the rules cannot be applied");
    assert_eq!(late.to_string(), "timed out waiting for network policies to be applied");
    shutdown.cancel();
    task.await.expect("no panic").expect("no error");
    assert!(matches!(gate.admit(pod("three", 3)).await, Err(Error::Stopped)));
}
