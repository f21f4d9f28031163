//! Tests the Gateway API against an API server, with the ingress proxy's bundled CRDs and only the RBAC
//! permissions that `cluster` grants the proxy.

mod crds;
mod tenants;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode, request};
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use kube::Client;
use kube_api::auth::AuthorizationMode;
use kube_api::pki::Pki;
use kube_api::{ApiServer, User};
use kube_cluster_compose::rbac;
use kube_cluster_programs::host;
use kube_netproxy_ingress::{Config, IngressProxy, gateway_class, gateway_definitions};
use kube_store::MemoryStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};

const GROUP: &str = "/apis/gateway.networking.k8s.io/v1";
const GATEWAY: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/gateways/g";
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes";

/// A running ingress proxy with its API server, and the proxy's HTTP and HTTPS addresses.
struct GatewayFixture {
    admin: Client,
    http: SocketAddr,
    https: SocketAddr,
    _shutdown: DropGuard,
}

impl GatewayFixture {
    async fn start() -> Self {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new()));
        let api = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap();
        let admin = Client::new(api.as_user(User::admin()), "default");
        rbac::grant_ingress(&admin).await.unwrap();
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
        let account = User::new(format!("system:serviceaccount:kube-system:{}", rbac::INGRESS), groups);
        let config = Config {
            gateways: true,
            classless: true,
            addresses: vec!["192.0.2.1".parse().unwrap()],
            ..Config::default()
        };
        let class = gateway_class("cluster", &config.controller);
        let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let https = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = (http.local_addr().unwrap(), https.local_addr().unwrap());
        let proxy = IngressProxy::new(Client::new(api.as_user(account), "default"), config).unwrap();
        let shutdown = CancellationToken::new();
        let fixture =
            Self { admin, http: addresses.0, https: addresses.1, _shutdown: shutdown.clone().drop_guard() };
        for definition in gateway_definitions() {
            fixture.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
        }
        fixture.create(&format!("{GROUP}/gatewayclasses"), class).await;
        tokio::spawn(proxy.run(Some(http), Some(https), shutdown));
        fixture
    }

    async fn create(&self, path: &str, object: Value) {
        self.write(Request::post(path).header("content-type", "application/json"), &object).await;
    }

    async fn write(&self, request: request::Builder, object: &Value) {
        let request = request.body(serde_json::to_vec(object).unwrap()).unwrap();
        self.admin.request::<Value>(request).await.unwrap_or_else(|error| panic!("{object:#}: {error}"));
    }

    /// Creates the Gateway or HTTPRoute `name` with the given spec in the default namespace.
    async fn create_with_spec(&self, kind: &str, name: &str, spec: Value) {
        let object = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.create(if kind == "Gateway" { GATEWAY.trim_end_matches("/g") } else { ROUTES }, object).await;
    }

    /// Polls the object at `path` until `extract` returns `expected` for it.
    async fn wait_for(&self, path: &str, extract: impl Fn(&Value) -> Vec<String>, expected: &[&str]) {
        let poll = async {
            loop {
                let get = Request::get(path).body(Vec::new()).unwrap();
                let object = self.admin.request::<Value>(get).await.unwrap();
                if extract(&object) == expected {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let result = tokio::time::timeout(Duration::from_secs(30), poll).await;
        result.unwrap_or_else(|_| panic!("{path} does not become {expected:?}"));
    }

    async fn send_http(&self, request: request::Builder) -> Response<String> {
        ask(TcpStream::connect(self.http).await.unwrap(), request).await
    }

    /// Sends an HTTPS request to the proxy, trusting only the CA in `ca_pem`.
    async fn send_https(&self, ca_pem: &str, request: request::Builder) -> Response<String> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(kube_shared_transport::crypto_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
        let stream = TcpStream::connect(self.https).await.unwrap();
        let name = ServerName::try_from("a.test").unwrap();
        ask(TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap(), request).await
    }

    /// Creates a Service whose backend responds with its name, the request URI and the `x-stage` header.
    async fn start_backend(&self, name: &'static str) {
        // EndpointSlice validation rejects loopback addresses.
        let listener = TcpListener::bind((host::node_ip(), 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let http = hyper::server::conn::http1::Builder::new();
                let service =
                    service_fn(
                        move |request| async move { Ok::<_, Infallible>(echo_response(name, &request)) },
                    );
                tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
            }
        });
        let service = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
        self.create("/api/v1/namespaces/default/services", service).await;
        let metadata = json!({"name": name, "labels": {"kubernetes.io/service-name": name}});
        let slice = json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"name": "", "port": address.port()}],
            "endpoints": [{"addresses": [address.ip()]}]});
        self.create("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice).await;
    }
}

fn echo_response(name: &str, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let stage = request.headers().get("x-stage").map_or("-", |value| value.to_str().unwrap());
    Response::new(Full::from(format!("{name} {} {stage}", request.uri())))
}

async fn ask<S>(stream: S, request: request::Builder) -> Response<String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = request.header("host", "a.test").body(Empty::<Bytes>::new()).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    Response::from_parts(head, String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap())
}

/// Returns a function that formats the conditions at a JSON pointer as `Type=Status Reason`, skipping those
/// with a stale `observedGeneration`.
fn conditions(pointer: &str) -> impl Fn(&Value) -> Vec<String> {
    move |object| {
        let all = object.pointer(pointer).and_then(Value::as_array).into_iter().flatten();
        let current =
            all.filter(|condition| condition["observedGeneration"] == object["metadata"]["generation"]);
        let string_field = |condition: &Value, field: &str| condition[field].as_str().unwrap().to_owned();
        let text = |condition| {
            format!(
                "{}={} {}",
                string_field(condition, "type"),
                string_field(condition, "status"),
                string_field(condition, "reason")
            )
        };
        current.map(text).collect()
    }
}

/// Returns the `attachedRoutes` count of each Gateway listener.
fn attached_routes(gateway: &Value) -> Vec<String> {
    let listeners = gateway["status"]["listeners"].as_array().into_iter().flatten();
    listeners.map(|listener| listener["attachedRoutes"].to_string()).collect()
}

const ROUTE_CONDITIONS: &str = "/status/parents/0/conditions";

#[tokio::test]
async fn gateway_redirects_and_reports_programmed_status() {
    let fixture = GatewayFixture::start().await;
    let listener = json!({"name": "http", "port": fixture.http.port(), "protocol": "HTTP"});
    fixture
        .create_with_spec("Gateway", "g", json!({"gatewayClassName": "cluster", "listeners": [listener]}))
        .await;
    let redirect = json!({"type": "RequestRedirect", "requestRedirect": {"hostname": "b.test", "port": 80}});
    let spec =
        json!({"parentRefs": [{"name": "g"}], "hostnames": ["a.test"], "rules": [{"filters": [redirect]}]});
    fixture.create_with_spec("HTTPRoute", "r", spec).await;
    let programmed = ["Accepted=True Accepted", "Programmed=True Programmed"];
    fixture.wait_for(GATEWAY, conditions("/status/conditions"), &programmed).await;
    let accepted = ["Accepted=True Accepted", "ResolvedRefs=True ResolvedRefs"];
    fixture.wait_for(&format!("{ROUTES}/r"), conditions(ROUTE_CONDITIONS), &accepted).await;
    let response = fixture.send_http(Request::get("/x")).await;
    assert_eq!(response.status(), StatusCode::FOUND);
    assert_eq!(response.headers()["location"], "http://b.test/x");
}

/// Creates a Gateway with HTTP and HTTPS listeners, and checks its conditions before and after the TLS Secret
/// is created.
async fn create_http_and_https_gateway(fixture: &GatewayFixture) -> Pki {
    let listeners = json!([{"name": "http", "port": fixture.http.port(), "protocol": "HTTP"},
        {"name": "https", "port": fixture.https.port(), "protocol": "HTTPS", "hostname": "*.test",
            "tls": {"certificateRefs": [{"name": "cert"}]}}]);
    fixture
        .create_with_spec("Gateway", "g", json!({"gatewayClassName": "cluster", "listeners": listeners}))
        .await;
    let all = conditions("/status/conditions");
    let second = conditions("/status/listeners/1/conditions");
    let unresolved = [
        "Accepted=True Accepted",
        "Conflicted=False NoConflicts",
        "ResolvedRefs=False InvalidCertificateRef",
        "Programmed=False Invalid",
    ];
    fixture.wait_for(GATEWAY, &second, &unresolved).await;
    fixture.wait_for(GATEWAY, &all, &["Accepted=True ListenersNotValid", "Programmed=True Programmed"]).await;

    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
    let identity = pki.server("shop", "shop", &["a.test"], &[]).unwrap();
    let [cert, key] = [identity.cert_pem, identity.key_pem].map(|pem| ByteString(pem.into_bytes()));
    let secret = json!({"metadata": {"name": "cert"}, "type": "kubernetes.io/tls", "data": {"tls.crt": cert, "tls.key": key}});
    fixture.create("/api/v1/namespaces/default/secrets", secret).await;
    let programmed = [
        "Accepted=True Accepted",
        "Conflicted=False NoConflicts",
        "ResolvedRefs=True ResolvedRefs",
        "Programmed=True Programmed",
    ];
    fixture.wait_for(GATEWAY, &second, &programmed).await;
    fixture.wait_for(GATEWAY, &all, &["Accepted=True Accepted", "Programmed=True Programmed"]).await;
    pki
}

#[tokio::test]
async fn gateway_routes_requests_and_updates_status() {
    if !test_support::require(!host::node_ip().is_loopback(), "needs an address other than loopback") {
        return;
    }
    let fixture = GatewayFixture::start().await;
    let pki = create_http_and_https_gateway(&fixture).await;
    fixture.start_backend("a").await;
    fixture.start_backend("b").await;
    let matched = json!({"path": {"value": "/shop"}, "headers": [{"name": "X-Stage", "value": "beta"}], "queryParams": [{"name": "v", "value": "2"}]});
    let filters = json!([
        {"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "X-Stage", "value": "new"}]}},
        {"type": "ResponseHeaderModifier", "responseHeaderModifier": {"add": [{"name": "X-Served", "value": "g"}]}},
        {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/"}}}]);
    let rules = json!([{"matches": [matched], "filters": filters, "backendRefs": [{"name": "b", "port": 80}]},
        {"backendRefs": [{"name": "a", "port": 80, "weight": 3}, {"name": "b", "port": 80}]}]);
    let spec = json!({"parentRefs": [{"name": "g"}], "hostnames": ["a.test"], "rules": rules});
    fixture.create_with_spec("HTTPRoute", "r", spec).await;
    fixture.wait_for(GATEWAY, attached_routes, &["1", "1"]).await;

    let matching_request = || Request::get("/shop/x?v=2").header("x-stage", "beta");
    for response in [
        fixture.send_http(matching_request()).await,
        fixture.send_https(pki.ca_pem(), matching_request()).await,
    ] {
        assert_eq!(response.body(), "b /x?v=2 new");
        assert_eq!(response.headers()["x-served"], "g");
    }
    let mut hits_on_b = 0;
    for _ in 0..40 {
        let response = fixture.send_http(Request::get("/shop?v=2")).await.into_body();
        assert!(response.ends_with(" /shop?v=2 -"), "{response}");
        hits_on_b += usize::from(response.starts_with('b'));
    }
    assert!((7..=13).contains(&hits_on_b), "{hits_on_b} of 40 with a weight of 1 in 4");

    let parent = json!({"name": "g", "sectionName": "http"});
    fixture
        .create_with_spec("HTTPRoute", "s", json!({"parentRefs": [parent], "hostnames": ["s.test"]}))
        .await;
    fixture.wait_for(GATEWAY, attached_routes, &["2", "1"]).await;
    let delete = Request::delete(format!("{ROUTES}/s")).header("content-type", "application/json");
    fixture.write(delete, &json!({})).await;
    fixture.wait_for(GATEWAY, attached_routes, &["1", "1"]).await;
    let patch = Request::patch(format!("{ROUTES}/r")).header("content-type", "application/merge-patch+json");
    let missing_backend = json!([{"backendRefs": [{"name": "none", "port": 80}]}]);
    fixture.write(patch, &json!({"spec": {"rules": missing_backend}})).await;
    let unresolved = ["Accepted=True Accepted", "ResolvedRefs=False BackendNotFound"];
    fixture.wait_for(&format!("{ROUTES}/r"), conditions(ROUTE_CONDITIONS), &unresolved).await;
    assert_eq!(fixture.send_http(Request::get("/")).await.status(), StatusCode::INTERNAL_SERVER_ERROR);
}
