use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http::header::{CONNECTION, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use super::*;

type RecordedRequestHeads = Arc<Mutex<Vec<String>>>;

/// An in-process kubelet that records request heads, echoes upgraded streams, and responds to a path like
/// `/302` with that status.
#[derive(Debug, Default)]
struct FakeKubelet {
    heads: RecordedRequestHeads,
}

async fn handle_kubelet_request(
    heads: RecordedRequestHeads,
    mut request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    heads.lock().unwrap().push(format!("{} {} {:?}", request.method(), request.uri(), request.headers()));
    let mut response = Response::new(Full::from("agent"));
    if let Ok(status) = request.uri().path()[1..].parse::<StatusCode>() {
        *response.status_mut() = status;
        response.headers_mut().insert("location", "http://elsewhere/".parse().unwrap());
        response.headers_mut().insert("set-cookie", "a=b".parse().unwrap());
    } else if request.headers().contains_key(UPGRADE) {
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let (mut read, mut write) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
            tokio::io::copy(&mut read, &mut write).await.unwrap();
        });
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().insert(CONNECTION, "upgrade".parse().unwrap());
        response.headers_mut().insert(UPGRADE, "SPDY/3.1".parse().unwrap());
        let protocol = request.headers().get("x-stream-protocol-version").cloned();
        protocol.map(|protocol| response.headers_mut().insert("x-stream-protocol-version", protocol));
        *response.body_mut() = Full::default();
    }
    Ok(response)
}

#[async_trait]
impl NodeConnector for FakeKubelet {
    async fn connect(&self, _: Target) -> std::io::Result<Box<dyn Connection>> {
        let (near, far) = duplex(4096);
        let heads = self.heads.clone();
        let service =
            hyper::service::service_fn(move |request| handle_kubelet_request(heads.clone(), request));
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(far), service)
                .with_upgrades(),
        );
        Ok(Box::new(near))
    }
}

/// Starts a server that forwards every request to `kubelet`, and returns the client's end of the connection.
fn start_proxy(kubelet: Arc<FakeKubelet>) -> DuplexStream {
    let (near, far) = duplex(4096);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let kubelet = kubelet.clone();
        let node = NodeAddress { name: "n".into(), host: "192.0.2.1".into(), port: 10250 };
        async move {
            let path = request.uri().to_string();
            let failed = |error: NodeError| {
                Response::new(Full::from(error.to_string()).map_err(|e| match e {}).boxed_unsync())
            };
            Ok::<_, Infallible>(forward(kubelet.as_ref(), &node, &path, request).await.unwrap_or_else(failed))
        }
    });
    tokio::spawn(
        hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(far), service)
            .with_upgrades(),
    );
    near
}

async fn exchange(client: &mut DuplexStream, request: &str, until: &str) -> String {
    client.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !String::from_utf8_lossy(&response).contains(until) {
        let n = client.read_buf(&mut response).await.unwrap();
        assert!(n > 0, "closed after {:?}", String::from_utf8_lossy(&response));
    }
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn upgraded_connection_relays_bytes_both_ways() {
    let mut client = start_proxy(Arc::new(FakeKubelet::default()));
    let head =
        "GET /exec/a/b/c?command=sh HTTP/1.1\r\nhost: x\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\r\n";
    let response = exchange(&mut client, head, "\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 101"), "{response}");
    assert_eq!(exchange(&mut client, "\0\u{1}bytes", "bytes").await, "\0\u{1}bytes");
    client.shutdown().await.unwrap();
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).await.unwrap();
    assert!(rest.is_empty());
}

/// Sends an upgrade request with a second request pipelined behind it, and returns everything received until
/// the connection closes.
async fn upgrade_with_pipelined_request(kubelet: &Arc<FakeKubelet>, path: &str) -> String {
    let mut client = start_proxy(kubelet.clone());
    let head = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\r\n");
    client.write_all(format!("{head}GET /second HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    let read = tokio::time::timeout(Duration::from_secs(10), client.read_to_string(&mut response)).await;
    read.expect("the connection is closed").unwrap();
    response
}

#[tokio::test]
async fn security_rejected_upgrade_closes_connection() {
    let kubelet = Arc::new(FakeKubelet::default());
    let response = upgrade_with_pipelined_request(&kubelet, "/403").await;
    assert!(response.starts_with("HTTP/1.1 403") && response.contains("connection: close"), "{response}");
    assert!(
        response.ends_with("agent") && !response.contains("set-cookie"),
        "its words and no more: {response}"
    );
    assert_eq!(kubelet.heads.lock().unwrap().len(), 1, "the second request never reaches the agent");
}

#[tokio::test]
async fn security_kubelet_redirect_is_not_followed_or_forwarded() {
    let kubelet = Arc::new(FakeKubelet::default());
    let node = NodeAddress { name: "n".into(), host: "192.0.2.1".into(), port: 10250 };
    let upgrade = [(CONNECTION, "upgrade"), (UPGRADE, "SPDY/3.1")];
    for (path, headers) in [("/302", &[][..]), ("/307", &upgrade), ("/200", &upgrade)] {
        let mut request = Request::new(Full::<Bytes>::default());
        for (name, value) in headers {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        let error = forward(kubelet.as_ref(), &node, path, request).await.err().unwrap().to_string();
        assert_eq!(error, format!("invalid response of 192.0.2.1:10250: status code {}", &path[1..]));
    }
    assert_eq!(kubelet.heads.lock().unwrap().len(), 3, "nothing is followed");
}

#[tokio::test]
async fn websocket_tunnels_spdy_to_kubelet() {
    let mut request = "ws://x/portForward/a/b".into_client_request().unwrap();
    let offered = "SPDY/3.1+portforward.k8s.io";
    request.headers_mut().insert("sec-websocket-protocol", offered.parse().unwrap());
    let client = start_proxy(Arc::new(FakeKubelet::default()));
    let (mut socket, response) = tokio_tungstenite::client_async(request, client).await.unwrap();
    assert_eq!(response.headers()["sec-websocket-protocol"], offered);
    socket.send(Message::binary(&b"one "[..])).await.unwrap();
    socket.send(Message::binary(&b"two"[..])).await.unwrap();
    let mut echoed = Vec::new();
    while echoed.len() < 7 {
        echoed.extend_from_slice(&socket.next().await.unwrap().unwrap().into_data());
    }
    assert_eq!(echoed, b"one two");
    socket.close(None).await.unwrap();
    while let Some(Ok(message)) = socket.next().await {
        assert!(message.is_close(), "{message:?}");
    }
}

#[tokio::test]
async fn kubelet_proxy_strips_credential_headers() {
    let kubelet = Arc::new(FakeKubelet::default());
    let mut client = start_proxy(kubelet.clone());
    let head = "GET /containerLogs/a/b/c HTTP/1.1\r\nhost: x\r\nauthorization: Bearer secret\r\ncookie: secret\r\nproxy-authorization: secret\r\nx-remote-user: root\r\nimpersonate-user: root\r\naccept: */*\r\n\r\n";
    assert!(exchange(&mut client, head, "agent").await.starts_with("HTTP/1.1 200"));
    let heads = kubelet.heads.lock().unwrap().join("");
    assert!(heads.starts_with("GET /containerLogs/a/b/c ") && heads.contains("192.0.2.1:10250"), "{heads}");
    for private in ["secret", "x-remote-user", "impersonate-user"] {
        assert!(!heads.contains(private), "{heads}");
    }
}

#[derive(Debug)]
struct RefusingConnector;

#[async_trait]
impl NodeConnector for RefusingConnector {
    async fn connect(&self, _: Target) -> std::io::Result<Box<dyn Connection>> {
        Err(std::io::ErrorKind::ConnectionRefused.into())
    }
}

#[tokio::test]
async fn unreachable_kubelet_error_includes_address() {
    let node = NodeAddress { name: "n".into(), host: "::1".into(), port: 10250 };
    let request = Request::new(Full::<Bytes>::default());
    let error = forward(&RefusingConnector, &node, "/pods", request).await.err().unwrap();
    assert_eq!(error.to_string(), "error dialing backend: [::1]:10250: connection refused");
}

#[tokio::test]
async fn websocket_tunnel_is_passed_to_kubelet_that_accepts_it() {
    let kubelet = FakeKubelet::default();
    let mut request =
        "ws://x/portForward/a/b".into_client_request().unwrap().map(|()| Full::<bytes::Bytes>::default());
    request.headers_mut().insert("sec-websocket-protocol", "SPDY/3.1+portforward.k8s.io".parse().unwrap());
    request.extensions_mut().insert(KubeletAcceptsWebSockets);
    let node = NodeAddress { name: "n".into(), host: "192.0.2.1".into(), port: 10250 };
    drop(forward(&kubelet, &node, "/portForward/a/b", request).await);
    let heads = kubelet.heads.lock().unwrap().join("");
    assert!(heads.starts_with("GET ") && heads.contains("SPDY/3.1+portforward.k8s.io"), "{heads}");
}
