//! SECURITY: tests idle clients and abusive clients against small connection limits.

use std::time::Duration;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{Empty, StreamBody};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::Body;

/// A timeout that no test should reach, even on a heavily loaded machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

type BoxedResponseBody = UnsyncBoxBody<Bytes, Infallible>;

/// Upgrades the connection and echoes everything that it receives.
fn echo(request: Request<Incoming>) -> Response<BoxedResponseBody> {
    tokio::spawn(async move {
        let (mut reader, mut writer) =
            tokio::io::split(TokioIo::new(hyper::upgrade::on(request).await.unwrap()));
        tokio::io::copy(&mut reader, &mut writer).await
    });
    let response = Response::builder().status(http::StatusCode::SWITCHING_PROTOCOLS);
    response
        .header("connection", "upgrade")
        .header("upgrade", "echo")
        .body(Empty::new().boxed_unsync())
        .unwrap()
}

/// The test handler: `/watch` sends one chunk and stays open, `/never` never responds, `/long` sends 1 MiB,
/// `/echo` upgrades, and any other path returns the size of the request headers.
async fn handle(request: Request<Incoming>) -> Result<Response<BoxedResponseBody>, Infallible> {
    if request.uri().path() == "/echo" {
        return Ok(echo(request));
    }
    let size: usize = request.headers().values().map(|value| value.len()).sum();
    Ok(Response::new(match request.uri().path() {
        "/watch" => {
            let first = futures::stream::iter([Ok(http_body::Frame::data(Bytes::from_static(b"x")))]);
            StreamBody::new(futures::StreamExt::chain(first, futures::stream::pending())).boxed_unsync()
        }
        "/long" => {
            let chunks = std::iter::repeat_n(Bytes::from_static(&[b'x'; 16 * 1024]), 64);
            Body::lazy(chunks, Some(1024 * 1024)).boxed_unsync()
        }
        "/never" => std::future::pending().await,
        _ => Full::from(size.to_string()).boxed_unsync(),
    }))
}

struct ServerFixture {
    pki: Pki,
    address: SocketAddr,
    _dir: tempfile::TempDir,
    _stop: tokio_util::sync::DropGuard,
}

impl ServerFixture {
    async fn start(config: ServeConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = pki(dir.path());
        let (address, stop, _) = start(&pki, tower::service_fn(handle), config).await;
        Self { pki, address, _dir: dir, _stop: stop.drop_guard() }
    }

    async fn connect(&self, protocol: &[u8]) -> TlsStream<TcpStream> {
        connect(self.address, self.pki.ca_pem(), None, protocol).await.unwrap()
    }

    async fn http1(&self) -> http1::SendRequest<Empty<Bytes>> {
        let (sender, connection) =
            http1::handshake(TokioIo::new(self.connect(b"http/1.1").await)).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    async fn http2(&self) -> http2::SendRequest<Empty<Bytes>> {
        let stream = TokioIo::new(self.connect(b"h2").await);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    async fn is_served(&self) -> bool {
        matches!(
            tokio::time::timeout(TEST_TIMEOUT, get(self.address, self.pki.ca_pem(), None)).await,
            Ok(Ok(_))
        )
    }
}

fn request(path: &str, header: usize) -> Request<Empty<Bytes>> {
    let uri = format!("https://localhost{path}");
    Request::get(uri).header("x-long", "x".repeat(header)).body(Empty::new()).unwrap()
}

/// Returns whether the server closes the connection before the test timeout.
async fn is_closed_by_server(mut stream: impl tokio::io::AsyncRead + Unpin) -> bool {
    let mut rest = Vec::new();
    // A close without `close_notify` is a TLS error, but still counts as closed.
    tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut rest)).await.is_ok()
}

#[tokio::test]
async fn head_response_has_content_length_but_no_body() {
    let server = ServerFixture::start(ServeConfig::default()).await;
    let mut http1 = server.http1().await;
    let mut http2 = server.http2().await;
    for (path, length) in [("/", Some("1")), ("/long", Some("1048576")), ("/watch", None)] {
        let head = || Request::head(format!("https://localhost{path}")).body(Empty::new()).unwrap();
        http1.ready().await.unwrap();
        for response in [http1.send_request(head()).await.unwrap(), http2.send_request(head()).await.unwrap()]
        {
            let (parts, body) = response.into_parts();
            assert_eq!(parts.headers.get("content-length").map(|value| value.to_str().unwrap()), length);
            let body = tokio::time::timeout(TEST_TIMEOUT, body.collect()).await.unwrap().unwrap();
            assert_eq!(body.to_bytes(), "", "{path} over {:?}", parts.version);
        }
    }
}

#[tokio::test]
async fn security_idle_connections_are_closed_without_blocking_others() {
    let config = ServeConfig {
        max_connections: 12,
        max_connections_per_peer: 12,
        handshake_timeout: SHORT_TIMEOUT,
        header_timeout: SHORT_TIMEOUT,
        idle_timeout: SHORT_TIMEOUT,
        ..ServeConfig::default()
    };
    let server = ServerFixture::start(config).await;
    let mut watches = (server.http1().await, server.http2().await);
    let mut bodies = vec![
        watches.0.send_request(request("/watch", 0)).await.unwrap().into_body(),
        watches.1.send_request(request("/watch", 0)).await.unwrap().into_body(),
    ];
    let mut no_hello = Vec::new();
    let mut partial_headers = Vec::new();
    let mut idle = Vec::new();
    for _ in 0..10 {
        no_hello.push(TcpStream::connect(server.address).await.unwrap());
        let mut stream = server.connect(b"http/1.1").await;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nx-a").await.unwrap();
        partial_headers.push(stream);
        let mut stream = server.connect(b"h2").await;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        idle.push(stream);
        assert!(server.is_served().await, "others are served meanwhile");
    }
    for stream in no_hello {
        assert!(is_closed_by_server(stream).await);
    }
    for stream in partial_headers.into_iter().chain(idle) {
        assert!(is_closed_by_server(stream).await);
    }
    for body in &mut bodies {
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "x");
        let more = tokio::time::timeout(3 * SHORT_TIMEOUT, body.frame()).await;
        assert!(more.is_err(), "a watch is not idle: {more:?}");
    }
}

#[tokio::test]
async fn security_idle_connections_time_out_below_connection_limit() {
    let config = ServeConfig {
        handshake_timeout: SHORT_TIMEOUT,
        header_timeout: SHORT_TIMEOUT,
        idle_timeout: SHORT_TIMEOUT,
        ..ServeConfig::default()
    };
    let server = ServerFixture::start(config).await;
    assert!(is_closed_by_server(TcpStream::connect(server.address).await.unwrap()).await, "no hello");
    let mut half = server.connect(b"http/1.1").await;
    half.write_all(b"GET / HTT").await.unwrap();
    assert!(is_closed_by_server(half).await, "half a head");
    assert!(is_closed_by_server(server.connect(b"h2").await).await, "no preface");
    let mut served = server.connect(b"http/1.1").await;
    served.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    assert!(is_closed_by_server(served).await, "no second request");
    let mut sender = server.http2().await;
    sender.send_request(request("/", 0)).await.unwrap();
    let closed = async {
        while !sender.is_closed() {
            tokio::time::sleep(SHORT_TIMEOUT / 10).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, closed).await.expect("no second request over HTTP/2");
}

#[tokio::test]
async fn upgraded_connection_is_exempt_from_idle_timeout_and_limit() {
    let config = ServeConfig {
        max_connections: 1,
        idle_timeout: SHORT_TIMEOUT,
        header_timeout: SHORT_TIMEOUT,
        ..ServeConfig::default()
    };
    let server = ServerFixture::start(config).await;
    let mut session = server.connect(b"http/1.1").await;
    let request = b"GET /echo HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    session.write_all(request).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(session.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    tokio::time::sleep(3 * SHORT_TIMEOUT).await;
    assert!(server.is_served().await);
    session.write_all(b"still here").await.unwrap();
    let mut answer = [0; 10];
    tokio::time::timeout(TEST_TIMEOUT, session.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"still here");
}

#[tokio::test]
async fn unread_http2_response_is_aborted_while_watch_continues() {
    let server =
        ServerFixture::start(ServeConfig { idle_timeout: SHORT_TIMEOUT, ..ServeConfig::default() }).await;
    let stream = TokioIo::new(server.connect(b"h2").await);
    let mut client = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = client.initial_stream_window_size(65_535).handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut watch = sender.send_request(request("/watch", 0)).await.unwrap().into_body();
    watch.frame().await.unwrap().unwrap();
    let read = sender.send_request(request("/long", 0)).await.unwrap().into_body();
    assert_eq!(read.collect().await.unwrap().to_bytes().len(), 1024 * 1024);
    let unread = sender.send_request(request("/long", 0)).await.unwrap().into_body();
    assert!(tokio::time::timeout(6 * SHORT_TIMEOUT, watch.frame()).await.is_err(), "the watch goes on");
    assert!(unread.collect().await.is_err(), "the answer was cut");
    assert_eq!(sender.send_request(request("/", 3)).await.unwrap().status(), 200);
}

#[tokio::test]
async fn security_unread_short_response_is_aborted() {
    let server =
        ServerFixture::start(ServeConfig { idle_timeout: SHORT_TIMEOUT, ..ServeConfig::default() }).await;
    let stream = TokioIo::new(server.connect(b"h2").await);
    let mut client = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = client.initial_stream_window_size(0).handshake(stream).await.unwrap();
    tokio::spawn(connection);
    // Keep a watch open, so that the connection's idle timeout does not apply.
    let _watch = sender.send_request(request("/watch", 0)).await.unwrap();
    let unread = sender.send_request(request("/", 3)).await.unwrap().into_body();
    assert!(tokio::time::timeout(TEST_TIMEOUT, unread.collect()).await.expect("it ends").is_err());
}

#[tokio::test]
async fn http1_request_may_have_many_headers() {
    let server = ServerFixture::start(ServeConfig::default()).await;
    let mut request = request("/", 0);
    for group in 0..1_000_u32 {
        request.headers_mut().append("impersonate-group", group.into());
    }
    assert_eq!(server.http1().await.send_request(request).await.unwrap().status(), http::StatusCode::OK);
}

#[tokio::test]
async fn security_header_size_limit_allows_large_rejects_oversized() {
    let server = ServerFixture::start(ServeConfig::default()).await;
    let long = 900 * 1024;
    let oversized = 1200 * 1024;
    let size = async |response: Response<Incoming>| {
        let text = response.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8_lossy(&text).parse::<usize>().unwrap_or_default()
    };
    assert!(size(server.http1().await.send_request(request("/", long)).await.unwrap()).await >= long);
    assert!(size(server.http2().await.send_request(request("/", long)).await.unwrap()).await >= long);
    let is_rejected = |answer: hyper::Result<Response<Incoming>>| {
        answer.map_or(true, |answer| answer.status() == http::StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
    };
    assert!(is_rejected(server.http1().await.send_request(request("/", oversized)).await));
    assert!(is_rejected(server.http2().await.send_request(request("/", oversized)).await));
    assert!(server.is_served().await);
}

/// Starts a server on which one address has room for the headers of fewer than [`MANY_REQUESTS`] large requests.
async fn start_with_little_header_memory() -> ServerFixture {
    let config = ServeConfig {
        max_header_bytes: 128 << 10,
        max_total_header_bytes: 0,
        header_timeout: 2 * TEST_TIMEOUT,
        ..ServeConfig::default()
    };
    ServerFixture::start(config).await
}

const MANY_REQUESTS: usize = 12;
const LARGE_HEADER_BYTES: usize = 96 << 10;

/// Returns the start of an HTTP/2 connection whose first header block has no end.
fn unfinished_http2_headers() -> Vec<u8> {
    // A literal header named `x`, whose value is announced as 100,000 bytes.
    let mut block = b"\0\x01x\x7f\xa1\x8c\x06".to_vec();
    block.resize(LARGE_HEADER_BYTES, b'x');

    let mut bytes = [frame_cursor::PREFACE, &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
    for (index, payload) in block.chunks(16 << 10).enumerate() {
        let kind = if index == 0 { frame_cursor::HEADERS } else { frame_cursor::CONTINUATION };
        bytes.extend([0, 0x40, 0, kind, 0, 0, 0, 0, 1]);
        bytes.extend(payload);
    }
    bytes
}

#[tokio::test]
async fn security_unfinished_large_headers_are_bounded_together() {
    let http1 = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(LARGE_HEADER_BYTES)).into_bytes();
    for bytes in [http1, unfinished_http2_headers()] {
        let server = start_with_little_header_memory().await;
        let mut closes = Vec::new();
        for _ in 0..MANY_REQUESTS {
            let mut stream = server.connect(b"http/1.1").await;
            let _ = stream.write_all(&bytes).await;
            let _ = stream.flush().await;
            closes.push(Box::pin(is_closed_by_server(stream)));
        }

        let (is_closed, _, _open) = futures::future::select_all(closes).await;
        assert!(is_closed);
        assert!(server.is_served().await);
    }
}

#[tokio::test]
async fn security_large_headers_of_open_requests_are_bounded_together() {
    let server = start_with_little_header_memory().await;
    let mut sender = server.http2().await;
    let open =
        (0..MANY_REQUESTS).map(|_| Box::pin(sender.send_request(request("/never", LARGE_HEADER_BYTES))));
    let first = tokio::time::timeout(TEST_TIMEOUT, futures::future::select_all(open));

    let (response, _, _open) = first.await.unwrap();
    assert!(response.map_or(true, |response| response.status() == 429));
    assert!(server.is_served().await);
}

#[tokio::test]
async fn header_memory_counts_neither_earlier_requests_nor_upgraded_traffic() {
    let server = start_with_little_header_memory().await;
    let mut http1 = server.http1().await;
    let mut http2 = server.http2().await;
    for _ in 0..MANY_REQUESTS {
        http1.ready().await.unwrap();
        assert_eq!(http1.send_request(request("/", LARGE_HEADER_BYTES)).await.unwrap().status(), 200);
        assert_eq!(http2.send_request(request("/", LARGE_HEADER_BYTES)).await.unwrap().status(), 200);
    }

    let mut stream = server.connect(b"http/1.1").await;
    stream.write_all(b"GET /echo HTTP/1.1\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let mut chunk = vec![0; 8 << 10];
    for _ in 0..MANY_REQUESTS * LARGE_HEADER_BYTES / chunk.len() {
        stream.write_all(&chunk).await.unwrap();
        stream.read_exact(&mut chunk).await.unwrap();
    }
}

#[tokio::test]
async fn security_http2_rapid_reset_closes_connection() {
    let server = ServerFixture::start(ServeConfig::default()).await;
    let mut sender = server.http2().await;
    let resets = async {
        while sender.ready().await.is_ok() {
            // Cancel the request right after sending it.
            let _ = tokio::time::timeout(Duration::from_millis(1), sender.send_request(request("/never", 0)))
                .await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, resets).await.expect("the connection ends");
    assert!(server.is_served().await);
}
