//! HTTP/2 frame floods, over TLS on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kube_api::pki::{Pki, Subject};
use kube_api::serve::{ServeConfig, serve, tls_config};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::raw::admin;
use crate::unread::connector;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
/// A generous timeout, which allows for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

struct TlsServerFixture {
    address: SocketAddr,
    pki: Pki,
    _stop: DropGuard,
    _dir: tempfile::TempDir,
}

impl TlsServerFixture {
    async fn start(config: ServeConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
        let tls = tls_config(&pki.server("s", "s", &["localhost"], &[]).unwrap(), pki.ca_pem()).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(serve(listener, tls, admin().await.server, config, stop.clone()));
        Self { address, pki, _stop: stop.drop_guard(), _dir: dir }
    }

    async fn connect(&self, protocol: &[u8]) -> TlsStream<TcpStream> {
        let client = self.pki.client("a", &Subject::new("a").organization("system:masters")).unwrap();
        let connector = connector(self.pki.ca_pem(), Some(&client), protocol);
        let stream = TcpStream::connect(self.address).await.unwrap();
        connector.connect(ServerName::try_from("localhost").unwrap(), stream).await.unwrap()
    }

    async fn assert_responsive(&self) {
        let mut stream = self.connect(b"http/1.1").await;
        stream.write_all(b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut head = [0; 12];
        tokio::time::timeout(TIMEOUT, stream.read_exact(&mut head)).await.unwrap().unwrap();
        assert_eq!(&head, b"HTTP/1.1 200");
    }
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let [_, _, high, low] = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&[0, high, low, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Sends the same frames repeatedly without reading, until the write fails or `max_bytes` is reached. Returns
/// the number of bytes sent.
async fn flood(mut stream: TlsStream<TcpStream>, frames: &[u8], max_bytes: usize) -> usize {
    let mut sent = 0;
    while sent < max_bytes && stream.write_all(frames).await.is_ok() {
        sent += frames.len();
    }
    sent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn security_continuation_flood_closes_connection() {
    let fixture = TlsServerFixture::start(ServeConfig::default()).await;
    let mut stream = fixture.connect(b"h2").await;
    // A HEADERS frame for `GET /` over HTTPS, without `END_HEADERS`.
    stream.write_all(&[PREFACE, &frame(1, 1, 1, &[0x82, 0x87, 0x84])].concat()).await.unwrap();
    let more = frame(CONTINUATION, 0, 1, &b"\x00\x01a\x01b".repeat(3000));
    let max_bytes = 32 << 20;
    let sent = tokio::time::timeout(TIMEOUT, flood(stream, &more, max_bytes)).await.unwrap();
    assert!(sent < max_bytes, "{sent} bytes of a head were taken");
    fixture.assert_responsive().await;
}

/// SETTINGS and PING frames demand acknowledgements, which this client never reads, and they do not count as
/// requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn security_settings_and_ping_floods_close_connection() {
    let mut config = ServeConfig::default();
    config.header_timeout = Duration::from_millis(500);
    let fixture = TlsServerFixture::start(config).await;
    for more in [frame(SETTINGS, 0, 0, &[]), frame(PING, 0, 0, &[0; 8])] {
        let mut stream = fixture.connect(b"h2").await;
        stream.write_all(PREFACE).await.unwrap();
        let frames = more.repeat(100);
        let max_bytes = usize::MAX;
        let flooding = tokio::spawn(async move { flood(stream, &frames, max_bytes).await });
        fixture.assert_responsive().await;
        tokio::time::timeout(TIMEOUT, flooding).await.expect("the connection ends").unwrap();
    }
    fixture.assert_responsive().await;
}
