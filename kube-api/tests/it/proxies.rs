//! Requests that the server proxies to pods. The connector returns in-memory pipes, so no sockets are opened.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kube_api::node::{Connection, NodeConnector, Target};
use kube_api::{ApiServer, AsUser, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tower::ServiceExt;

use crate::raw::{TestResponse, collect};

/// A fake node connector that records each dialed address and whether TLS was requested.
#[derive(Debug, Default)]
struct FakePodConnector(Mutex<Vec<(String, bool)>>);

/// Accepts an upgrade request and echoes its data. Returns `None` for other requests.
pub(crate) fn echo_upgrade<B: Default>(request: &mut Request<Incoming>) -> Option<Response<B>> {
    request.headers().get("upgrade")?;
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(async move {
        let (mut read, mut write) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
        tokio::io::copy(&mut read, &mut write).await.unwrap();
    });
    let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    let response = response.header("connection", "upgrade").header("upgrade", "websocket");
    Some(response.body(B::default()).unwrap())
}

/// A fake pod that echoes the request. `/away` redirects within the pod, `/page` returns a link, and upgrades
/// echo their data.
async fn fake_pod(mut request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    if let Some(echoes) = echo_upgrade(&mut request) {
        return Ok(echoes);
    }
    let method = request.method().clone();
    let uri = request.uri().clone();
    let identity =
        request.headers().contains_key("authorization") || request.headers().contains_key("x-remote-user");
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let response = Response::builder().header("access-control-allow-origin", "*");
    Ok(match uri.path() {
        "/away" => response.status(302).header("location", "/there").body(Full::default()).unwrap(),
        "/page" => response
            .header("content-type", "text/html")
            .body(Full::from("<a href=\"/rewriteme\">test</a>"))
            .unwrap(),
        _ => {
            let echoed = format!("{method} {uri} {} {identity}", String::from_utf8_lossy(&body));
            response.body(Full::from(echoed)).unwrap()
        }
    })
}

#[async_trait]
impl NodeConnector for FakePodConnector {
    async fn connect(&self, target: Target) -> std::io::Result<Box<dyn Connection>> {
        let Target::Address { address, tls } = target else { return Ok(Box::new(serve_in_memory(fake_pod))) };
        self.0.lock().unwrap().push((address.to_string(), tls));
        if address.port() == 1 {
            return Err(std::io::Error::other("connection refused"));
        }
        Ok(Box::new(serve_in_memory(fake_pod)))
    }
}

/// Serves `handler` on an in-memory connection and returns the client end.
fn serve_in_memory<F, A, B>(handler: F) -> DuplexStream
where
    F: Fn(Request<Incoming>) -> A + Send + 'static,
    A: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (client_io, server_io) = duplex(4096);
    let connection = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(server_io), hyper::service::service_fn(handler))
        .with_upgrades();
    tokio::spawn(connection);
    client_io
}

/// Opens an in-memory connection to the API server.
fn connect(service: AsUser) -> DuplexStream {
    serve_in_memory(move |request| service.clone().oneshot(request))
}

const NAMESPACE: &str = "/api/v1/namespaces/default";

struct ProxyFixture {
    service: AsUser,
    connector: Arc<FakePodConnector>,
}

impl ProxyFixture {
    async fn call(&self, method: Method, target: &str, body: &str) -> TestResponse {
        let request =
            Request::builder().method(method).uri(target).header("content-type", "application/json");
        let request = request.header("authorization", "Bearer x").header("x-remote-user", "y");
        let answer = self.service.clone().oneshot(request.body(Full::from(body.to_owned())).unwrap()).await;
        collect(answer.unwrap()).await
    }

    async fn create(&self, plural: &str, object: Value) {
        self.call(Method::POST, &format!("{NAMESPACE}/{plural}"), &object.to_string()).await.ok();
    }
}

/// Starts a server with a pod `p` at `address` and a Service `s` in front of it.
async fn start_fixture(address: &str) -> ProxyFixture {
    let pods = Arc::new(FakePodConnector::default());
    let builder = ApiServer::builder(Arc::new(MemoryStore::new()))
        .node_connector(Arc::clone(&pods) as Arc<dyn NodeConnector>);
    let fixture =
        ProxyFixture { service: builder.build().await.unwrap().as_user(User::admin()), connector: pods };
    fixture.create("serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": 8080}]});
    fixture.create("pods", json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}})).await;
    let status = json!({"status": {"podIP": address, "podIPs": [{"ip": address}]}}).to_string();
    let patch = Request::patch(format!("{NAMESPACE}/pods/p/status"))
        .header("content-type", "application/merge-patch+json");
    collect(fixture.service.clone().oneshot(patch.body(Full::from(status)).unwrap()).await.unwrap())
        .await
        .ok();
    let port = json!({"name": "web", "port": 80, "targetPort": 8080});
    fixture.create("services", json!({"metadata": {"name": "s"}, "spec": {"ports": [port]}})).await;
    let target = json!({"kind": "Pod", "name": "p", "namespace": "default"});
    let subset = json!({"addresses": [{"ip": address, "targetRef": target}], "ports": [{"name": "web", "port": 8080}]});
    if address != "127.0.0.1" {
        fixture.create("endpoints", json!({"metadata": {"name": "s"}, "subsets": [subset]})).await;
    }
    fixture
}

#[tokio::test]
async fn pod_proxy_forwards_every_method_without_credentials() {
    let fixture = start_fixture("10.1.2.3").await;
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
        let target = format!("{NAMESPACE}/pods/p/proxy/a//b?c=d");
        let body = if matches!(method, "GET" | "OPTIONS") { "" } else { "x" };
        let answer = fixture.call(method.parse().unwrap(), &target, body).await;
        assert_eq!(answer.bytes, format!("{method} /a//b?c=d {body} false"), "{answer:?}");
        assert!(!answer.headers.contains_key("access-control-allow-origin"));
    }
    for (name, dialled) in [
        ("pods/p", ("10.1.2.3:8080", false)),
        ("pods/https:p:8443", ("10.1.2.3:8443", true)),
        ("services/s:web", ("10.1.2.3:8080", false)),
        ("services/s:80", ("10.1.2.3:8080", false)),
        ("services/https:s:web", ("10.1.2.3:8080", true)),
    ] {
        let answer = fixture.call(Method::GET, &format!("{NAMESPACE}/{name}/proxy/"), "").await;
        assert_eq!(answer.bytes, "GET /  false", "{name}");
        assert_eq!(
            fixture.connector.0.lock().unwrap().pop().unwrap(),
            (dialled.0.to_owned(), dialled.1),
            "{name}"
        );
    }
}

#[tokio::test]
async fn pod_proxy_rewrites_redirects_and_links() {
    let fixture = start_fixture("10.1.2.3").await;
    let proxy = format!("{NAMESPACE}/pods/p/proxy");
    let root = fixture.call(Method::GET, &format!("{proxy}?a=b"), "").await;
    assert_eq!((root.code, &root.headers["location"]), (301, &format!("{proxy}/?a=b").parse().unwrap()));
    let away = fixture.call(Method::GET, &format!("{proxy}/away"), "").await;
    assert_eq!((away.code, &away.headers["location"]), (302, &format!("{proxy}/there").parse().unwrap()));
    let page = fixture.call(Method::GET, &format!("{proxy}/page"), "").await;
    assert_eq!(page.bytes, format!("<a href=\"{proxy}/rewriteme\">test</a>"));
}

#[tokio::test]
async fn proxy_reports_unreachable_or_invalid_target() {
    let good = start_fixture("10.1.2.3").await;
    for (name, code, message) in [
        ("pods/p:1", 503, "error trying to reach service: connection refused"),
        ("pods/p:x", 503, "error trying to reach service: unknown port \"x\""),
        ("pods/ftp:p:1", 400, "invalid pod request \"ftp:p:1\""),
        ("services/s", 503, "no endpoints available for service \"s\""),
        ("services/s:81", 503, "no service port 81 found for service \"s\""),
        ("services/t:a", 404, "endpoints \"t\" not found"),
    ] {
        let answer = good.call(Method::GET, &format!("{NAMESPACE}/{name}/proxy/"), "").await.status();
        assert_eq!((answer.0, answer.2.as_str()), (code, message), "{name}");
    }
    let bad = start_fixture("127.0.0.1").await;
    let answer = bad.call(Method::GET, &format!("{NAMESPACE}/pods/p/proxy/"), "").await.status();
    assert_eq!((answer.0, answer.2.as_str()), (400, "address not allowed"));
    assert!(bad.connector.0.lock().unwrap().is_empty(), "nothing is dialled");
}

#[tokio::test]
async fn pod_proxy_forwards_websocket_upgrade() {
    let fixture = start_fixture("10.1.2.3").await;
    assert_websocket_echoes(fixture.service, &format!("{NAMESPACE}/pods/p/proxy/ws")).await;
}

/// Upgrades a connection to a WebSocket and asserts that the backend echoes its data.
pub(crate) async fn assert_websocket_echoes(service: AsUser, path: &str) {
    let mut client_io = connect(service);
    let head = format!(
        "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    client_io.write_all(head.as_bytes()).await.unwrap();
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        read.push(client_io.read_u8().await.unwrap());
    }
    assert!(read.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&read));
    client_io.write_all(b"ping").await.unwrap();
    let mut echo = [0; 4];
    client_io.read_exact(&mut echo).await.unwrap();
    assert_eq!(&echo, b"ping");
}

#[tokio::test]
async fn pod_log_streams_over_websocket() {
    let fixture = start_fixture("10.1.2.3").await;
    let open = async |protocol: &'static str| {
        let target = format!("ws://a{NAMESPACE}/pods/p/log?tailLines=1");
        let mut request = target.into_client_request().unwrap();
        if !protocol.is_empty() {
            request.headers_mut().insert("sec-websocket-protocol", protocol.parse().unwrap());
        }
        tokio_tungstenite::client_async(request, connect(fixture.service.clone())).await
    };
    // The pod is not scheduled yet, so it has no logs.
    assert!(matches!(open("binary.k8s.io").await, Err(Error::Http(_))));
    let node = json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}});
    fixture.call(Method::POST, "/api/v1/nodes", &node.to_string()).await.ok();
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    fixture.create("pods/p/binding", binding).await;
    let echoed = "GET /containerLogs/default/p/c?tailLines=1  false";
    let text = "R0VUIC9jb250YWluZXJMb2dzL2RlZmF1bHQvcC9jP3RhaWxMaW5lcz0xICBmYWxzZQ==";
    for (protocol, expected) in [
        ("", Message::binary(echoed)),
        ("v9, binary.k8s.io", Message::binary(echoed)),
        ("base64.binary.k8s.io", Message::text(text)),
    ] {
        let (mut socket, _) = open(protocol).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), expected, "{protocol}");
        assert!(socket.next().await.unwrap().unwrap().is_close());
    }
    let Err(Error::Http(refused)) = open("v9").await else { panic!("an unknown subprotocol is refused") };
    assert_eq!(refused.status(), 400);
    // Some proxies add this header to every request.
    let plain = Request::get(format!("{NAMESPACE}/pods/p/log?tailLines=1")).header("connection", "upgrade");
    let response = fixture.service.clone().oneshot(plain.body(Full::<Bytes>::default()).unwrap()).await;
    assert_eq!(collect(response.unwrap()).await.bytes, echoed);
}

#[tokio::test]
async fn exec_works_in_process_without_socket() {
    let fixture = start_fixture("10.1.2.3").await;
    let node = json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}});
    fixture.call(Method::POST, "/api/v1/nodes", &node.to_string()).await.ok();
    fixture.create("bindings", json!({"metadata": {"name": "p"}, "target": {"name": "n"}})).await;
    let request = format!("ws://a{NAMESPACE}/pods/p/exec?command=cat&stdin=1").into_client_request().unwrap();
    let answer = fixture.service.oneshot(request.map(|()| Full::<Bytes>::default())).await.unwrap();
    let mut session = TokioIo::new(hyper::upgrade::on(answer).await.unwrap());
    session.write_u32(7).await.unwrap();
    assert_eq!(session.read_u32().await.unwrap(), 7);
}

#[tokio::test]
async fn watch_streams_over_websocket() {
    let fixture = start_fixture("10.1.2.3").await;
    let target = format!("ws://a{NAMESPACE}/secrets?watch=1");
    let (mut socket, _) =
        tokio_tungstenite::client_async(target, connect(fixture.service.clone())).await.unwrap();
    fixture.create("secrets", json!({"metadata": {"name": "a"}})).await;
    let Message::Text(event) = socket.next().await.unwrap().unwrap() else { panic!("JSON is text") };
    let event: Value = serde_json::from_str(&event).unwrap();
    assert_eq!([&event["type"], &event["object"]["metadata"]["name"]], ["ADDED", "a"]);
}
