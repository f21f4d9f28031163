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

type Heads = Arc<Mutex<Vec<String>>>;

/// An agent in this process: notes the heads it sees, echoes upgraded bytes, and answers `/302` and the like with that status.
#[derive(Debug, Default)]
struct Agent {
    heads: Heads,
}

async fn agent(heads: Heads, mut request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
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
impl NodeConnector for Agent {
    async fn connect(&self, _: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        let (near, far) = duplex(4096);
        let heads = self.heads.clone();
        let service = hyper::service::service_fn(move |request| agent(heads.clone(), request));
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(far), service)
                .with_upgrades(),
        );
        Ok(Box::new(near))
    }
}

/// The client's end of a server that forwards everything to `agent`.
fn api(agent: Arc<Agent>) -> DuplexStream {
    let (near, far) = duplex(4096);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let agent = agent.clone();
        let node = NodeAddress { name: "n".into(), host: "192.0.2.1".into(), port: 10250 };
        async move {
            let path = request.uri().to_string();
            let failed = |error: NodeError| {
                Response::new(Full::from(error.to_string()).map_err(|e| match e {}).boxed_unsync())
            };
            Ok::<_, Infallible>(forward(agent.as_ref(), &node, &path, request).await.unwrap_or_else(failed))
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
    let mut answer = Vec::new();
    while !String::from_utf8_lossy(&answer).contains(until) {
        let n = client.read_buf(&mut answer).await.unwrap();
        assert!(n > 0, "closed after {:?}", String::from_utf8_lossy(&answer));
    }
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
async fn an_upgraded_connection_carries_bytes_both_ways() {
    let mut client = api(Arc::new(Agent::default()));
    let head =
        "GET /exec/a/b/c?command=sh HTTP/1.1\r\nhost: x\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\r\n";
    let answer = exchange(&mut client, head, "\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 101"), "{answer}");
    assert_eq!(exchange(&mut client, "\0\u{1}bytes", "bytes").await, "\0\u{1}bytes");
    client.shutdown().await.unwrap();
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).await.unwrap();
    assert!(rest.is_empty());
}

/// What the client reads until its connection is closed, after a request for an upgrade and another one right behind it.
async fn upgrade_and_more(agent: &Arc<Agent>, path: &str) -> String {
    let mut client = api(agent.clone());
    let head = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\r\n");
    client.write_all(format!("{head}GET /second HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    let read = tokio::time::timeout(Duration::from_secs(10), client.read_to_string(&mut answer)).await;
    read.expect("the connection is closed").unwrap();
    answer
}

#[tokio::test]
async fn security_03_a_refused_upgrade_closes_the_connection() {
    let agent = Arc::new(Agent::default());
    let answer = upgrade_and_more(&agent, "/403").await;
    assert!(answer.starts_with("HTTP/1.1 403") && answer.contains("connection: close"), "{answer}");
    assert!(answer.ends_with("agent") && !answer.contains("set-cookie"), "its words and no more: {answer}");
    assert_eq!(agent.heads.lock().unwrap().len(), 1, "the second request never reaches the agent");
}

#[tokio::test]
async fn security_04_a_redirect_is_neither_followed_nor_passed_on() {
    let agent = Arc::new(Agent::default());
    let node = NodeAddress { name: "n".into(), host: "192.0.2.1".into(), port: 10250 };
    let upgrade = [(CONNECTION, "upgrade"), (UPGRADE, "SPDY/3.1")];
    for (path, headers) in [("/302", &[][..]), ("/307", &upgrade), ("/200", &upgrade)] {
        let mut request = Request::new(Full::<Bytes>::default());
        for (name, value) in headers {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        let error = forward(agent.as_ref(), &node, path, request).await.err().unwrap().to_string();
        assert_eq!(error, format!("invalid response of 192.0.2.1:10250: status code {}", &path[1..]));
    }
    assert_eq!(agent.heads.lock().unwrap().len(), 3, "nothing is followed");
}

#[tokio::test]
async fn a_websocket_s_messages_carry_what_the_agent_speaks() {
    let mut request = "ws://x/portForward/a/b".into_client_request().unwrap();
    let offered = "SPDY/3.1+portforward.k8s.io";
    request.headers_mut().insert("sec-websocket-protocol", offered.parse().unwrap());
    let client = api(Arc::new(Agent::default()));
    let (mut socket, answer) = tokio_tungstenite::client_async(request, client).await.unwrap();
    assert_eq!(answer.headers()["sec-websocket-protocol"], offered);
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
async fn credentials_stay_behind() {
    let agent = Arc::new(Agent::default());
    let mut client = api(agent.clone());
    let head = "GET /containerLogs/a/b/c HTTP/1.1\r\nhost: x\r\nauthorization: Bearer secret\r\ncookie: secret\r\nproxy-authorization: secret\r\nx-remote-user: root\r\nimpersonate-user: root\r\naccept: */*\r\n\r\n";
    assert!(exchange(&mut client, head, "agent").await.starts_with("HTTP/1.1 200"));
    let heads = agent.heads.lock().unwrap().join("");
    assert!(heads.starts_with("GET /containerLogs/a/b/c ") && heads.contains("192.0.2.1:10250"), "{heads}");
    for private in ["secret", "x-remote-user", "impersonate-user"] {
        assert!(!heads.contains(private), "{heads}");
    }
}

#[derive(Debug)]
struct Nobody;

#[async_trait]
impl NodeConnector for Nobody {
    async fn connect(&self, _: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        Err(std::io::ErrorKind::ConnectionRefused.into())
    }
}

#[tokio::test]
async fn an_agent_that_is_not_there_is_named() {
    let node = NodeAddress { name: "n".into(), host: "::1".into(), port: 10250 };
    let request = Request::new(Full::<Bytes>::default());
    let error = forward(&Nobody, &node, "/pods", request).await.err().unwrap();
    assert_eq!(error.to_string(), "error dialing backend: [::1]:10250: connection refused");
}
