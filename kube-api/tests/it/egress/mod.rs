//! Egress selectors. A selector applies to its whole process, so the tests that install one run in a child.

mod fake_proxy;

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api::Clock;
use kube_api::auth::{AuthenticationConfiguration, ConfigurationError, TokenAuthenticator};
use kube_api::egress::EgressSelector;
use kube_api::internal::EgressType;
use kube_api::node::{NodeAddress, NodeConnector, Target, TlsConnector};
use kube_api::pki::{Pki, Subject};
use kube_shared_telemetry::trace::testing::Collector;
use kube_shared_telemetry::trace::{Process, Tracer};
use kube_store::{EtcdConfig, EtcdStore, RangeRequest, Store};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::hooks::FakeWebhookServer;
use crate::raw::admin;
use crate::webhooks::register_webhooks;
use fake_proxy::FakeProxy;

const CHILD_VARIABLE: &str = "EGRESS_TEST_CHILD";

fn parse(selections: &Value) -> Result<EgressSelector, ConfigurationError> {
    let file = json!({
        "apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration", "egressSelections": selections,
    });
    EgressSelector::from_yaml(&file.to_string())
}

fn authentication(egress: &str) -> Result<AuthenticationConfiguration, ConfigurationError> {
    let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [{
        "issuer": {"url": "https://issuer.test", "audiences": ["a"], "egressSelectorType": egress},
        "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
    }]});
    AuthenticationConfiguration::from_yaml(&file.to_string(), &[], Clock::system())
}

#[test]
fn invalid_egress_selection_names_the_field() {
    let connection = |protocol, transport| json!([{"name": "etcd", "connection": {"proxyProtocol": protocol, "transport": transport}}]);
    let direct = |name| json!({"name": name, "connection": {"proxyProtocol": "Direct"}});
    let tcp = |tcp: Value| connection("HTTPConnect", json!({"tcp": tcp}));
    for (selections, expected) in [
        (json!([direct("nodes")]), "[0].name: Unsupported"),
        (json!([direct("master"), direct("ControlPlane")]), "[1].name: Duplicate"),
        (connection("SOCKS", Value::Null), "proxyProtocol: Unsupported"),
        (connection("Direct", json!({})), "transport: Forbidden"),
        (connection("GRPC", json!({"tcp": {}})), "transport.uds: Required"),
        (connection("GRPC", json!({"uds": {}})), "udsName: Required"),
        (connection("HTTPConnect", json!({"tcp": {}, "uds": {}})), "transport: Required"),
        (tcp(json!({"url": "proxy.test:1"})), "url: Invalid"),
        (tcp(json!({"url": "https://proxy.test:1"})), "tlsConfig: Required"),
        (tcp(json!({"url": "https://proxy.test:1", "tlsConfig": {}})), "clientCert: Required"),
        (tcp(json!({"url": "http://proxy.test:1", "tlsConfig": {}})), "tlsConfig: Forbidden"),
        (tcp(json!({"address": ""})), "address"),
    ] {
        let error = parse(&selections).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn jwt_egress_selector_type_needs_its_selection() {
    for (egress, expected) in [("etcd", "either controlplane or cluster"), ("cluster", "no such selection")] {
        let error = authentication(egress).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn each_network_is_reached_through_its_egress_proxy() {
    if std::env::var_os(CHILD_VARIABLE).is_none() {
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child
            .args(["egress::each_network_is_reached_through_its_egress_proxy", "--exact"])
            .env(CHILD_VARIABLE, "1");
        let output = String::from_utf8(child.output().await.unwrap().stdout).unwrap();
        return assert!(output.contains("ok. 1 passed"), "{output}");
    }
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path().join("pki"), Clock::system().now()).unwrap();
    let [control_plane, cluster] = install_proxies(dir.path(), &pki).await;
    let scenario = async {
        check_grpc_tunnel().await;
        check_webhooks(&control_plane, &cluster).await;
        check_nodes_and_issuer(&pki, &cluster).await;
        check_etcd(dir.path()).await;
    };
    tokio::time::timeout(std::time::Duration::from_secs(300), scenario).await.unwrap();
}

/// Installs a selector with another protocol for each network. Returns the proxies other than etcd's.
async fn install_proxies(dir: &Path, pki: &Pki) -> [FakeProxy; 2] {
    let control_plane = FakeProxy::default();
    let cluster = FakeProxy::default();
    let serving = pki.server("proxy", "proxy", &["proxy.test"], &[]).unwrap();
    let port = control_plane
        .serve_tls_connect(kube_api::serve::tls_config(&serving, pki.ca_pem()).unwrap().into())
        .await;
    cluster.serve_grpc(&dir.join("grpc"));
    FakeProxy { etcd: dir.join("etcd"), ..FakeProxy::default() }.serve_unix_connect(&dir.join("connect"));
    pki.client("client", &Subject::new("client")).unwrap();
    let tls = json!({
        "caBundle": dir.join("pki/ca.crt"), "clientCert": dir.join("pki/client.crt"),
        "clientKey": dir.join("pki/client.key"), "tlsServerName": "proxy.test",
    });
    let selections = [
        (
            "controlplane",
            "HTTPConnect",
            json!({"tcp": {"url": format!("https://127.0.0.1:{port}"), "tlsConfig": tls}}),
        ),
        ("cluster", "GRPC", json!({"uds": {"udsName": dir.join("grpc")}})),
        ("etcd", "HTTPConnect", json!({"uds": {"udsName": dir.join("connect")}})),
    ];
    let selections = selections.map(|(name, protocol, transport)| {
        json!({"name": name, "connection": {"proxyProtocol": protocol, "transport": transport}})
    });
    for (selections, is_accepted) in
        [(json!(selections), true), (json!(selections), true), (json!([]), false)]
    {
        assert_eq!(parse(&selections).unwrap().install().is_ok(), is_accepted);
    }
    [control_plane, cluster]
}

fn last_dialed(proxy: &FakeProxy) -> String {
    proxy.dialed.lock().unwrap().pop().unwrap()
}

/// Echoes more data than the flow control windows hold, and then closes the tunnel.
async fn check_grpc_tunnel() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let echo = tokio::spawn(async move {
        let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        tokio::io::copy(&mut reader, &mut writer).await.unwrap()
    });
    let tunnel = EgressType::Cluster.dialer().unwrap().dial("loopback.test", port).await.unwrap();
    let (mut reader, mut writer) = tokio::io::split(tunnel);
    let sent = Vec::from_iter((0..=250).cycle().take(3 << 20));
    let mut received = vec![0_u8; sent.len()];
    tokio::try_join!(writer.write_all(&sent), reader.read_exact(&mut received)).unwrap();
    assert!(sent == received);
    writer.shutdown().await.unwrap();
    assert_eq!((echo.await.unwrap(), reader.read(&mut [0]).await.unwrap()), (3 << 20, 0));
}

async fn check_webhooks(control_plane: &FakeProxy, cluster: &FakeProxy) {
    let admin = admin().await;
    let server = FakeWebhookServer::start(|_, _| Some(json!({"allowed": true}))).await;
    let spec = json!({"clusterIP": "10.96.0.9", "ports": [{"port": 443}]});
    admin
        .post("/api/v1/namespaces/default/services", json!({"metadata": {"name": "hook"}, "spec": spec}))
        .await
        .ok();
    let service = json!({"clientConfig": {"service": {"namespace": "default", "name": "hook"}}});
    register_webhooks(
        &admin,
        "Mutating",
        vec![server.webhook("url", json!({})), server.webhook("service", service)],
    )
    .await;
    let (_, _, message) = admin
        .post("/api/v1/namespaces/default/configmaps", json!({"metadata": {"name": "a"}}))
        .await
        .status();
    assert!(message.contains("dial 10.96.0.9:443 through the egress proxy: no agent"), "{message}");
    assert_eq!(last_dialed(cluster), "10.96.0.9:443");
    assert!(server.count("url") > 0 && last_dialed(control_plane).starts_with("127.0.0.1:"));
    let metrics = String::from_utf8(admin.get("/metrics").await.bytes.into()).unwrap();
    assert!(metrics.contains(r#"apiserver_egress_dialer_dial_start_total{protocol="grpc",transport="uds"}"#));
}

async fn check_nodes_and_issuer(pki: &Pki, cluster: &FakeProxy) {
    let nodes =
        TlsConnector::new(&pki.client("client", &Subject::new("client")).unwrap(), pki.ca_pem()).unwrap();
    let node = NodeAddress { name: "node".to_owned(), host: "node.test".to_owned(), port: 10250 };
    assert!(nodes.connect(Target::Kubelet { node, verify: true }).await.is_err());
    assert_eq!(last_dialed(cluster), "node.test:10250");
    assert!(
        nodes
            .connect(Target::Address { address: "[2001:db8::1]:80".parse().unwrap(), tls: false })
            .await
            .is_err()
    );
    assert_eq!(last_dialed(cluster), "[2001:db8::1]:80");
    let token = [r#"{"alg":"RS256"}"#, r#"{"iss":"https://issuer.test"}"#, "-"]
        .map(|part| URL_SAFE_NO_PAD.encode(part));
    assert!(authentication("cluster").unwrap().users.authenticate(&token.join("."), &[]).await.is_err());
    assert_eq!(last_dialed(cluster), "issuer.test:443");
}

/// Reads from a stand-in for etcd, which also sees the trace context.
async fn check_etcd(dir: &Path) {
    let etcd = Collector::start(&dir.join("etcd")).unwrap();
    let tracer = Tracer::new(&etcd.config(1_000_000), Process::new("test", Clock::system())).unwrap();
    let mut config = EtcdConfig::new(["http://etcd.test:2379"]);
    config.dialer = EgressType::Etcd.dialer().cloned();
    config.connect_timeout = std::time::Duration::from_secs(60);
    let store = EtcdStore::open(config).await.unwrap();
    let _empty = tracer.start("list").instrument(store.range(RangeRequest::prefix("/a"))).await;
    tracer.flush().await;
    let call = etcd.span("etcdserverpb.KV/Range").unwrap();
    assert_eq!(etcd.traceparent("/etcdserverpb.KV/Range"), Some(call.traceparent()));
}
