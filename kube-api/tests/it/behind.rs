//! Servers behind an APIService. Nothing is dialled: the connector hands out ends of pipes in this process, which speak TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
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
use kube_api::node::{Connection, NodeAddress, NodeConnector};
use kube_api::pki::{Pki, Subject};
use kube_api::serve::{ClientCertificate, tls_config};
use kube_api::{ApiServer, Body, Clock, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use test_support::Deadline;
use tokio::io::duplex;
use tower::ServiceExt;

use crate::aggregated::{SERVICES, groups, until};
use crate::raw::{Admin, collect};
use crate::watch::Lines;

const THINGS: &str = "/apis/example.com/v1/namespaces/default/things";

/// A server that has things, and the paths that it was asked for.
#[derive(Debug)]
struct Things {
    tls: Arc<rustls::ServerConfig>,
    asked: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl NodeConnector for Things {
    async fn connect(&self, _: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        Err(std::io::Error::other("there is no agent"))
    }

    async fn dial(&self, _: SocketAddr, _: bool) -> std::io::Result<Box<dyn Connection>> {
        let (near, far) = duplex(64 * 1024);
        let (tls, asked) = (tokio_rustls::TlsAcceptor::from(Arc::clone(&self.tls)), Arc::clone(&self.asked));
        tokio::spawn(async move {
            let Ok(stream) = tls.accept(far).await else { return };
            let proxy =
                stream.get_ref().1.peer_certificates().and_then(|all| ClientCertificate::parse(&all[0]));
            let proxy = proxy.map(|proxy| proxy.common_name).unwrap_or_default();
            let answer = service_fn(|request| answer(request, &proxy, &asked));
            let http = hyper::server::conn::http1::Builder::new();
            let _gone = http.serve_connection(TokioIo::new(stream), answer).with_upgrades().await;
        });
        Ok(Box::new(near))
    }
}

/// Says what it was asked, and by whom; `/away` sends elsewhere, a watch begins, and upgrades echo.
async fn answer(
    mut request: Request<Incoming>,
    proxy: &str,
    asked: &Mutex<Vec<String>>,
) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    asked.lock().unwrap().push(path.clone());
    let document = |value: Value| Ok(Response::new(Body::from(value.to_string())));
    if let Some(echoes) = crate::proxies::echo(&mut request) {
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
    let mut said = json!({"proxy": proxy, "path": path, "method": request.method().as_str()});
    for name in [
        "x-remote-user",
        "x-remote-group",
        "x-remote-extra-a%2fb",
        "authorization",
        "x-forwarded-for",
        "audit-id",
    ] {
        said[name] = json!(all(name));
    }
    let body = request.into_body().collect().await.unwrap().to_bytes();
    said["body"] = String::from_utf8(body.to_vec()).unwrap().into();
    document(said)
}

struct Cluster {
    admin: Admin,
    asked: Arc<Mutex<Vec<String>>>,
}

/// A server whose API service names the Service `s`, which there is none of.
async fn cluster() -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| Pki::open(dir.path().join(name), Clock::system().now()).unwrap();
    let (theirs, front) = (open("theirs"), open("front"));
    let identity = theirs.server("things", "things", &["s.default.svc"], &[]).unwrap();
    let asked = Arc::default();
    let things = Things { tls: tls_config(&identity, front.ca_pem()).unwrap(), asked: Arc::clone(&asked) };
    let client = front.client("front-proxy-client", &Subject::new("front-proxy-client")).unwrap();
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).node_connector(Arc::new(things));
    let server = builder.proxy_client(client).build().await.unwrap();
    let admin = Admin { service: server.as_user(User::admin()), server };
    let spec = json!({
        "group": "example.com", "version": "v1", "groupPriorityMinimum": 2000, "versionPriority": 200,
        "caBundle": STANDARD.encode(theirs.ca_pem()), "service": {"name": "s", "namespace": "default"},
    });
    admin.post(SERVICES, json!({"metadata": {"name": "v1.example.com"}, "spec": spec})).await.ok();
    Cluster { admin, asked }
}

impl Cluster {
    async fn service(&self) {
        let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"name": "https", "port": 443}]}});
        self.admin.post("/api/v1/namespaces/default/services", service).await.ok();
    }

    async fn endpoints(&self) {
        let slice = json!({
            "metadata": {"name": "s", "labels": {"kubernetes.io/service-name": "s"}}, "addressType": "IPv4",
            "ports": [{"name": "https", "port": 8443}], "endpoints": [{"addresses": ["10.1.2.3"]}],
        });
        self.admin.post(SLICES, slice).await.ok();
    }

    /// Waits until things are answered with this code.
    async fn answers(&self, code: u16) {
        let deadline = Deadline::start();
        while self.admin.get(THINGS).await.code != code {
            deadline.sleep(Duration::from_millis(5)).await;
        }
    }
}

const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

#[tokio::test]
async fn an_api_is_there_while_its_service_is() {
    let cluster = cluster().await;
    let admin = &cluster.admin;
    until(admin, "v1.example.com", "ServiceNotFound").await;
    let answer = admin.get(THINGS).await;
    assert_eq!((answer.code, &answer.bytes[..]), (503, &b"service unavailable\n"[..]));
    // Nobody else suffers.
    let (names, last) = groups(admin).await;
    assert_eq!(
        (names.last().unwrap().as_str(), &last["versions"][0]["freshness"]),
        ("example.com", &json!("Stale"))
    );
    admin.get("/apis/apps/v1/deployments").await.ok();
    cluster.service().await;
    until(admin, "v1.example.com", "EndpointsNotFound").await;
    cluster.endpoints().await;
    let service = until(admin, "v1.example.com", "Passed").await;
    assert_eq!(service["status"]["conditions"][0]["message"], "all checks passed");
    cluster.answers(200).await;
    let (_, last) = groups(admin).await;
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
    until(admin, "v1.example.com", "EndpointsNotFound").await;
    cluster.answers(503).await;
    admin.delete(&format!("{SERVICES}/v1.example.com")).await.ok();
    cluster.answers(404).await;
}

#[tokio::test]
async fn security_04_requests_are_passed_on_for_their_user_and_sent_nowhere_else() {
    let cluster = cluster().await;
    cluster.service().await;
    cluster.endpoints().await;
    cluster.answers(200).await;
    let mut ann = User::new("ann", ["system:masters"]);
    ann.extra.insert("a/b".to_owned(), vec!["c".to_owned()]);
    let ann = cluster.admin.server.as_user(ann);
    let request = Request::post(THINGS).header("authorization", "Bearer x").header("x-remote-user", "admin");
    let request = request
        .header("x-forwarded-for", "1.2.3.4")
        .header("audit-id", "an-id")
        .body(Full::<Bytes>::from("{}"))
        .unwrap();
    let said = collect(ann.clone().oneshot(request).await.unwrap()).await.ok();
    let expected = json!({
        "proxy": "front-proxy-client", "path": THINGS, "method": "POST", "body": "{}", "x-remote-user": ["ann"],
        "x-remote-group": ["system:masters", "system:authenticated"], "x-remote-extra-a%2fb": ["c"],
        "authorization": [], "x-forwarded-for": [], "audit-id": ["an-id"],
    });
    assert_eq!(said, expected);
    let mut lines = Lines::of(&cluster.admin, THINGS, "").await;
    for name in ["a", "b"] {
        assert_eq!(lines.event().await.1, name);
    }
    let moved = cluster.admin.get(&format!("{THINGS}/away")).await;
    assert_eq!((moved.code, moved.headers.get("location")), (502, None));
    assert!(!cluster.asked.lock().unwrap().iter().any(|path| path == "/elsewhere"));
    crate::proxies::echoes(ann, &format!("{THINGS}/a/socket")).await;
}
