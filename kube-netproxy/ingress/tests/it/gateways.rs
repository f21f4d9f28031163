//! End-to-end tests of Gateway routes, with real clients and servers.

use std::net::SocketAddr;
use std::time::Duration;

use http::StatusCode;
use kube_netproxy_ingress::{Config, IngressProxy};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::addresses::wait_for_write;
use crate::fake_apiserver::FakeApiServer;
use crate::{ProxyFixture, http_get, https_get, start_backend, tls_secret};

pub(crate) fn object(kind: &str, name: &str, spec: Value) -> Value {
    let metadata =
        json!({"name": name, "namespace": "shop", "uid": format!("{kind}-{name}"), "resourceVersion": "1"});
    json!({"kind": kind, "metadata": metadata, "spec": spec})
}

/// Starts a proxy with a Service `web` backed by a test server, and a Gateway whose HTTPRoute has the given
/// rules for all hosts.
async fn start(rules: Value, secrets: Vec<Value>) -> ProxyFixture {
    start_with_backend(start_backend().await, rules, secrets).await
}

pub(crate) async fn start_with_backend(
    server: SocketAddr,
    rules: Value,
    secrets: Vec<Value>,
) -> ProxyFixture {
    let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let https = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = (http.local_addr().unwrap(), https.local_addr().unwrap());
    let mut slice = object("EndpointSlice", "web", Value::Null);
    slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": "web"});
    slice["addressType"] = json!("IPv4");
    slice["ports"] = json!([{"port": server.port()}]);
    slice["endpoints"] = json!([{"addresses": [server.ip()]}]);
    let listeners = json!([{"name": "http", "port": addresses.0.port(), "protocol": "HTTP"},
        {"name": "https", "port": addresses.1.port(), "protocol": "HTTPS", "hostname": "*.test", "tls": {"certificateRefs": [{"name": "cert"}]}}]);
    let cluster = FakeApiServer::new([
        ("/services", vec![object("Service", "web", json!({"ports": [{"port": 80}]}))]),
        ("/endpointslices", vec![slice]),
        ("/secrets", secrets),
        (
            "/gatewayclasses",
            vec![object("GatewayClass", "ours", json!({"controllerName": Config::default().controller}))],
        ),
        (
            "/gateways",
            vec![object("Gateway", "g", json!({"gatewayClassName": "ours", "listeners": listeners}))],
        ),
        (
            "/httproutes",
            vec![object("HTTPRoute", "r", json!({"parentRefs": [{"name": "g"}], "rules": rules}))],
        ),
    ]);
    let config =
        Config { gateways: true, addresses: vec!["192.0.2.1".parse().unwrap()], ..Config::default() };
    let proxy = IngressProxy::new(cluster.client(), config).unwrap();
    let mut ready = proxy.ready();
    let metrics = proxy.metrics();
    let shutdown = CancellationToken::new();
    tokio::spawn(proxy.run(Some(http), Some(https), shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    ProxyFixture { cluster, http: addresses.0, https: addresses.1, metrics, _shutdown: shutdown.drop_guard() }
}

pub(crate) fn to_web() -> Value {
    json!([{"name": "web", "port": 80}])
}

#[tokio::test]
async fn http_route_filters_rewrite_and_redirect_requests() {
    let rewrite = json!({"type": "URLRewrite", "urlRewrite": {"hostname": "inner.test", "path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/new"}}});
    let header = json!({"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "X-Secret", "value": "2"}]}});
    let redirect =
        json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301}});
    let rules = json!([
        {"matches": [{"path": {"value": "/old"}}], "filters": [rewrite, header], "backendRefs": to_web()},
        {"matches": [{"path": {"value": "/moved"}}], "filters": [redirect]},
        {"matches": [{"path": {"value": "/broken"}}], "backendRefs": [{"name": "none", "port": 80}]}]);
    let running = start(rules, vec![]).await;
    let (status, text) = http_get(running.http, "a.test", "/old/x?y=1").await;
    // The header that the client lists in `Connection` is removed, but the value that the route sets is kept.
    assert_eq!((status, text.as_str()), (StatusCode::OK, "/new/x?y=1 inner.test 127.0.0.1 http 2"));
    assert_eq!(http_get(running.http, "a.test", "/moved").await.0, StatusCode::MOVED_PERMANENTLY);
    assert_eq!(http_get(running.http, "a.test", "/broken").await.0, StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(http_get(running.http, "a.test", "/").await.0, StatusCode::NOT_FOUND);

    let mut registry = prometheus_client::registry::Registry::default();
    running.metrics.register(&mut registry);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(text.contains("ingress_requests_total{scheme=\"http\",code=\"301\"} 1"), "{text}");
    let mut written = Vec::new();
    while written.len() < 3 {
        written.push(running.cluster.next_write().await["status"].clone());
    }
    let is_accepted = |status: &Value| status["parents"][0]["conditions"][0]["status"] == "True";
    assert!(written.iter().any(is_accepted), "{written:#?}");
}

#[tokio::test]
async fn request_mirror_copies_requests_without_affecting_clients() {
    let mirror_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mirror =
        json!({"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "copies", "port": 80}}});
    let running = start(json!([{"filters": [mirror], "backendRefs": to_web()}]), vec![]).await;
    let address = mirror_listener.local_addr().unwrap();
    running.cluster.send(
        "/services",
        json!({"type": "ADDED", "object": object("Service", "copies", json!({"ports": [{"port": 80}]}))}),
    );
    let mut slice = object("EndpointSlice", "copies", Value::Null);
    slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": "copies"});
    slice["addressType"] = json!("IPv4");
    slice["ports"] = json!([{"port": address.port()}]);
    slice["endpoints"] = json!([{"addresses": [address.ip()]}]);
    running.cluster.send("/endpointslices", json!({"type": "ADDED", "object": slice}));
    // The mirror backend never responds, which must not affect clients.
    let mirrored = async {
        loop {
            assert_eq!(http_get(running.http, "a.test", "/x").await.0, StatusCode::OK);
            if let Ok(Ok((stream, _))) =
                tokio::time::timeout(Duration::from_millis(20), mirror_listener.accept()).await
            {
                return stream;
            }
        }
    };
    let stream = tokio::time::timeout(Duration::from_secs(20), mirrored).await.expect("a copy");
    stream.readable().await.unwrap();
    let mut head = [0; 6];
    assert_eq!(stream.try_read(&mut head).unwrap(), 6);
    assert_eq!(&head, b"GET /x");
}

#[tokio::test]
async fn https_listener_serves_its_certificate() {
    let (cert, trusted) = tls_secret("cert", "a.test", 1);
    let running = start(json!([{"backendRefs": to_web()}]), vec![cert]).await;
    let (_, text) = https_get(running.https, "a.test", &trusted).await.expect("a connection");
    assert_eq!(text, "/s a.test 127.0.0.1 https -");
}

#[tokio::test]
async fn gateway_loads_only_permitted_tls_secrets_and_does_so_before_its_status() {
    let listener = |name: &str, namespace: &str, port: u16| {
        let tls = json!({"certificateRefs": [{"name": "cert", "namespace": namespace}]});
        json!({"name": name, "port": port, "protocol": "HTTPS", "tls": tls})
    };
    let listeners = [listener("own", "shop", 1), listener("foreign", "bank", 2)];
    let own = tls_secret("cert", "a.test", 1).0;
    let mut foreign = own.clone();
    foreign["metadata"]["namespace"] = json!("bank");

    let config = Config { gateways: true, secrets_by_name: true, ..Config::default() };
    let class = object("GatewayClass", "ours", json!({"controllerName": config.controller}));
    let gateway = object("Gateway", "g", json!({"gatewayClassName": "ours", "listeners": listeners}));
    let cluster = FakeApiServer::new([
        ("/gatewayclasses", vec![class]),
        ("/gateways", vec![gateway]),
        ("/secrets", vec![own, foreign]),
    ]);
    let proxy = IngressProxy::new(cluster.client(), config).unwrap();
    let used = proxy.secrets();
    tokio::spawn(proxy.run(None, None, CancellationToken::new()));

    let written = wait_for_write(&cluster, |written| written["status"]["listeners"].is_array()).await;
    let reasons = [0, 1].map(|index| &written["status"]["listeners"][index]["conditions"][2]["reason"]);
    assert_eq!(reasons, ["ResolvedRefs", "RefNotPermitted"]);
    assert_eq!(Vec::from_iter(used.borrow().iter().map(ToString::to_string)), ["shop/cert"]);
}
