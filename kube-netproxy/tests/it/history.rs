//! The rules in force depend on the objects alone, not on what was before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_netproxy::{Compiler, Config, Dataplane, Nftables, Proxy, compile};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, shown};
use crate::network::{NetNs, Network};
use crate::objects::{config, service, slice};
use crate::tables::{can_list, chains, meaning};

const CHANGES: usize = 1000;
/// Few enough that services claim each other's addresses and ports.
const SERVICES: u8 = 30;

fn guarding() -> Config {
    let service_cidrs = ["10.96.0.0/12", "fd00:96::/112"].map(|range| range.parse().expect("a range")).into();
    Config { service_cidrs, ..config() }
}

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(guarding()).expect("netlink"))
}

fn random_service(random: &mut Rng, n: u8) -> Service {
    let policy = |random: &mut Rng| if random.bool() { "Local" } else { "Cluster" };
    let kind = *random.choice(&["ClusterIP", "NodePort", "LoadBalancer"]).expect("one");
    let node_port = (kind != "ClusterIP").then(|| 30000 + i32::from(random.u8(0..20)));
    let protocol = *random.choice(&["TCP", "UDP", "SCTP"]).expect("one");
    let affinity = if random.bool() { "ClientIP" } else { "None" };
    let ranges = (random.u8(0..3) == 0).then(|| json!(["192.168.0.0/16", "10.0.1.0/24"]));
    let external = (random.u8(0..4) == 0).then(|| json!([format!("192.0.2.{}", random.u8(1..4))]));
    let spec = json!({"type": kind, "clusterIP": format!("10.96.0.{n}"), "clusterIPs": [format!("10.96.0.{n}"), format!("fd00:96::{n}")],
        "ports": [{"name": "a", "port": 80, "protocol": protocol, "nodePort": node_port}, {"name": "b", "port": 81}],
        "sessionAffinity": affinity, "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": random.u16(1..400)}},
        "internalTrafficPolicy": policy(random), "externalTrafficPolicy": policy(random),
        "externalIPs": external, "loadBalancerSourceRanges": ranges});
    let status = json!({"loadBalancer": {"ingress": [{"ip": format!("192.0.2.{}", random.u8(10..20))}]}});
    let object = json!({"metadata": {"name": format!("s{n}"), "namespace": "default"}, "spec": spec, "status": status});
    serde_json::from_value(object).expect("a service")
}

fn random_slice(random: &mut Rng, n: u8, six: bool) -> EndpointSlice {
    let net = if six { "fd00:10:1::" } else { "10.0.1." };
    let endpoint = |random: &mut Rng| {
        json!({"addresses": [format!("{net}{}", random.u8(1..12))],
            "nodeName": random.choice(["here", "there"]), "conditions": {"ready": random.u8(0..5) > 0}})
    };
    let count = random.usize(0..7);
    let endpoints: Vec<_> = (0..count).map(|_| endpoint(random)).collect();
    let family = if six { "IPv6" } else { "IPv4" };
    let port =
        |name: &str, protocol: &str, port: u16| json!({"name": name, "protocol": protocol, "port": port});
    let object = json!({"metadata": {"name": format!("s{n}-{family}"), "namespace": "default",
            "labels": {"kubernetes.io/service-name": format!("s{n}")}}, "addressType": family, "endpoints": endpoints,
        "ports": [port("a", "TCP", 8080), port("a", "UDP", 8080), port("a", "SCTP", 8080), port("b", "TCP", 8081)]});
    serde_json::from_value(object).expect("a slice")
}

/// The objects that there are, and a compiler that is told of each change.
struct World {
    random: Rng,
    services: BTreeMap<String, Service>,
    slices: BTreeMap<String, EndpointSlice>,
    compiler: Compiler,
}

impl World {
    fn new() -> Self {
        let compiler = Compiler::new(guarding());
        Self { random: Rng::with_seed(15), services: BTreeMap::new(), slices: BTreeMap::new(), compiler }
    }

    fn change(&mut self) {
        let n = self.random.u8(1..=SERVICES);
        let six = self.random.u8(0..3) == 0;
        let (service, slice) =
            (format!("default/s{n}"), format!("default/s{n}-{}", if six { "IPv6" } else { "IPv4" }));
        match self.random.u8(0..10) {
            0 => {
                self.services.remove(&service);
                self.compiler.remove_service(&service);
            }
            1 => {
                self.slices.remove(&slice);
                self.compiler.remove_slice(&slice);
            }
            2..=4 => {
                let object = random_service(&mut self.random, n);
                self.services.insert(service, object.clone());
                self.compiler.set_service(object);
            }
            _ => {
                let object = random_slice(&mut self.random, n, six);
                self.slices.insert(slice, object.clone());
                self.compiler.set_slice(object);
            }
        }
    }
}

/// What somebody else may do to the tables.
const EDITS: [&str; 4] = [
    "nft flush ruleset",
    "nft flush chain ip kube-netproxy dispatch",
    "nft flush map ip kube-netproxy endpoints",
    "nft add element ip kube-netproxy addresses '{ 10.96.9.9 }'",
];

#[tokio::test]
async fn root_a_thousand_changes_leave_the_rules_of_a_fresh_start() {
    let Some(network) = Network::new(0) else { return };
    if !can_list() {
        return;
    }
    let (mut world, old) = (World::new(), dataplane(&network.node));
    for change in 1..=CHANGES {
        world.change();
        old.apply(world.compiler.refresh()).await.expect("applied");
        if change % 100 == 50 {
            let edit = EDITS[change / 100 % EDITS.len()];
            network.node.sh(edit);
            let noticed = tokio::time::timeout(Duration::from_secs(60), old.disturbed()).await;
            assert!(noticed.is_ok(), "{edit}");
            assert!(old.apply(world.compiler.refresh()).await.expect("applied").rebuilt, "{edit}");
        }
        if change % 250 == 0 {
            let place = NetNs::new();
            let fresh = compile(world.services.values(), world.slices.values(), &guarding());
            dataplane(&place).apply(&fresh).await.expect("applied");
            let (now, wanted) = (meaning(&network.node), meaning(&place));
            assert!(wanted.len() > 100, "{wanted:#?}");
            let differs = now.iter().filter(|line| !wanted.contains(line));
            let differs: Vec<_> = differs.chain(wanted.iter().filter(|line| !now.contains(line))).collect();
            assert!(differs.is_empty(), "after {change} changes: {differs:#?}");
        }
    }
}

/// Each way to keep clients has chains of its own, and users choose its time.
#[tokio::test]
async fn root_chains_that_nobody_needs_any_more_go() {
    let Some(network) = Network::new(0) else { return };
    if !can_list() {
        return;
    }
    let (mut compiler, dataplane) = (Compiler::new(config()), dataplane(&network.node));
    compiler.set_slice(slice("TCP", 8080, &["10.0.1.2"]));
    let mut most = 0;
    for seconds in 1..=300 {
        let affinity = json!({"clientIP": {"timeoutSeconds": seconds}});
        compiler.set_service(service(json!({"clusterIP": "10.96.0.10", "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": affinity, "ports": [{"port": 80}]})));
        dataplane.apply(compiler.refresh()).await.expect("applied");
        if seconds % 50 == 0 {
            most = most.max(chains(&network.node));
        }
    }
    assert!(most < 100, "{most} chains");
}

/// A service and a slice, and a range that only services have.
fn cluster(range: Value) -> Cluster {
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let range =
        json!({"metadata": {"name": "kubernetes", "resourceVersion": "1"}, "spec": {"cidrs": [range]}});
    let cluster = Cluster::new(vec![shown(&web, 1)], vec![shown(&slice("TCP", 8080, &["10.0.1.2"]), 1)]);
    cluster.with_ranges(vec![range])
}

#[tokio::test]
async fn root_a_proxy_restores_its_rules_and_knows_the_service_range() {
    let Some(network) = Network::new(1) else { return };
    if !can_list() {
        return;
    }
    let dataplane = Arc::new(network.node.run(|| Nftables::new(config()).expect("netlink")));
    let cluster = cluster(json!("10.96.0.0/12"));
    let proxy = Proxy::new(cluster.client(), dataplane, config()).with_service_cidrs();
    let (mut status, shutdown) = (proxy.status(), CancellationToken::new());
    let task = tokio::spawn(proxy.run(shutdown.clone()));
    let mut synced = async |syncs: u64| {
        let wait = status.wait_for(|status| status.syncs >= syncs);
        let status = tokio::time::timeout(Duration::from_secs(20), wait).await;
        status.expect("in time").expect("running").syncs
    };
    let syncs = synced(1).await;
    let rules = meaning(&network.node);
    assert!(rules.iter().any(|line| line.contains("ip addresses 10.96.0.10")), "{rules:#?}");
    assert!(rules.iter().any(|line| line.contains("stray") && line.contains("drop")), "{rules:#?}");
    network.node.sh("nft flush ruleset");
    synced(syncs + 1).await;
    assert_eq!(meaning(&network.node), rules);

    // The cluster gets another range.
    let more =
        json!({"metadata": {"name": "more", "resourceVersion": "2"}, "spec": {"cidrs": ["10.200.0.0/24"]}});
    cluster.send("ADDED", more);
    let guarded = async {
        while !meaning(&network.node).iter().any(|line| line.contains("10.200.0.0/24")) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), guarded).await.expect("the new range is guarded");
    shutdown.cancel();
    task.await.expect("no panic").expect("no error");
}
