//! Requests that the server passes on to pods. Nothing is dialled: the connector hands out ends of pipes in this process.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kube_api::node::{Connection, NodeAddress, NodeConnector};
use kube_api::{ApiServer, AsUser, User};
use kube_store::MemoryStore;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tower::ServiceExt;

use crate::raw::{Answer, collect};

/// What was dialled, and whether it was to be encrypted.
#[derive(Debug, Default)]
struct Pods(Mutex<Vec<(String, bool)>>);

/// The answer to a request for an upgrade, after which whatever comes is sent back; `None` for others.
pub(crate) fn echo<B: Default>(request: &mut Request<Incoming>) -> Option<Response<B>> {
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

/// A pod that says what it was asked; `/away` sends elsewhere in itself, `/page` has a link, and upgrades echo.
async fn pod(mut request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    if let Some(echoes) = echo(&mut request) {
        return Ok(echoes);
    }
    let (method, uri) = (request.method().clone(), request.uri().clone());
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
            let said = format!("{method} {uri} {} {identity}", String::from_utf8_lossy(&body));
            response.body(Full::from(said)).unwrap()
        }
    })
}

#[async_trait]
impl NodeConnector for Pods {
    async fn connect(&self, _: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        Ok(Box::new(serving(pod)))
    }

    async fn dial(&self, address: SocketAddr, tls: bool) -> std::io::Result<Box<dyn Connection>> {
        self.0.lock().unwrap().push((address.to_string(), tls));
        if address.port() == 1 {
            return Err(std::io::Error::other("connection refused"));
        }
        Ok(Box::new(serving(pod)))
    }
}

/// The client's end of a connection to who answers so.
fn serving<F, A, B>(answer: F) -> DuplexStream
where
    F: Fn(Request<Incoming>) -> A + Send + 'static,
    A: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (near, far) = duplex(4096);
    let connection = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(far), hyper::service::service_fn(answer))
        .with_upgrades();
    tokio::spawn(connection);
    near
}

/// A connection to the server.
fn connect(service: AsUser) -> DuplexStream {
    serving(move |request| service.clone().oneshot(request))
}

const NAMESPACE: &str = "/api/v1/namespaces/default";

struct Cluster {
    service: AsUser,
    pods: Arc<Pods>,
}

impl Cluster {
    async fn call(&self, method: Method, target: &str, body: &str) -> Answer {
        let request =
            Request::builder().method(method).uri(target).header("content-type", "application/json");
        let request = request.header("authorization", "Bearer x").header("x-remote-user", "y");
        let answer = self.service.clone().oneshot(request.body(Full::from(body.to_owned())).unwrap()).await;
        collect(answer.unwrap()).await
    }

    async fn make(&self, plural: &str, object: Value) {
        self.call(Method::POST, &format!("{NAMESPACE}/{plural}"), &object.to_string()).await.ok();
    }
}

/// A pod `p` at an address with a port, and a service `s` in front of it.
async fn cluster(address: &str) -> Cluster {
    let pods = Arc::new(Pods::default());
    let builder = ApiServer::builder(Arc::new(MemoryStore::new()))
        .node_connector(Arc::clone(&pods) as Arc<dyn NodeConnector>);
    let cluster = Cluster { service: builder.build().await.unwrap().as_user(User::admin()), pods };
    cluster.make("serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": 8080}]});
    cluster.make("pods", json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}})).await;
    let status = json!({"status": {"podIP": address, "podIPs": [{"ip": address}]}}).to_string();
    let patch = Request::patch(format!("{NAMESPACE}/pods/p/status"))
        .header("content-type", "application/merge-patch+json");
    collect(cluster.service.clone().oneshot(patch.body(Full::from(status)).unwrap()).await.unwrap())
        .await
        .ok();
    let port = json!({"name": "web", "port": 80, "targetPort": 8080});
    cluster.make("services", json!({"metadata": {"name": "s"}, "spec": {"ports": [port]}})).await;
    let target = json!({"kind": "Pod", "name": "p", "namespace": "default"});
    let subset = json!({"addresses": [{"ip": address, "targetRef": target}], "ports": [{"name": "web", "port": 8080}]});
    if address != "127.0.0.1" {
        cluster.make("endpoints", json!({"metadata": {"name": "s"}, "subsets": [subset]})).await;
    }
    cluster
}

#[tokio::test]
async fn every_method_reaches_a_pod_and_nobody_s_name_does() {
    let cluster = cluster("10.1.2.3").await;
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
        let target = format!("{NAMESPACE}/pods/p/proxy/a//b?c=d");
        let body = if matches!(method, "GET" | "OPTIONS") { "" } else { "x" };
        let answer = cluster.call(method.parse().unwrap(), &target, body).await;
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
        let answer = cluster.call(Method::GET, &format!("{NAMESPACE}/{name}/proxy/"), "").await;
        assert_eq!(answer.bytes, "GET /  false", "{name}");
        assert_eq!(
            cluster.pods.0.lock().unwrap().pop().unwrap(),
            (dialled.0.to_owned(), dialled.1),
            "{name}"
        );
    }
}

#[tokio::test]
async fn redirects_and_links_lead_back_through_the_proxy() {
    let cluster = cluster("10.1.2.3").await;
    let proxy = format!("{NAMESPACE}/pods/p/proxy");
    let root = cluster.call(Method::GET, &format!("{proxy}?a=b"), "").await;
    assert_eq!((root.code, &root.headers["location"]), (301, &format!("{proxy}/?a=b").parse().unwrap()));
    let away = cluster.call(Method::GET, &format!("{proxy}/away"), "").await;
    assert_eq!((away.code, &away.headers["location"]), (302, &format!("{proxy}/there").parse().unwrap()));
    let page = cluster.call(Method::GET, &format!("{proxy}/page"), "").await;
    assert_eq!(page.bytes, format!("<a href=\"{proxy}/rewriteme\">test</a>"));
}

#[tokio::test]
async fn what_cannot_be_reached_is_said_to_be() {
    let good = cluster("10.1.2.3").await;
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
    let bad = cluster("127.0.0.1").await;
    let answer = bad.call(Method::GET, &format!("{NAMESPACE}/pods/p/proxy/"), "").await.status();
    assert_eq!((answer.0, answer.2.as_str()), (400, "address not allowed"));
    assert!(bad.pods.0.lock().unwrap().is_empty(), "nothing is dialled");
}

#[tokio::test]
async fn a_websocket_goes_through() {
    let cluster = cluster("10.1.2.3").await;
    echoes(cluster.service, &format!("{NAMESPACE}/pods/p/proxy/ws")).await;
}

/// Opens a WebSocket whose other end sends back what it gets.
pub(crate) async fn echoes(service: AsUser, path: &str) {
    let mut near = connect(service);
    let head = format!(
        "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    near.write_all(head.as_bytes()).await.unwrap();
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        read.push(near.read_u8().await.unwrap());
    }
    assert!(read.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&read));
    near.write_all(b"ping").await.unwrap();
    let mut echo = [0; 4];
    near.read_exact(&mut echo).await.unwrap();
    assert_eq!(&echo, b"ping");
}

#[tokio::test]
async fn a_log_may_arrive_over_a_websocket() {
    let cluster = cluster("10.1.2.3").await;
    let open = async |protocol: &'static str| {
        let target = format!("ws://a{NAMESPACE}/pods/p/log?tailLines=1");
        let mut request = target.into_client_request().unwrap();
        if !protocol.is_empty() {
            request.headers_mut().insert("sec-websocket-protocol", protocol.parse().unwrap());
        }
        tokio_tungstenite::client_async(request, connect(cluster.service.clone())).await
    };
    // Nobody has said anything yet.
    assert!(matches!(open("binary.k8s.io").await, Err(Error::Http(_))));
    let node = json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}});
    cluster.call(Method::POST, "/api/v1/nodes", &node.to_string()).await.ok();
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    cluster.make("pods/p/binding", binding).await;
    let said = "GET /containerLogs/default/p/c?tailLines=1  false";
    let text = "R0VUIC9jb250YWluZXJMb2dzL2RlZmF1bHQvcC9jP3RhaWxMaW5lcz0xICBmYWxzZQ==";
    for (protocol, expected) in [
        ("", Message::binary(said)),
        ("v9, binary.k8s.io", Message::binary(said)),
        ("base64.binary.k8s.io", Message::text(text)),
    ] {
        let (mut socket, _) = open(protocol).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), expected, "{protocol}");
        assert!(socket.next().await.unwrap().unwrap().is_close());
    }
    let Err(Error::Http(refused)) = open("v9").await else { panic!("an unknown subprotocol is refused") };
    assert_eq!(refused.status(), 400);
}

#[tokio::test]
async fn exec_needs_no_socket() {
    let cluster = cluster("10.1.2.3").await;
    let node = json!({"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}});
    cluster.call(Method::POST, "/api/v1/nodes", &node.to_string()).await.ok();
    cluster.make("bindings", json!({"metadata": {"name": "p"}, "target": {"name": "n"}})).await;
    let request = format!("ws://a{NAMESPACE}/pods/p/exec?command=cat&stdin=1").into_client_request().unwrap();
    let answer = cluster.service.oneshot(request.map(|()| Full::<Bytes>::default())).await.unwrap();
    let mut session = TokioIo::new(hyper::upgrade::on(answer).await.unwrap());
    session.write_u32(7).await.unwrap();
    assert_eq!(session.read_u32().await.unwrap(), 7);
}

#[tokio::test]
async fn a_watch_may_arrive_over_a_websocket() {
    let cluster = cluster("10.1.2.3").await;
    let target = format!("ws://a{NAMESPACE}/secrets?watch=1");
    let (mut socket, _) =
        tokio_tungstenite::client_async(target, connect(cluster.service.clone())).await.unwrap();
    cluster.make("secrets", json!({"metadata": {"name": "a"}})).await;
    let Message::Text(event) = socket.next().await.unwrap().unwrap() else { panic!("JSON is text") };
    let event: Value = serde_json::from_str(&event).unwrap();
    assert_eq!([&event["type"], &event["object"]["metadata"]["name"]], ["ADDED", "a"]);
}
