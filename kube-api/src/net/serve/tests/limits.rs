//! SECURITY: clients that connect and ask nothing, and clients that ask too much, against small limits.

use std::time::Duration;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{Empty, StreamBody};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::Body;

/// Longer than anything here takes, on a machine that is busy with other things.
const PATIENCE: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(500);

type AnyBody = UnsyncBoxBody<Bytes, Infallible>;

/// Says everything back that comes over the connection from now on.
fn echo(request: Request<Incoming>) -> Response<AnyBody> {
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

/// Answers `/watch` with one piece and no end, `/never` not at all, `/long` with a megabyte, `/echo` with a session, and everything else
/// with the size of its headers.
async fn answer(request: Request<Incoming>) -> Result<Response<AnyBody>, Infallible> {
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
            let pieces = std::iter::repeat_n(Bytes::from_static(&[b'x'; 16 * 1024]), 64);
            Body::made(pieces, Some(1024 * 1024)).boxed_unsync()
        }
        "/never" => std::future::pending().await,
        _ => Full::from(size.to_string()).boxed_unsync(),
    }))
}

struct Fixture {
    pki: Pki,
    address: SocketAddr,
    _dir: tempfile::TempDir,
    _stop: tokio_util::sync::DropGuard,
}

impl Fixture {
    async fn start(config: ServeConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = pki(dir.path());
        let (address, stop, _) = start(&pki, tower::service_fn(answer), config).await;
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
        matches!(tokio::time::timeout(PATIENCE, get(self.address, self.pki.ca_pem(), None)).await, Ok(Ok(_)))
    }
}

fn request(path: &str, header: usize) -> Request<Empty<Bytes>> {
    let uri = format!("https://localhost{path}");
    Request::get(uri).header("x-long", "x".repeat(header)).body(Empty::new()).unwrap()
}

/// Reads until the other side closes.
async fn ends(mut stream: impl tokio::io::AsyncRead + Unpin) -> bool {
    let mut rest = Vec::new();
    // An end without a farewell is an error of TLS, and an end.
    tokio::time::timeout(PATIENCE, stream.read_to_end(&mut rest)).await.is_ok()
}

#[tokio::test]
async fn security_46_silent_connections_lock_nobody_out_and_end() {
    let config = ServeConfig {
        max_connections: 12,
        max_connections_per_peer: 12,
        handshake_timeout: SHORT,
        header_timeout: SHORT,
        idle_timeout: SHORT,
        ..ServeConfig::default()
    };
    let server = Fixture::start(config).await;
    let mut watches = (server.http1().await, server.http2().await);
    let mut bodies = vec![
        watches.0.send_request(request("/watch", 0)).await.unwrap().into_body(),
        watches.1.send_request(request("/watch", 0)).await.unwrap().into_body(),
    ];
    let (mut no_hello, mut half_heads, mut idle) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..10 {
        no_hello.push(TcpStream::connect(server.address).await.unwrap());
        let mut stream = server.connect(b"http/1.1").await;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nx-a").await.unwrap();
        half_heads.push(stream);
        let mut stream = server.connect(b"h2").await;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        idle.push(stream);
        assert!(server.is_served().await, "others are served meanwhile");
    }
    for stream in no_hello {
        assert!(ends(stream).await);
    }
    for stream in half_heads.into_iter().chain(idle) {
        assert!(ends(stream).await);
    }
    for body in &mut bodies {
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "x");
        let more = tokio::time::timeout(3 * SHORT, body.frame()).await;
        assert!(more.is_err(), "a watch is not idle: {more:?}");
    }
}

#[tokio::test]
async fn security_46_without_pressure_it_is_the_times_that_end_them() {
    let config = ServeConfig {
        handshake_timeout: SHORT,
        header_timeout: SHORT,
        idle_timeout: SHORT,
        ..ServeConfig::default()
    };
    let server = Fixture::start(config).await;
    assert!(ends(TcpStream::connect(server.address).await.unwrap()).await, "no hello");
    let mut half = server.connect(b"http/1.1").await;
    half.write_all(b"GET / HTT").await.unwrap();
    assert!(ends(half).await, "half a head");
    assert!(ends(server.connect(b"h2").await).await, "no preface");
    let mut served = server.connect(b"http/1.1").await;
    served.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    assert!(ends(served).await, "no second request");
    let mut sender = server.http2().await;
    sender.send_request(request("/", 0)).await.unwrap();
    let closed = async {
        while !sender.is_closed() {
            tokio::time::sleep(SHORT / 10).await;
        }
    };
    tokio::time::timeout(PATIENCE, closed).await.expect("no second request over HTTP/2");
}

#[tokio::test]
async fn a_session_is_not_idle_and_needs_no_place() {
    let config = ServeConfig {
        max_connections: 1,
        idle_timeout: SHORT,
        header_timeout: SHORT,
        ..ServeConfig::default()
    };
    let server = Fixture::start(config).await;
    let mut session = server.connect(b"http/1.1").await;
    let request = b"GET /echo HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    session.write_all(request).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(session.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    tokio::time::sleep(3 * SHORT).await;
    assert!(server.is_served().await);
    session.write_all(b"still here").await.unwrap();
    let mut answer = [0; 10];
    tokio::time::timeout(PATIENCE, session.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"still here");
}

#[tokio::test]
async fn answers_that_nobody_reads_end_and_watches_beside_them_go_on() {
    let server = Fixture::start(ServeConfig { idle_timeout: SHORT, ..ServeConfig::default() }).await;
    let stream = TokioIo::new(server.connect(b"h2").await);
    let mut client = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = client.initial_stream_window_size(65_535).handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut watch = sender.send_request(request("/watch", 0)).await.unwrap().into_body();
    watch.frame().await.unwrap().unwrap();
    let read = sender.send_request(request("/long", 0)).await.unwrap().into_body();
    assert_eq!(read.collect().await.unwrap().to_bytes().len(), 1024 * 1024);
    let unread = sender.send_request(request("/long", 0)).await.unwrap().into_body();
    assert!(tokio::time::timeout(6 * SHORT, watch.frame()).await.is_err(), "the watch goes on");
    assert!(unread.collect().await.is_err(), "the answer was cut");
    assert_eq!(sender.send_request(request("/", 3)).await.unwrap().status(), 200);
}

#[tokio::test]
async fn security_20_a_short_answer_that_nobody_takes_ends_too() {
    let server = Fixture::start(ServeConfig { idle_timeout: SHORT, ..ServeConfig::default() }).await;
    let stream = TokioIo::new(server.connect(b"h2").await);
    let mut client = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = client.initial_stream_window_size(0).handshake(stream).await.unwrap();
    tokio::spawn(connection);
    // So that it is not the connection that is idle.
    let _watch = sender.send_request(request("/watch", 0)).await.unwrap();
    let unread = sender.send_request(request("/", 3)).await.unwrap().into_body();
    assert!(tokio::time::timeout(PATIENCE, unread.collect()).await.expect("it ends").is_err());
}

#[tokio::test]
async fn security_20_heads_are_long_and_not_endless() {
    let server = Fixture::start(ServeConfig::default()).await;
    let (long, endless) = (900 * 1024, 1200 * 1024);
    let size = async |response: Response<Incoming>| {
        let text = response.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8_lossy(&text).parse::<usize>().unwrap_or_default()
    };
    assert!(size(server.http1().await.send_request(request("/", long)).await.unwrap()).await >= long);
    assert!(size(server.http2().await.send_request(request("/", long)).await.unwrap()).await >= long);
    let refused = |answer: hyper::Result<Response<Incoming>>| {
        answer.map_or(true, |answer| answer.status() == http::StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
    };
    assert!(refused(server.http1().await.send_request(request("/", endless)).await));
    assert!(refused(server.http2().await.send_request(request("/", endless)).await));
    assert!(server.is_served().await);
}

#[tokio::test]
async fn security_20_rapid_resets_end_the_connection() {
    let server = Fixture::start(ServeConfig::default()).await;
    let mut sender = server.http2().await;
    let resets = async {
        while sender.ready().await.is_ok() {
            // Given up once it is on its way.
            let _ = tokio::time::timeout(Duration::from_millis(1), sender.send_request(request("/never", 0)))
                .await;
        }
    };
    tokio::time::timeout(PATIENCE, resets).await.expect("the connection ends");
    assert!(server.is_served().await);
}
