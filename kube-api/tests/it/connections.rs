//! Connection handling for rejected requests, over TLS on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use kube_api::auth::{Authentication, StaticTokens};
use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{ServeConfig, serve, tls_config};
use kube_api::{ApiServer, Clock};
use kube_store::MemoryStore;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::unread::connector;

type ClientTlsStream = TlsStream<TcpStream>;

struct TlsServerFixture {
    address: SocketAddr,
    ca_pem: String,
    /// A client certificate from an untrusted CA.
    untrusted_client: Identity,
}

async fn start_server() -> TlsServerFixture {
    let dir = tempfile::tempdir().unwrap();
    let [pki, other] =
        ["own", "other"].map(|name| Pki::open(dir.path().join(name), Clock::system().now()).unwrap());
    let mut authentication = Authentication::default();
    authentication.tokens.push(Arc::new(StaticTokens::from_csv("good,ann,1,system:masters").unwrap()));
    let server = ApiServer::builder(Arc::new(MemoryStore::new()))
        .authentication(authentication)
        .build()
        .await
        .unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let tls = tls_config(&pki.server("s", "s", &["localhost"], &[]).unwrap(), pki.ca_pem()).unwrap();
    tokio::spawn(serve(listener, tls, server, ServeConfig::default(), CancellationToken::new()));
    let untrusted_client = other.client("m", &Subject::new("m").organization("system:masters")).unwrap();
    TlsServerFixture { address, ca_pem: pki.ca_pem().to_owned(), untrusted_client }
}

impl TlsServerFixture {
    async fn connect(&self, client: Option<&Identity>, protocol: &[u8]) -> ClientTlsStream {
        let stream = TcpStream::connect(self.address).await.unwrap();
        connector(&self.ca_pem, client, protocol)
            .connect("localhost".try_into().unwrap(), stream)
            .await
            .unwrap()
    }
}

/// Sends a request in chunks and returns the response head.
async fn exchange(stream: &mut ClientTlsStream, pieces: &[&str]) -> String {
    for piece in pieces {
        stream.write_all(piece.as_bytes()).await.unwrap();
    }
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap()]).await.unwrap();
    head
}

#[tokio::test]
async fn valid_token_authenticates_despite_untrusted_client_certificate() {
    let fixture = start_server().await;
    let mut stream = fixture.connect(Some(&fixture.untrusted_client), b"http/1.1").await;
    for (header, status) in
        [("", "401"), ("authorization: Bearer bad\r\n", "401"), ("authorization: Bearer good\r\n", "200")]
    {
        let head =
            exchange(&mut stream, &[&format!("GET /version HTTP/1.1\r\nhost: a\r\n{header}\r\n")]).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{header}: {head}");
    }
}

#[tokio::test]
async fn unread_body_is_drained_or_connection_closed() {
    let mut stream = start_server().await.connect(None, b"http/1.1").await;
    let head = |length: usize| {
        format!(
            "POST /api/v1/nodes HTTP/1.1\r\nhost: a\r\nauthorization: Bearer bad\r\ncontent-length: {length}\r\n\r\n"
        )
    };
    for _ in 0..10 {
        let response =
            exchange(&mut stream, &[&head(60_000), &" ".repeat(30_000), &" ".repeat(30_000)]).await;
        assert!(
            response.starts_with("HTTP/1.1 401") && !response.contains("connection: close"),
            "{response}"
        );
    }
    assert!(exchange(&mut stream, &[&head(1 << 20)]).await.contains("connection: close"));
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload]
        .concat()
}

/// Encodes the HTTP/2 frames of a GET whose path has between 16,511 and 2 million bytes.
fn long_get(stream: u8, length: usize) -> Vec<u8> {
    let size = [0, 7, 14]
        .map(|shift| u8::try_from((length - 127) >> shift & 0x7f).unwrap() | u8::from(shift < 14) << 7);
    let path = format!("/version?{}", "a".repeat(length - 9));
    let block = [&[0x82, 0x87, 0x04, 0x7f][..], &size, path.as_bytes(), b"\x01\x01a"].concat();
    let count = block.len().div_ceil(16_384);
    let piece = |(at, piece)| {
        frame(if at == 0 { 1 } else { 9 }, u8::from(at == 0) | u8::from(at + 1 == count) << 2, stream, piece)
    };
    block.chunks(16_384).enumerate().flat_map(piece).collect()
}

#[tokio::test]
async fn overlong_url_returns_414_over_http2() {
    let mut stream = start_server().await.connect(None, b"h2").await;
    stream
        .write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat())
        .await
        .unwrap();
    for (id, length, is_refused) in [(1, 70_000, true), (3, 60_000, false)] {
        stream.write_all(&long_get(id, length)).await.unwrap();
        let (kind, payload) = loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            stream.read_exact(&mut payload).await.unwrap();
            if head[8] == id {
                break (head[3], payload);
            }
        };
        assert_eq!((kind, payload == b"\x08\x03414"), (1, is_refused), "HEADERS, for {length}");
    }
}
