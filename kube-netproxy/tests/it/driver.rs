//! Tests of the proxy's sync loop, with a fake API server and a fake dataplane.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_netproxy::testing::{FakeDataplane, dataplane_suite, policy_dataplane_suite};
use kube_netproxy::{Dataplane, Error, Metrics, Proxy, ProxySyncStatus, Result, Ruleset, SyncStats};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::fake_apiserver::{FakeApiServer, with_resource_version};
use crate::objects::{config, named_service, service, slice};

struct ProxyFixture {
    cluster: FakeApiServer,
    dataplane: Arc<FakeDataplane>,
    status: watch::Receiver<ProxySyncStatus>,
    metrics: Metrics,
    shutdown: CancellationToken,
    task: tokio::task::JoinHandle<kube_netproxy::Result<()>>,
}

fn start(dataplane: Arc<FakeDataplane>) -> ProxyFixture {
    start_with_objects(dataplane, &[])
}

/// Starts a proxy on a cluster that also lists `others` among its Services and EndpointSlices.
fn start_with_objects(dataplane: Arc<FakeDataplane>, others: &[Value]) -> ProxyFixture {
    let web = service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}));
    let both = slice("TCP", 8080, &["10.0.1.2", "10.0.2.2"]);
    let with = |object| others.iter().cloned().chain([object]).collect();
    let cluster =
        FakeApiServer::new(with(with_resource_version(&web, 1)), with(with_resource_version(&both, 1)));
    let proxy = Proxy::new(cluster.client(), dataplane.clone(), config());
    let status = proxy.status();
    let metrics = proxy.metrics();
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(proxy.run(shutdown.clone()));
    ProxyFixture { cluster, dataplane, status, metrics, shutdown, task }
}

impl ProxyFixture {
    async fn wait_for_syncs(&mut self, times: u64) {
        let wait = self.status.wait_for(|status| status.syncs >= times);
        tokio::time::timeout(Duration::from_secs(60), wait).await.expect("in time").expect("running");
    }
}

#[tokio::test(start_paused = true)]
async fn proxy_syncs_initial_state_and_later_changes() {
    let mut running = start(Arc::default());
    running.wait_for_syncs(1).await;
    assert!(running.status.borrow().ready);
    let history = running.dataplane.history();
    assert_eq!((history.len(), history[0].rebuilt), (1, true), "nothing is applied before all is known");
    let backends = |running: &ProxyFixture| {
        let frontends = running.dataplane.frontends();
        frontends.values().map(|frontend| frontend.target.backends().len()).collect::<Vec<_>>()
    };
    assert_eq!(backends(&running), [2]);

    running.cluster.send("MODIFIED", with_resource_version(&slice("TCP", 8080, &["10.0.1.2"]), 2));
    running.wait_for_syncs(2).await;
    assert_eq!(backends(&running), [1]);
    running.cluster.send(
        "ADDED",
        with_resource_version(
            &named_service("two", json!({"clusterIP": "10.96.0.11", "ports": [{"port": 80}]})),
            3,
        ),
    );
    running.wait_for_syncs(3).await;
    assert_eq!(backends(&running), [1, 0]);
    running.cluster.send("DELETED", with_resource_version(&service(json!({})), 4));
    running.wait_for_syncs(4).await;
    assert_eq!(backends(&running), [0]);

    running.shutdown.cancel();
    running.task.await.expect("no panic").expect("no error");
}

#[tokio::test(start_paused = true)]
async fn proxy_keeps_rules_of_undecodable_objects() {
    let undecodable = |name: &str| json!({"metadata": {"namespace": "default", "name": name, "resourceVersion": "2"}, "spec": "x", "ports": "x"});
    let mut running = start_with_objects(Arc::default(), &[undecodable("odd")]);
    running.wait_for_syncs(1).await;
    let sizes = |running: &ProxyFixture| {
        let frontends = running.dataplane.frontends();
        frontends.values().map(|frontend| frontend.target.backends().len()).collect::<Vec<_>>()
    };
    assert_eq!(sizes(&running), [2]);
    running.cluster.send("MODIFIED", undecodable("web"));
    let two = named_service("two", json!({"clusterIP": "10.96.0.11", "ports": [{"port": 80}]}));
    running.cluster.send("ADDED", with_resource_version(&two, 3));
    let wait = running.status.wait_for(|status| status.services == 2);
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("in time").expect("running");
    assert_eq!(sizes(&running), [2, 0]);
    running.shutdown.cancel();
    running.task.await.expect("no panic").expect("no error");
}

#[tokio::test(start_paused = true)]
async fn proxy_retries_failed_syncs() {
    let dataplane = Arc::<FakeDataplane>::default();
    dataplane.fail(3);
    let mut running = start(dataplane);
    running.wait_for_syncs(1).await;
    assert_eq!(running.dataplane.frontends().len(), 1);
    assert_eq!(running.status.borrow().failures, 0);
    running.shutdown.cancel();
    running.task.await.expect("no panic").expect("no error");
}

/// Checks the responses that a load balancer gets from `healthCheckNodePort`.
#[tokio::test]
async fn health_check_node_port_reports_local_endpoints() {
    // Pick a free port by binding and releasing it.
    let free =
        tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("an address");
    let load_balancer = |policy: &str| {
        named_service(
            "lb",
            json!({"type": "LoadBalancer", "clusterIP": "10.96.0.12", "externalTrafficPolicy": policy,
            "healthCheckNodePort": free.port(), "ports": [{"port": 80}]}),
        )
    };
    let cluster = FakeApiServer::new(vec![with_resource_version(&load_balancer("Local"), 1)], vec![]);
    let proxy = Proxy::new(cluster.client(), Arc::<FakeDataplane>::default(), config())
        .with_health_checks(vec![free.ip()], Duration::from_secs(60));
    let mut status = proxy.status();
    let shutdown = CancellationToken::new();
    tokio::spawn(proxy.run(shutdown.clone()));
    let probe = async || {
        let mut stream = tokio::net::TcpStream::connect(free).await.ok()?;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.ok()?;
        Some(text)
    };
    let mut synced = async |times: u64| {
        let wait = status.wait_for(|status| status.syncs >= times);
        drop(tokio::time::timeout(Duration::from_secs(20), wait).await.expect("in time").expect("running"));
    };
    synced(1).await;
    let none = wait_for_status(&probe, "503").await;
    assert!(
        none.contains("x-load-balancing-endpoint-weight: 0") && none.contains("\"localEndpoints\": 0"),
        "{none}"
    );
    let endpoints = json!([{"addresses": ["10.0.1.2"], "nodeName": "here"}, {"addresses": ["10.0.1.3"], "nodeName": "there"}]);
    cluster.send(
        "ADDED",
        with_resource_version(&crate::objects::slice_for_service("lb", "TCP", 80, endpoints), 2),
    );
    let one = wait_for_status(&probe, "200").await;
    assert!(one.contains("\"localEndpoints\": 1,\n\t\"serviceProxyHealthy\": true"), "{one}");
    cluster.send("MODIFIED", with_resource_version(&load_balancer("Cluster"), 3));
    synced(3).await;
    tokio::time::timeout(Duration::from_secs(20), async { while probe().await.is_some() {} })
        .await
        .expect("closed");
    shutdown.cancel();
}

/// Repeats the request until the response has the given HTTP status.
async fn wait_for_status(probe: &impl AsyncFn() -> Option<String>, status: &str) -> String {
    let answer = async {
        loop {
            if let Some(text) = probe().await.filter(|text| text.starts_with(&format!("HTTP/1.1 {status}"))) {
                return text;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(20), answer).await.expect("an answer")
}

#[tokio::test(start_paused = true)]
async fn proxy_metrics_use_upstream_names() {
    let mut running = start(Arc::default());
    let mut registry = prometheus_client::registry::Registry::default();
    running.metrics.register(&mut registry);
    running.wait_for_syncs(1).await;
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("metrics");
    for line in [
        "kubeproxy_sync_proxy_rules_duration_seconds_count{ip_family=\"IPv4\"} 1",
        "kubeproxy_sync_full_proxy_rules_duration_seconds_count{ip_family=\"IPv6\"} 1",
        "kubeproxy_sync_proxy_rules_service_changes_total 1",
        "kubeproxy_sync_proxy_rules_endpoint_changes_pending 0",
        "kubeproxy_sync_proxy_rules_no_local_endpoints_total{traffic_policy=\"external\",ip_family=\"IPv4\"} 0",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    running.shutdown.cancel();
}

#[tokio::test(start_paused = true)]
async fn proxy_follows_service_cidrs_and_its_node_by_default() {
    let range = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.96.0.0/12"]}});
    let cluster = FakeApiServer::new(vec![], vec![]).with_service_cidrs(vec![range]);
    let cluster = cluster.with_nodes(vec![json!({"metadata": {"name": "here"}})]);
    let dataplane = Arc::<FakeDataplane>::default();
    let proxy = Proxy::new(cluster.client(), dataplane.clone(), config());
    let mut status = proxy.status();
    tokio::spawn(proxy.run(CancellationToken::new()));

    let wait = status.wait_for(|status| status.ready);
    let status =
        tokio::time::timeout(Duration::from_secs(60), wait).await.expect("in time").expect("running");
    assert_eq!(status.node_eligible, Some(true));
    assert_eq!(dataplane.service_cidrs(), ["10.96.0.0/12".parse::<ipnet::IpNet>().expect("a range")]);
}

/// A dataplane whose `prepare` fails and whose `apply` succeeds.
#[derive(Debug)]
struct FailingPrepareDataplane;

#[async_trait]
impl Dataplane for FailingPrepareDataplane {
    async fn prepare(&self, _: &[ipnet::IpNet]) -> Result<()> {
        Err(Error::Io { action: "prepare", source: std::io::ErrorKind::Interrupted.into() })
    }

    async fn apply(&self, _: &Ruleset) -> Result<SyncStats> {
        Ok(SyncStats::default())
    }

    async fn cleanup(&self) -> Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn proxy_continues_after_prepare_fails() {
    let cluster = FakeApiServer::new(vec![], vec![]);
    let proxy = Proxy::new(cluster.client(), Arc::new(FailingPrepareDataplane), config());
    let mut status = proxy.status();
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(proxy.run(shutdown.clone()));
    let wait = status.wait_for(|status| status.ready);
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("in time").expect("running");
    shutdown.cancel();
    task.await.expect("no panic").expect("no error");
}

#[tokio::test]
async fn fake_dataplane_passes_conformance_suite() {
    dataplane_suite(&FakeDataplane::default()).await;
    policy_dataplane_suite(&FakeDataplane::default()).await;
}
