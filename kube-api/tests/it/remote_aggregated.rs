//! Remote aggregated API servers behind an APIService. The connector returns in-memory pipes that speak TLS,
//! so no sockets are opened.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube_api::node::{Connection, NodeConnector, Target};
use kube_api::pki::{Pki, Subject};
use kube_api::serve::{ClientCertificate, tls_config};
use kube_api::{ApiServer, Body, Clock, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;
use tokio::io::duplex;
use tower::ServiceExt;

use crate::aggregated::{API_SERVICES, discovered_groups, wait_for_api_service};
use crate::raw::{AdminFixture, collect};
use crate::watch::WatchReader;

const THINGS: &str = "/apis/example.com/v1/namespaces/default/things";

/// A fake aggregated API server for the `things` resource, which records the requested paths.
#[derive(Debug)]
struct FakeAggregatedServer {
    tls: Arc<rustls::ServerConfig>,
    requested_paths: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl NodeConnector for FakeAggregatedServer {
    async fn connect(&self, target: Target) -> std::io::Result<Box<dyn Connection>> {
        let Target::Address { .. } = target else { return Err(target.unsupported()) };
        let (client_io, server_io) = duplex(64 * 1024);
        let tls = tokio_rustls::TlsAcceptor::from(Arc::clone(&self.tls));
        let requested_paths = Arc::clone(&self.requested_paths);
        tokio::spawn(async move {
            let Ok(stream) = tls.accept(server_io).await else { return };
            let proxy =
                stream.get_ref().1.peer_certificates().and_then(|all| ClientCertificate::parse(&all[0]));
            let proxy = proxy.map(|proxy| proxy.common_name).unwrap_or_default();
            let handler = service_fn(|request| handle_request(request, &proxy, &requested_paths));
            let http = hyper::server::conn::http1::Builder::new();
            let _gone = http.serve_connection(TokioIo::new(stream), handler).with_upgrades().await;
        });
        Ok(Box::new(client_io))
    }
}

/// Echoes the request and its identity headers. `/away` redirects, a watch streams two events, and upgrades
/// echo their data.
async fn handle_request(
    mut request: Request<Incoming>,
    proxy: &str,
    requested_paths: &Mutex<Vec<String>>,
) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    requested_paths.lock().unwrap().push(path.clone());
    let document = |value: Value| Ok(Response::new(Body::from(value.to_string())));
    if let Some(echoes) = crate::proxies::echo_upgrade(&mut request) {
        return Ok(echoes);
    }
    match path.as_str() {
        "/apis/example.com/v1" => {
            let thing = json!({"name": "things", "singularName": "thing", "namespaced": true, "kind": "Thing", "verbs": ["get"]});
            return document(json!({"kind": "APIResourceList", "resources": [thing]}));
        }
        "/openapi/v2" => return document(json!({"paths": {"/apis/example.com/v1/things": {}}})),
        "/openapi/v3" => {
            let entry = json!({"serverRelativeURL": "/openapi/v3/apis/example.com/v1?hash=1"});
            return document(json!({"paths": {"apis/example.com/v1": entry}}));
        }
        _ if path.ends_with("/away") => {
            let moved = Response::builder().status(302).header("location", "/elsewhere");
            return Ok(moved.body(Body::empty()).unwrap());
        }
        _ if request.uri().query().is_some_and(|query| query.contains("watch=true")) => {
            let line = |name: &str| {
                Bytes::from(format!("{}\n", json!({"type": "ADDED", "object": {"metadata": {"name": name}}})))
            };
            let lines = stream::iter([line("a"), line("b")]).chain(stream::pending());
            return Ok(Response::new(Body::stream(lines)));
        }
        _ => {}
    }
    let all = |name: &str| -> Vec<String> {
        let values = request.headers().get_all(name).iter();
        values.map(|value| String::from_utf8(value.as_bytes().to_vec()).unwrap()).collect()
    };
    let mut echoed = json!({"proxy": proxy, "path": path, "method": request.method().as_str()});
    for name in [
        "x-remote-user",
        "x-remote-group",
        "x-remote-extra-a%2fb",
        "authorization",
        "x-forwarded-for",
        "audit-id",
    ] {
        echoed[name] = json!(all(name));
    }
    let body = request.into_body().collect().await.unwrap().to_bytes();
    echoed["body"] = String::from_utf8(body.to_vec()).unwrap().into();
    document(echoed)
}

struct AggregationFixture {
    admin: AdminFixture,
    requested_paths: Arc<Mutex<Vec<String>>>,
}

/// Starts a server with an APIService that references the Service `s`, which does not exist yet.
async fn start_fixture() -> AggregationFixture {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| Pki::open(dir.path().join(name), Clock::system().now()).unwrap();
    let theirs = open("theirs");
    let front = open("front");
    let identity = theirs.server("things", "things", &["s.default.svc"], &[]).unwrap();
    let requested_paths = Arc::default();
    let things = FakeAggregatedServer {
        tls: tls_config(&identity, front.ca_pem()).unwrap(),
        requested_paths: Arc::clone(&requested_paths),
    };
    let client = front.client("front-proxy-client", &Subject::new("front-proxy-client")).unwrap();
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).node_connector(Arc::new(things));
    let server = builder.proxy_client(client).build().await.unwrap();
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    let spec = json!({
        "group": "example.com", "version": "v1", "groupPriorityMinimum": 2000, "versionPriority": 200,
        "caBundle": STANDARD.encode(theirs.ca_pem()), "service": {"name": "s", "namespace": "default"},
    });
    admin.post(API_SERVICES, json!({"metadata": {"name": "v1.example.com"}, "spec": spec})).await.ok();
    AggregationFixture { admin, requested_paths }
}

impl AggregationFixture {
    async fn create_service(&self) {
        let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"name": "https", "port": 443}]}});
        self.admin.post("/api/v1/namespaces/default/services", service).await.ok();
    }

    async fn create_endpoint_slice(&self) {
        let slice = json!({
            "metadata": {"name": "s", "labels": {"kubernetes.io/service-name": "s"}}, "addressType": "IPv4",
            "ports": [{"name": "https", "port": 8443}], "endpoints": [{"addresses": ["10.1.2.3"]}],
        });
        self.admin.post(SLICES, slice).await.ok();
    }

    /// Waits until a request for `things` returns this status code.
    async fn wait_for_status(&self, code: u16) {
        let deadline = Deadline::start();
        while self.admin.get(THINGS).await.code != code {
            deadline.sleep(Duration::from_millis(5)).await;
        }
    }
}

const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

#[tokio::test]
async fn api_service_availability_follows_service_endpoints() {
    let fixture = start_fixture().await;
    let admin = &fixture.admin;
    wait_for_api_service(admin, "v1.example.com", "ServiceNotFound").await;
    let answer = admin.get(THINGS).await;
    assert_eq!((answer.code, &answer.bytes[..]), (503, &b"service unavailable\n"[..]));
    // Other API groups are unaffected.
    let (names, last) = discovered_groups(admin).await;
    assert_eq!(
        (names.last().unwrap().as_str(), &last["versions"][0]["freshness"]),
        ("example.com", &json!("Stale"))
    );
    admin.get("/apis/apps/v1/deployments").await.ok();
    fixture.create_service().await;
    wait_for_api_service(admin, "v1.example.com", "EndpointsNotFound").await;
    fixture.create_endpoint_slice().await;
    let service = wait_for_api_service(admin, "v1.example.com", "Passed").await;
    assert_eq!(service["status"]["conditions"][0]["message"], "all checks passed");
    fixture.wait_for_status(200).await;
    let (_, last) = discovered_groups(admin).await;
    assert_eq!(last["versions"][0]["resources"][0]["resource"], "things");
    assert_eq!(admin.get("/apis/example.com/v1").await.ok()["resources"][0]["kind"], "Thing");
    let schemas = admin.get("/openapi/v2").await.ok();
    assert!(schemas["paths"].get("/apis/example.com/v1/things").is_some());
    let index = admin.get("/openapi/v3").await.ok();
    assert_eq!(
        index["paths"]["apis/example.com/v1"]["serverRelativeURL"],
        "/openapi/v3/apis/example.com/v1?hash=1"
    );
    let path = &admin.get("/openapi/v3/apis/example.com/v1").await.ok()["path"];
    assert_eq!(path, "/openapi/v3/apis/example.com/v1", "whoever answers for it has it");
    admin.delete(&format!("{SLICES}/s")).await.ok();
    wait_for_api_service(admin, "v1.example.com", "EndpointsNotFound").await;
    fixture.wait_for_status(503).await;
    admin.delete(&format!("{API_SERVICES}/v1.example.com")).await.ok();
    fixture.wait_for_status(404).await;
}

#[tokio::test]
async fn security_aggregator_forwards_identity_and_blocks_redirects() {
    let fixture = start_fixture().await;
    fixture.create_service().await;
    fixture.create_endpoint_slice().await;
    fixture.wait_for_status(200).await;
    let mut ann = User::new("ann", ["system:masters"]);
    ann.extra.insert("a/b".to_owned(), vec!["c".to_owned()]);
    let ann = fixture.admin.server.as_user(ann);
    let request = Request::post(THINGS).header("authorization", "Bearer x").header("x-remote-user", "admin");
    let request = request
        .header("x-forwarded-for", "1.2.3.4")
        .header("audit-id", "an-id")
        .body(Full::<Bytes>::from("{}"))
        .unwrap();
    let echoed = collect(ann.clone().oneshot(request).await.unwrap()).await.ok();
    let expected = json!({
        "proxy": "front-proxy-client", "path": THINGS, "method": "POST", "body": "{}", "x-remote-user": ["ann"],
        "x-remote-group": ["system:masters", "system:authenticated"], "x-remote-extra-a%2fb": ["c"],
        "authorization": [], "x-forwarded-for": [], "audit-id": ["an-id"],
    });
    assert_eq!(echoed, expected);
    let mut lines = WatchReader::start_at(&fixture.admin, THINGS, "").await;
    for name in ["a", "b"] {
        assert_eq!(lines.event().await.1, name);
    }
    let moved = fixture.admin.get(&format!("{THINGS}/away")).await;
    assert_eq!((moved.code, moved.headers.get("location")), (502, None));
    assert!(!fixture.requested_paths.lock().unwrap().iter().any(|path| path == "/elsewhere"));
    crate::proxies::assert_websocket_echoes(ann, &format!("{THINGS}/a/socket")).await;
}
