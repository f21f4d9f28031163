//! End-to-end tests of the ingress proxy, with real clients and servers on the loopback interface.

#![expect(clippy::unwrap_used, reason = "a failed test panics")]

mod addresses;
mod annotations;
mod endpoints;
mod fake_apiserver;
mod gateway_filters;
mod gateways;
mod http2;
mod limits;
mod nginx;
mod peers;
mod readiness;
mod streams;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fake_apiserver::FakeApiServer;
use http::{Request, Response, StatusCode, Version};
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube_netproxy_ingress::{Config, IngressProxy, Metrics};
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Starts a backend that echoes the request's URI and selected headers, and echoes data in upper case on an
/// upgraded connection.
async fn start_backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service_fn(|request| async { Ok::<_, Infallible>(respond(request)) });
            let http = hyper::server::conn::http1::Builder::new();
            tokio::spawn(http.serve_connection(TokioIo::new(stream), service).with_upgrades());
        }
    });
    address
}

fn respond(mut request: Request<Incoming>) -> Response<Full<Bytes>> {
    if request.headers().contains_key("upgrade") {
        let upgraded = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let mut stream = TokioIo::new(upgraded.await.unwrap());
            let mut text = [0; 5];
            stream.read_exact(&mut text).await.unwrap();
            stream.write_all(&text.to_ascii_uppercase()).await.unwrap();
        });
        let response =
            Response::builder().status(101).header("connection", "upgrade").header("upgrade", "websocket");
        return response.body(Full::default()).unwrap();
    }
    let header = |name: &str| request.headers().get(name).map_or("-", |value| value.to_str().unwrap());
    let seen = ["host", "x-forwarded-for", "x-forwarded-proto", "x-secret"].map(header).join(" ");
    Response::new(Full::from(format!("{} {seen}", request.uri())))
}

struct ProxyFixture {
    cluster: FakeApiServer,
    http: SocketAddr,
    https: SocketAddr,
    metrics: Metrics,
    _shutdown: DropGuard,
}

/// Builds a TLS Secret with a self-signed certificate for `host`. Also returns the certificate in DER.
fn tls_secret(name: &str, host: &str, version: u64) -> (Value, Vec<u8>) {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec![host.to_owned()]).unwrap();
    let data = |text: String| k8s_openapi::ByteString(text.into_bytes());
    let data = json!({"tls.crt": data(cert.pem()), "tls.key": data(signing_key.serialize_pem())});
    let metadata =
        json!({"name": name, "namespace": "shop", "uid": name, "resourceVersion": version.to_string()});
    (json!({"metadata": metadata, "type": "kubernetes.io/tls", "data": data}), cert.der().to_vec())
}

async fn start(endpoints: &[SocketAddr], secrets: Vec<Value>) -> ProxyFixture {
    start_with(ProxyFixtureOptions::default(), endpoints, secrets).await
}

#[derive(Default)]
struct ProxyFixtureOptions {
    config: Config,
    runtimes: Vec<Handle>,
    app_protocol: Option<&'static str>,
    nodes: Vec<Value>,
    network_policies: Vec<Value>,
}

async fn start_with(
    setup: ProxyFixtureOptions,
    endpoints: &[SocketAddr],
    secrets: Vec<Value>,
) -> ProxyFixture {
    let service = |name: &str| json!({"metadata": {"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1"}, "spec": {"ports": [{"port": 80, "appProtocol": setup.app_protocol}]}});
    let slices = endpoints.iter().enumerate().map(|(index, endpoint)| {
        json!({"metadata": {"name": index.to_string(), "namespace": "shop", "uid": index.to_string(), "resourceVersion": "1",
                "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "ports": [{"port": endpoint.port()}], "endpoints": [{"addresses": [endpoint.ip()]}]})
    });
    let to = |name: &str| json!({"service": {"name": name, "port": {"number": 80}}});
    let ingress = json!({"metadata": {"name": "i", "namespace": "shop", "uid": "i", "resourceVersion": "1"}, "spec": {
        "tls": [{"hosts": ["a.test"], "secretName": "cert"}],
        "rules": [{"host": "a.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": to("web")},
            {"path": "/empty", "pathType": "Prefix", "backend": to("empty")}]}}]}});
    let cluster = FakeApiServer::new([
        ("/ingresses", vec![ingress]),
        ("/services", vec![service("web"), service("empty")]),
        ("/endpointslices", slices.collect()),
        ("/secrets", secrets),
        ("/nodes", setup.nodes),
        ("/networkpolicies", setup.network_policies),
    ]);
    let addresses = vec!["192.0.2.1".parse().unwrap()];
    let config = Config { classless: true, addresses, ..setup.config };
    let proxy = IngressProxy::new(cluster.client(), config).unwrap().with_runtimes(setup.runtimes);
    let mut ready = proxy.ready();
    let metrics = proxy.metrics();
    let shutdown = CancellationToken::new();
    let listeners =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let http = listeners.0.local_addr().unwrap();
    let https = listeners.1.local_addr().unwrap();
    tokio::spawn(proxy.run(Some(listeners.0), Some(listeners.1), shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    ProxyFixture { cluster, http, https, metrics, _shutdown: shutdown.drop_guard() }
}

async fn http_get(http: SocketAddr, host: &str, path: &str) -> (StatusCode, String) {
    let stream = TcpStream::connect(http).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::builder().uri(path).header("host", host).header("x-forwarded-for", "6.6.6.6");
    let request =
        request.header("connection", "x-secret").header("x-secret", "1").body(Empty::<Bytes>::new());
    let response = sender.send_request(request.unwrap()).await.unwrap();
    let status = response.status();
    (status, String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap())
}

#[tokio::test]
async fn ingress_proxies_requests_and_skips_dead_endpoints() {
    let dead = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let running = start(&[start_backend().await, dead], vec![]).await;
    for _ in 0..4 {
        let (status, text) = http_get(running.http, "a.test", "/x?y=1").await;
        assert_eq!((status, text.as_str()), (StatusCode::OK, "/x?y=1 a.test 127.0.0.1 http -"));
    }
    assert_eq!(http_get(running.http, "b.test", "/").await.0, StatusCode::NOT_FOUND);
    assert_eq!(http_get(running.http, "a.test", "/empty").await.0, StatusCode::SERVICE_UNAVAILABLE);
    let status_patch = running.cluster.next_write().await;
    assert_eq!(status_patch, json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}));
    let unreachable_proxy = start(&[dead], vec![]).await;
    assert_eq!(http_get(unreachable_proxy.http, "a.test", "/").await.0, StatusCode::BAD_GATEWAY);
}

/// The fixture's slice is hand-written, and names a backend on loopback that is no pod of its namespace.
#[tokio::test]
async fn default_config_learns_pod_cidrs_from_nodes() {
    let backend = start_backend().await;
    for (pod_cidrs, expected) in [
        (vec!["127.0.0.0/24"], StatusCode::SERVICE_UNAVAILABLE),
        (vec!["127.0.1.0/24"], StatusCode::OK),
        (vec![], StatusCode::SERVICE_UNAVAILABLE),
    ] {
        let node = json!({"metadata": {"name": "n", "uid": "n"}, "spec": {"podCIDRs": pod_cidrs}});
        let policy =
            json!({"metadata": {"name": "p", "namespace": "bank", "uid": "p"}, "spec": {"podSelector": {}}});
        let setup = ProxyFixtureOptions {
            nodes: vec![node],
            network_policies: vec![policy],
            ..ProxyFixtureOptions::default()
        };
        let running = start_with(setup, &[backend], vec![]).await;
        assert_eq!(http_get(running.http, "a.test", "/").await.0, expected, "{pod_cidrs:?}");
    }
}

/// Starts a thread with its own runtime, which runs until the token is cancelled.
fn spawn_runtime(end: &CancellationToken) -> Handle {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let end = end.clone().cancelled_owned();
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(end));
    handle
}

#[tokio::test]
async fn connections_are_distributed_round_robin_over_runtimes() {
    let ends = [CancellationToken::new(), CancellationToken::new()];
    let setup = ProxyFixtureOptions {
        runtimes: ends.iter().map(spawn_runtime).collect(),
        ..ProxyFixtureOptions::default()
    };
    let running = start_with(setup, &[start_backend().await], vec![]).await;
    let mut streams = Vec::new();
    for _ in 0..2 {
        let mut stream = TcpStream::connect(running.http).await.unwrap();
        stream.write_all(b"GET /x HTTP/1.1\r\nhost: a.test\r\n\r\n").await.unwrap();
        let mut response = [0; 15];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"HTTP/1.1 200 OK");
        streams.push(stream);
    }
    // Each client connection closes when the tokio runtime that serves it stops; otherwise it would stay open
    // for a minute.
    for (end, mut stream) in ends.into_iter().zip(streams) {
        end.cancel();
        let ended = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut Vec::new())).await;
        // The read returns the rest of the response and then EOF or a reset.
        drop(ended.expect("the connection ends with its runtime"));
    }
}

#[tokio::test]
async fn websocket_upgrade_is_proxied() {
    let running = start(&[start_backend().await], vec![]).await;
    let mut stream = TcpStream::connect(running.http).await.unwrap();
    let head =
        "GET /chat HTTP/1.1\r\nhost: a.test\r\nconnection: keep-alive, Upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(stream.read_u8().await.unwrap());
    }
    let response = String::from_utf8(response).unwrap().to_lowercase();
    assert!(response.starts_with("http/1.1 101") && response.contains("upgrade: websocket"), "{response}");
    stream.write_all(b"hello").await.unwrap();
    let mut text = [0; 5];
    stream.read_exact(&mut text).await.unwrap();
    assert_eq!(&text, b"HELLO");
}

/// Sends a request over HTTP/2 and TLS, trusting only the given certificate. Returns `None` if the TLS
/// handshake fails.
async fn https_get(https: SocketAddr, host: &'static str, trusted: &[u8]) -> Option<(Version, String)> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.to_vec().into()).unwrap();
    let provider = Arc::new(kube_shared_transport::crypto_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TcpStream::connect(https).await.unwrap();
    let connector = TlsConnector::from(Arc::new(config));
    let stream = connector.connect(ServerName::try_from(host).unwrap(), stream).await.ok()?;
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::builder().uri(format!("https://{host}/s")).body(Empty::<Bytes>::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    let version = response.version();
    Some((
        version,
        String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap(),
    ))
}

#[tokio::test]
async fn tls_certificate_follows_secret_updates() {
    let (first, trusted) = tls_secret("cert", "a.test", 1);
    let running = start(&[start_backend().await], vec![first]).await;
    let response = https_get(running.https, "a.test", &trusted).await.unwrap();
    assert_eq!(response, (Version::HTTP_2, "/s a.test 127.0.0.1 https -".to_owned()));
    assert!(https_get(running.https, "b.test", &trusted).await.is_none(), "no certificate for that name");

    // An invalid Secret keeps the previous certificate, and the next valid version replaces it.
    let (mut broken, _) = tls_secret("cert", "a.test", 2);
    broken["data"]["tls.key"] = json!("bm9uc2Vuc2U=");
    running.cluster.send("/secrets", json!({"type": "MODIFIED", "object": broken}));
    let (second, newly_trusted) = tls_secret("cert", "a.test", 3);
    assert!(https_get(running.https, "a.test", &trusted).await.is_some());
    running.cluster.send("/secrets", json!({"type": "MODIFIED", "object": second}));
    let renewed = async { while https_get(running.https, "a.test", &newly_trusted).await.is_none() {} };
    tokio::time::timeout(Duration::from_secs(20), renewed).await.expect("the new certificate");
    assert!(https_get(running.https, "a.test", &trusted).await.is_none());
}
