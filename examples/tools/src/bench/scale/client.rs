//! A simulated API client with its own identity, source address and HTTP/2 connection, which reconnects when lost.

use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use super::control_plane::PORT;
use super::encoding::Encoding;
use super::stats::ClientStats;
use crate::{Failure, progress};

/// client-go's timeout for the TLS handshake, which includes the wait in the server's listen backlog.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a failed connection attempt also fails the client's other requests. During an outage, an attempt for each
/// watch would take a whole core from the starting server.
const RECONNECT_DELAY: Duration = Duration::from_millis(800);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct TimedResponse {
    status: StatusCode,
    pub(super) body: Bytes,
    /// The start of the successful attempt, once it had a connection.
    started: Instant,
}

pub(super) struct SimulatedClient {
    source_ip: Ipv4Addr,
    tls: TlsConnector,
    sender: tokio::sync::Mutex<Option<SendRequest<Full<Bytes>>>>,
    connect_failed_at: Cell<Option<Instant>>,
    jitter: RefCell<fastrand::Rng>,
    pub(super) encoding: Encoding,
    pub(super) stats: Rc<ClientStats>,
}

impl SimulatedClient {
    /// Creates a client whose loopback source address is derived from `number`.
    pub(super) fn new(
        number: usize,
        mut tls: rustls::ClientConfig,
        encoding: Encoding,
        stats: Rc<ClientStats>,
    ) -> Rc<Self> {
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let [.., high, low] = number.to_be_bytes();
        let source_ip = Ipv4Addr::new(127, 1, high, low);
        let jitter = fastrand::Rng::with_seed(number as u64).into();
        let (sender, connect_failed_at) = Default::default();
        Rc::new(Self {
            source_ip,
            tls: Arc::new(tls).into(),
            sender,
            connect_failed_at,
            jitter,
            encoding,
            stats,
        })
    }

    async fn sender(&self) -> Result<SendRequest<Full<Bytes>>, Failure> {
        let mut cached = self.sender.lock().await;
        if let Some(sender) = cached.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        if self.connect_failed_at.get().is_some_and(|failed| failed.elapsed() < RECONNECT_DELAY) {
            return Err("the last connection attempt failed".into());
        }
        let connected = self.connect().await;
        let sender = connected.inspect_err(|_| self.connect_failed_at.set(Some(Instant::now())))?;
        Ok(cached.insert(sender).clone())
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, Failure> {
        let started = Instant::now();
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.source_ip, 0).into())?;
        let stream = socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, PORT))).await?;
        stream.set_nodelay(true)?;
        let stream =
            timeout(HANDSHAKE_TIMEOUT, self.tls.connect(Ipv4Addr::LOCALHOST.into(), stream)).await??;
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        self.stats.connect_latencies.borrow_mut().push(self.stats.time_available(started));
        Ok(sender)
    }

    /// Sends a request once. A `PATCH` is sent as a strategic merge patch.
    pub(super) async fn send(
        &self,
        method: &Method,
        path: &str,
        accept: Encoding,
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let content = if method == Method::PATCH {
            "application/strategic-merge-patch+json"
        } else {
            self.encoding.media_type()
        };
        let request = request(method, path, content).header(header::ACCEPT, accept.media_type());
        let response = self.sender().await?.send_request(request.body(Full::new(body))?).await?;
        if response.status() == StatusCode::TOO_MANY_REQUESTS || response.status().is_server_error() {
            self.stats.rejected.update(|count| count + 1);
            // Honours `Retry-After` like client-go, but sleeps one second less, because the caller adds its
            // own backoff.
            let retry_after = response.headers().get(header::RETRY_AFTER);
            let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
            sleep(Duration::from_secs(seconds.unwrap_or(1).saturating_sub(1))).await;
            return Err(format!("{path}: {}", response.status()).into());
        }
        Ok(response)
    }

    /// Sends a body of the type `application/{subtype}` once, and fails unless the request succeeds.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        subtype: &str,
        body: String,
    ) -> Result<Bytes, Failure> {
        let request = request(&method, path, &format!("application/{subtype}")).body(Full::from(body))?;
        let response = self.sender().await?.send_request(request).await?;

        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        if !status.is_success() {
            return Err(format!("{method} {path}: {status}: {}", String::from_utf8_lossy(&body)).into());
        }
        Ok(body)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Bytes, Failure> {
        self.call(Method::GET, path, "json", String::new()).await
    }

    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<Bytes, Failure> {
        self.call(Method::POST, path, "json", object.to_string()).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<Bytes, Failure> {
        self.call(Method::DELETE, path, "json", String::new()).await
    }

    /// Polls `path` until it exists and `condition` holds.
    pub(super) async fn wait_for(
        &self,
        path: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<(), Failure> {
        loop {
            match self.get(path).await {
                Ok(body) if condition(&serde_json::from_slice(&body)?) => return Ok(()),
                Ok(_) => progress::set_detail(format_args!("polling {path}")),
                Err(error) => progress::set_detail(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Retries until there is a response.
    pub(super) async fn send_with_retry(&self, method: &Method, path: &str, body: Bytes) -> TimedResponse {
        loop {
            // Like upstream's SLO, a request's latency excludes the connection setup, which is reported separately.
            if self.sender().await.is_ok()
                && let started = Instant::now()
                && let Ok(response) = self.send(method, path, self.encoding, body.clone()).await
                && let (head, body) = response.into_parts()
                && let Ok(body) = body.collect().await
            {
                return TimedResponse { status: head.status, body: body.to_bytes(), started };
            }
            self.back_off().await;
        }
    }

    /// Writes one object. Returns `None` if it is gone, conflicts, or is no longer accessible to this client.
    pub(super) async fn write(&self, method: Method, path: &str, body: &Value) -> Option<Bytes> {
        let encoding = if method == Method::PATCH { Encoding::Json } else { self.encoding };
        let TimedResponse { status, body: response, started } =
            self.send_with_retry(&method, path, encoding.encode(body)).await;
        self.stats.record_latency(started);
        if !status.is_success() && ![403, 404, 409].contains(&status.as_u16()) {
            let message = format!("{method} {path}: {}", String::from_utf8_lossy(&response));
            self.stats.fatal_error.borrow_mut().get_or_insert(message);
        }
        status.is_success().then_some(response)
    }

    /// Reads and discards a list response, and returns its size in bytes.
    pub(super) async fn drain(&self, path: &str, accept: Encoding) -> Result<usize, Failure> {
        let response = self.send(&Method::GET, path, accept, Bytes::new()).await?;
        let status = response.status();
        let mut body = response.into_body();
        let mut size = 0;
        while let Some(frame) = body.frame().await {
            size += frame?.data_ref().map_or(0, Bytes::len);
        }
        if status.is_success() { Ok(size) } else { Err(format!("{path}: {status}").into()) }
    }

    /// Sleeps for about client-go's initial backoff.
    pub(super) async fn back_off(&self) {
        let pause = self.jitter.borrow_mut().u64(800..1600);
        sleep(Duration::from_millis(pause)).await;
    }
}

fn request(method: &Method, path: &str, content_type: &str) -> http::request::Builder {
    let request = Request::builder().method(method).uri(format!("https://localhost{path}"));
    request.header(header::CONTENT_TYPE, content_type)
}
