//! The Gateway API on an API server with the definitions that the proxy brings along, and with no more rights for it than `cluster` gives.

mod tenants;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use examples::{machine, rights};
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

/// A proxy on an API server, and the sockets at which it answers.
struct Running {
    admin: Client,
    http: SocketAddr,
    https: SocketAddr,
    _shutdown: DropGuard,
}

impl Running {
    async fn start() -> Self {
        let builder = ApiServer::builder(Arc::new(MemoryStore::new()));
        let api = builder.authorization([AuthorizationMode::Rbac]).build().await.unwrap();
        let admin = Client::new(api.as_user(User::admin()), "default");
        rights::grant_ingress(&admin).await.unwrap();
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
        let account = User::new(format!("system:serviceaccount:kube-system:{}", rights::INGRESS), groups);
        let config = Config {
            gateways: true,
            classless: true,
            network_policies: true,
            addresses: vec!["192.0.2.1".parse().unwrap()],
            ..Config::default()
        };
        let class = gateway_class("cluster", &config.controller);
        let (http, https) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        );
        let addresses = (http.local_addr().unwrap(), https.local_addr().unwrap());
        let proxy = IngressProxy::new(Client::new(api.as_user(account), "default"), config).unwrap();
        let shutdown = CancellationToken::new();
        let running =
            Self { admin, http: addresses.0, https: addresses.1, _shutdown: shutdown.clone().drop_guard() };
        for definition in gateway_definitions() {
            running.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
        }
        running.create(&format!("{GROUP}/gatewayclasses"), class).await;
        tokio::spawn(proxy.run(Some(http), Some(https), shutdown));
        running
    }

    async fn create(&self, path: &str, object: Value) {
        self.write(Request::post(path).header("content-type", "application/json"), &object).await;
    }

    async fn write(&self, request: request::Builder, object: &Value) {
        let request = request.body(serde_json::to_vec(object).unwrap()).unwrap();
        self.admin.request::<Value>(request).await.unwrap_or_else(|error| panic!("{object:#}: {error}"));
    }

    /// A Gateway `g` with these listeners, or a route to it with these rules.
    async fn create_of(&self, kind: &str, name: &str, spec: Value) {
        let object = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.create(if kind == "Gateway" { GATEWAY.trim_end_matches("/g") } else { ROUTES }, object).await;
    }

    /// Waits until an object's status says this.
    async fn until(&self, path: &str, said: impl Fn(&Value) -> Vec<String>, expected: &[&str]) {
        let holds = async {
            loop {
                let get = Request::get(path).body(Vec::new()).unwrap();
                let object = self.admin.request::<Value>(get).await.unwrap();
                if said(&object) == expected {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let held = tokio::time::timeout(Duration::from_secs(30), holds).await;
        held.unwrap_or_else(|_| panic!("{path} does not become {expected:?}"));
    }

    async fn ask(&self, request: request::Builder) -> Response<String> {
        ask(TcpStream::connect(self.http).await.unwrap(), request).await
    }

    /// Asks over TLS, trusting this authority only.
    async fn ask_securely(&self, authority: &str, request: request::Builder) -> Response<String> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
        let stream = TcpStream::connect(self.https).await.unwrap();
        let name = ServerName::try_from("a.test").unwrap();
        ask(TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap(), request).await
    }

    /// A Service whose server tells its name, the path, and the header `x-stage`.
    async fn serve(&self, name: &'static str) {
        // Endpoints may not have addresses of loopback.
        let listener = TcpListener::bind((machine::node_ip(), 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let http = hyper::server::conn::http1::Builder::new();
                let service =
                    service_fn(move |request| async move { Ok::<_, Infallible>(tell(name, &request)) });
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

fn tell(name: &str, request: &Request<Incoming>) -> Response<Full<Bytes>> {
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

/// Conditions at a place of a status, each as `Type=Status Reason`, if they are about the object as it is now.
fn conditions(pointer: &str) -> impl Fn(&Value) -> Vec<String> {
    move |object| {
        let all = object.pointer(pointer).and_then(Value::as_array).into_iter().flatten();
        let current = all.filter(|said| said["observedGeneration"] == object["metadata"]["generation"]);
        let word = |said: &Value, field: &str| said[field].as_str().unwrap().to_owned();
        let text = |said| format!("{}={} {}", word(said, "type"), word(said, "status"), word(said, "reason"));
        current.map(text).collect()
    }
}

/// How many routes each listener has.
fn attached(gateway: &Value) -> Vec<String> {
    let listeners = gateway["status"]["listeners"].as_array().into_iter().flatten();
    listeners.map(|listener| listener["attachedRoutes"].to_string()).collect()
}

const ROUTE: &str = "/status/parents/0/conditions";

#[tokio::test]
async fn a_gateway_redirects_and_says_that_it_serves() {
    let running = Running::start().await;
    let listener = json!({"name": "http", "port": running.http.port(), "protocol": "HTTP"});
    running.create_of("Gateway", "g", json!({"gatewayClassName": "cluster", "listeners": [listener]})).await;
    let redirect = json!({"type": "RequestRedirect", "requestRedirect": {"hostname": "b.test", "port": 80}});
    let spec =
        json!({"parentRefs": [{"name": "g"}], "hostnames": ["a.test"], "rules": [{"filters": [redirect]}]});
    running.create_of("HTTPRoute", "r", spec).await;
    let serves = ["Accepted=True Accepted", "Programmed=True Programmed"];
    running.until(GATEWAY, conditions("/status/conditions"), &serves).await;
    let attaches = ["Accepted=True Accepted", "ResolvedRefs=True ResolvedRefs"];
    running.until(&format!("{ROUTES}/r"), conditions(ROUTE), &attaches).await;
    let answer = running.ask(Request::get("/x")).await;
    assert_eq!(answer.status(), StatusCode::FOUND);
    assert_eq!(answer.headers()["location"], "http://b.test/x");
}

/// Two listeners, of which the second one's certificate comes later.
async fn with_both_listeners(running: &Running) -> Pki {
    let listeners = json!([{"name": "http", "port": running.http.port(), "protocol": "HTTP"},
        {"name": "https", "port": running.https.port(), "protocol": "HTTPS", "hostname": "*.test",
            "tls": {"certificateRefs": [{"name": "cert"}]}}]);
    running.create_of("Gateway", "g", json!({"gatewayClassName": "cluster", "listeners": listeners})).await;
    let (all, second) = (conditions("/status/conditions"), conditions("/status/listeners/1/conditions"));
    let lacks = [
        "Accepted=True Accepted",
        "Conflicted=False NoConflicts",
        "ResolvedRefs=False InvalidCertificateRef",
        "Programmed=False Invalid",
    ];
    running.until(GATEWAY, &second, &lacks).await;
    running.until(GATEWAY, &all, &["Accepted=True ListenersNotValid", "Programmed=True Programmed"]).await;

    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
    let identity = pki.server("shop", "shop", &["a.test"], &[]).unwrap();
    let [cert, key] = [identity.cert_pem, identity.key_pem].map(|pem| ByteString(pem.into_bytes()));
    let secret = json!({"metadata": {"name": "cert"}, "type": "kubernetes.io/tls", "data": {"tls.crt": cert, "tls.key": key}});
    running.create("/api/v1/namespaces/default/secrets", secret).await;
    let serves = [
        "Accepted=True Accepted",
        "Conflicted=False NoConflicts",
        "ResolvedRefs=True ResolvedRefs",
        "Programmed=True Programmed",
    ];
    running.until(GATEWAY, &second, &serves).await;
    running.until(GATEWAY, &all, &["Accepted=True Accepted", "Programmed=True Programmed"]).await;
    pki
}

#[tokio::test]
async fn requests_go_where_routes_say_and_statuses_follow_the_objects() {
    if !test_support::require(!machine::node_ip().is_loopback(), "needs an address other than loopback") {
        return;
    }
    let running = Running::start().await;
    let pki = with_both_listeners(&running).await;
    running.serve("a").await;
    running.serve("b").await;
    let matched = json!({"path": {"value": "/shop"}, "headers": [{"name": "X-Stage", "value": "beta"}], "queryParams": [{"name": "v", "value": "2"}]});
    let filters = json!([
        {"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "X-Stage", "value": "new"}]}},
        {"type": "ResponseHeaderModifier", "responseHeaderModifier": {"add": [{"name": "X-Served", "value": "g"}]}},
        {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/"}}}]);
    let rules = json!([{"matches": [matched], "filters": filters, "backendRefs": [{"name": "b", "port": 80}]},
        {"backendRefs": [{"name": "a", "port": 80, "weight": 3}, {"name": "b", "port": 80}]}]);
    let spec = json!({"parentRefs": [{"name": "g"}], "hostnames": ["a.test"], "rules": rules});
    running.create_of("HTTPRoute", "r", spec).await;
    running.until(GATEWAY, attached, &["1", "1"]).await;

    let special = || Request::get("/shop/x?v=2").header("x-stage", "beta");
    for answer in [running.ask(special()).await, running.ask_securely(pki.ca_pem(), special()).await] {
        assert_eq!(answer.body(), "b /x?v=2 new");
        assert_eq!(answer.headers()["x-served"], "g");
    }
    let mut of_b = 0;
    for _ in 0..40 {
        let answer = running.ask(Request::get("/shop?v=2")).await.into_body();
        assert!(answer.ends_with(" /shop?v=2 -"), "{answer}");
        of_b += usize::from(answer.starts_with('b'));
    }
    assert!((7..=13).contains(&of_b), "{of_b} of 40 with a weight of 1 in 4");

    let parent = json!({"name": "g", "sectionName": "http"});
    running.create_of("HTTPRoute", "s", json!({"parentRefs": [parent], "hostnames": ["s.test"]})).await;
    running.until(GATEWAY, attached, &["2", "1"]).await;
    let delete = Request::delete(format!("{ROUTES}/s")).header("content-type", "application/json");
    running.write(delete, &json!({})).await;
    running.until(GATEWAY, attached, &["1", "1"]).await;
    let patch = Request::patch(format!("{ROUTES}/r")).header("content-type", "application/merge-patch+json");
    let nowhere = json!([{"backendRefs": [{"name": "none", "port": 80}]}]);
    running.write(patch, &json!({"spec": {"rules": nowhere}})).await;
    let lacks = ["Accepted=True Accepted", "ResolvedRefs=False BackendNotFound"];
    running.until(&format!("{ROUTES}/r"), conditions(ROUTE), &lacks).await;
    assert_eq!(running.ask(Request::get("/")).await.status(), StatusCode::INTERNAL_SERVER_ERROR);
}
