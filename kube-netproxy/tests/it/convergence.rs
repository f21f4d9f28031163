//! Tests that the installed rules depend only on the current objects, not on the history of changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_netproxy::internal::Compiler;
use kube_netproxy::{Config, Dataplane, Nftables, Proxy, compile};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::fake_apiserver::{FakeApiServer, with_resource_version};
use crate::network::{NetNs, TestNetwork};
use crate::objects::{config, service, slice};
use crate::tables::{chain_count, has_nft, normalized_rules};

const CHANGES: usize = 1000;
/// Number of Services; small enough that they conflict over addresses and ports.
const SERVICES: u8 = 30;

fn config_with_service_cidrs() -> Config {
    let service_cidrs = ["10.96.0.0/12", "fd00:96::/112"].map(|range| range.parse().expect("a range")).into();
    Config { service_cidrs, ..config() }
}

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(config_with_service_cidrs()).expect("netlink"))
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

fn random_slice(random: &mut Rng, n: u8, is_ipv6: bool) -> EndpointSlice {
    let net = if is_ipv6 { "fd00:10:1::" } else { "10.0.1." };
    let endpoint = |random: &mut Rng| {
        json!({"addresses": [format!("{net}{}", random.u8(1..12))],
            "nodeName": random.choice(["here", "there"]), "conditions": {"ready": random.u8(0..5) > 0}})
    };
    let count = random.usize(0..7);
    let endpoints: Vec<_> = (0..count).map(|_| endpoint(random)).collect();
    let family = if is_ipv6 { "IPv6" } else { "IPv4" };
    let port =
        |name: &str, protocol: &str, port: u16| json!({"name": name, "protocol": protocol, "port": port});
    let object = json!({"metadata": {"name": format!("s{n}-{family}"), "namespace": "default",
            "labels": {"kubernetes.io/service-name": format!("s{n}")}}, "addressType": family, "endpoints": endpoints,
        "ports": [port("a", "TCP", 8080), port("a", "UDP", 8080), port("a", "SCTP", 8080), port("b", "TCP", 8081)]});
    serde_json::from_value(object).expect("a slice")
}

/// The current Services and EndpointSlices, and a compiler that receives every random change.
struct RandomizedServicesFixture {
    random: Rng,
    services: BTreeMap<String, Service>,
    slices: BTreeMap<String, EndpointSlice>,
    compiler: Compiler,
}

impl RandomizedServicesFixture {
    fn new() -> Self {
        let compiler = Compiler::new(config_with_service_cidrs());
        Self { random: Rng::with_seed(15), services: BTreeMap::new(), slices: BTreeMap::new(), compiler }
    }

    fn apply_random_change(&mut self) {
        let n = self.random.u8(1..=SERVICES);
        let is_ipv6 = self.random.u8(0..3) == 0;
        let service = format!("default/s{n}");
        let slice = format!("default/s{n}-{}", if is_ipv6 { "IPv6" } else { "IPv4" });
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
                let object = random_slice(&mut self.random, n, is_ipv6);
                self.slices.insert(slice, object.clone());
                self.compiler.set_slice(object);
            }
        }
    }
}

/// External modifications of the nftables tables.
const EXTERNAL_EDITS: [&str; 4] = [
    "nft flush ruleset",
    "nft flush chain ip kube-netproxy dispatch",
    "nft flush map ip kube-netproxy endpoints",
    "nft add element ip kube-netproxy addresses '{ 10.96.9.9 }'",
];

#[tokio::test]
async fn as_root_incremental_syncs_match_full_rebuild() {
    let Some(network) = TestNetwork::new(0) else { return };
    if !has_nft() {
        return;
    }
    let mut model = RandomizedServicesFixture::new();
    let old = dataplane(&network.node);
    for change in 1..=CHANGES {
        model.apply_random_change();
        old.apply(model.compiler.refresh()).await.expect("applied");
        if change % 100 == 50 {
            let edit = EXTERNAL_EDITS[change / 100 % EXTERNAL_EDITS.len()];
            network.node.sh(edit);
            let noticed = tokio::time::timeout(Duration::from_secs(60), old.modified()).await;
            assert!(noticed.is_ok(), "{edit}");
            assert!(old.apply(model.compiler.refresh()).await.expect("applied").rebuilt, "{edit}");
        }
        if change % 250 == 0 {
            let fresh_node = NetNs::new();
            let fresh = compile(model.services.values(), model.slices.values(), &config_with_service_cidrs());
            dataplane(&fresh_node).apply(&fresh).await.expect("applied");
            let actual = normalized_rules(&network.node);
            let expected = normalized_rules(&fresh_node);
            assert!(expected.len() > 100, "{expected:#?}");
            let differs = actual.iter().filter(|line| !expected.contains(line));
            let differs: Vec<_> =
                differs.chain(expected.iter().filter(|line| !actual.contains(line))).collect();
            assert!(differs.is_empty(), "after {change} changes: {differs:#?}");
        }
    }
}

/// Each session affinity timeout needs its own chains, and users can choose any timeout.
#[tokio::test]
async fn as_root_unused_chains_are_garbage_collected() {
    let Some(network) = TestNetwork::new(0) else { return };
    if !has_nft() {
        return;
    }
    let mut compiler = Compiler::new(config());
    let dataplane = dataplane(&network.node);
    compiler.set_slice(slice("TCP", 8080, &["10.0.1.2"]));
    let mut max_chains = 0;
    for seconds in 1..=300 {
        let affinity = json!({"clientIP": {"timeoutSeconds": seconds}});
        compiler.set_service(service(json!({"clusterIP": "10.96.0.10", "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": affinity, "ports": [{"port": 80}]})));
        dataplane.apply(compiler.refresh()).await.expect("applied");
        if seconds % 50 == 0 {
            max_chains = max_chains.max(chain_count(&network.node));
        }
    }
    assert!(max_chains < 100, "{max_chains} chains");
}

/// Returns a fake API server with one Service, one EndpointSlice and one ServiceCIDR.
fn apiserver_with_service_cidr(range: Value) -> FakeApiServer {
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let range =
        json!({"metadata": {"name": "kubernetes", "resourceVersion": "1"}, "spec": {"cidrs": [range]}});
    let cluster = FakeApiServer::new(
        vec![with_resource_version(&web, 1)],
        vec![with_resource_version(&slice("TCP", 8080, &["10.0.1.2"]), 1)],
    );
    cluster.with_service_cidrs(vec![range])
}

#[tokio::test]
async fn as_root_proxy_restores_flushed_rules_and_follows_service_cidrs() {
    let Some(network) = TestNetwork::new(1) else { return };
    if !has_nft() {
        return;
    }
    let dataplane = Arc::new(network.node.run(|| Nftables::new(config()).expect("netlink")));
    let cluster = apiserver_with_service_cidr(json!("10.96.0.0/12"));
    let proxy = Proxy::new(cluster.client(), dataplane, config());
    let mut status = proxy.status();
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(proxy.run(shutdown.clone()));
    let mut synced = async |syncs: u64| {
        let wait = status.wait_for(|status| status.syncs >= syncs);
        let status = tokio::time::timeout(Duration::from_secs(20), wait).await;
        status.expect("in time").expect("running").syncs
    };
    let syncs = synced(1).await;
    let rules = normalized_rules(&network.node);
    assert!(rules.iter().any(|line| line.contains("ip addresses 10.96.0.10")), "{rules:#?}");
    assert!(rules.iter().any(|line| line.contains("stray") && line.contains("drop")), "{rules:#?}");
    network.node.sh("nft flush ruleset");
    synced(syncs + 1).await;
    assert_eq!(normalized_rules(&network.node), rules);

    // Add a second ServiceCIDR.
    let more =
        json!({"metadata": {"name": "more", "resourceVersion": "2"}, "spec": {"cidrs": ["10.200.0.0/24"]}});
    cluster.send("ADDED", more);
    let guarded = async {
        while !normalized_rules(&network.node).iter().any(|line| line.contains("10.200.0.0/24")) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), guarded).await.expect("the new range is guarded");
    shutdown.cancel();
    task.await.expect("no panic").expect("no error");
}
