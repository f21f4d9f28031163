use futures::StreamExt;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::DuplexStream;
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::{WebSocketStream, client_async};

use super::*;

/// Returns a valid handshake for a shell in `pod`.
pub(super) fn handshake(pod: &str) -> Request<String> {
    let query = json!({"namespace": "default", "pod": pod, "container": "c", "command": ["sh"]}).to_string();
    Request::get(format!("ws://localhost:1/api/terminal?{}", utf8_percent_encode(&query, NON_ALPHANUMERIC)))
        .header("host", "localhost:1")
        .header("origin", "http://localhost:1")
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==")
        .header("sec-websocket-protocol", "console,token.74")
        .body(String::new())
        .expect("a request")
}

/// Connects over an in-memory pipe. Returns the status code if the handshake is refused.
async fn connect(console: &Console, request: Request<String>) -> Result<WebSocketStream<DuplexStream>, u16> {
    let (near, far) = tokio::io::duplex(1 << 16);
    let service = TowerToHyperService::new(console.clone());
    tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(far), service).with_upgrades());
    match client_async(request.map(drop), near).await {
        Ok((socket, _)) => Ok(socket),
        Err(Error::Http(response)) => Err(response.status().as_u16()),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(start_paused = true)]
async fn terminal_handshake_requires_host_origin_and_token() {
    let (_cluster, console) = cluster("").await;
    for (header, value, expected) in [
        ("accept", Some("*/*"), None),
        ("host", Some("rebound.example:1"), Some(403)),
        ("origin", Some("http://localhost:2"), Some(403)),
        ("origin", Some("null"), Some(403)),
        ("origin", None, Some(403)),
        ("sec-websocket-protocol", Some("console,token.75"), Some(401)),
        ("sec-websocket-protocol", Some("console,token."), Some(401)),
        ("sec-websocket-protocol", None, Some(401)),
    ] {
        let refusal = connect(&console, with_header(handshake("p"), header, value)).await.err();
        assert_eq!(refusal, expected, "{header}: {value:?}");
    }
    for pod in ["", "..", "p/attach"] {
        assert_eq!(connect(&console, handshake(pod)).await.err(), Some(400), "{pod}");
    }
}

#[tokio::test(start_paused = true)]
async fn terminal_reports_refusal_of_api_server() {
    let (cluster, _) = cluster("").await;
    let console = Console::new(cluster.service_account_client("default", "default"), Access::token("t"));
    let mut socket = connect(&console.with_terminal(), handshake("p")).await.unwrap();
    let status = socket.next().await.unwrap().unwrap().into_data();
    assert_eq!(status[0], 3);
    assert!(String::from_utf8_lossy(&status).contains("pods/exec"), "{status:?}");
}
