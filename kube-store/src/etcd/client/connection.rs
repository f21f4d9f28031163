//! An HTTP/2 connection that reconnects after it closes.
//!
//! A general-purpose client passes each request through three tasks and a dozen layers, which costs more than
//! the rest of a transaction. Here the calling task opens the HTTP/2 stream itself.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use parking_lot::Mutex;
use tonic::Status;
use tonic::codegen::http::Request;

use super::coalescer::RequestCoalescer;
use super::dialer::Dialer;

/// The interval between keepalive pings while requests are in flight. etcd disconnects clients that ping more
/// often than every 5 s, or without an active stream.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// The time after which an unanswered ping closes the connection.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The stream limit until the server's SETTINGS frame arrives.
const INITIAL_MAX_STREAMS: usize = 100;
/// The flow control window of each stream, in bytes. An unread watch does not block other streams.
const STREAM_WINDOW: u32 = 2 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 1 << 30;

/// A connection attempt, shared by all requests that wait for it.
type ConnectAttempt = Shared<BoxFuture<'static, Result<EstablishedConnection, Status>>>;

#[derive(Clone)]
struct EstablishedConnection {
    sender: SendRequest<Bytes>,
    in_flight: InFlightToken,
}

/// A token held for each in-flight request. Its reference count decides whether keepalive pings are sent.
pub(super) type InFlightToken = Arc<()>;

/// An HTTP/2 connection to etcd that is established lazily and re-established after it closes.
pub(in crate::etcd) struct ReconnectingConnection {
    pub(super) dialer: Dialer,
    pub(super) coalescer: RequestCoalescer,
    attempt: Mutex<Option<ConnectAttempt>>,
}

/// The HTTP/2 stream of a request whose headers have been sent.
pub(super) struct OpenStream {
    pub(super) response: ResponseFuture,
    pub(super) body: SendStream<Bytes>,
    pub(super) in_flight: InFlightToken,
}

impl ReconnectingConnection {
    /// Creates a connection that dials on first use.
    pub(super) fn new(dialer: Dialer) -> Self {
        Self { dialer, coalescer: RequestCoalescer::default(), attempt: Mutex::default() }
    }

    /// Waits until the connection is established.
    pub(super) async fn connected(&self) -> Result<(), Status> {
        self.ready().await.map(drop)
    }

    /// Opens a stream and sends the request headers.
    pub(super) async fn open_stream(&self, mut head: Request<()>) -> Result<OpenStream, Status> {
        *head.uri_mut() = self.dialer.absolute_uri(head.uri())?;
        let EstablishedConnection { mut sender, in_flight } = self.ready().await?;
        let (response, body) = sender.send_request(head, false).map_err(h2_error_to_status)?;
        Ok(OpenStream { response, body, in_flight })
    }

    /// Returns a ready connection. If the cached one has closed, nothing was sent on it, so this reconnects
    /// once immediately.
    async fn ready(&self) -> Result<EstablishedConnection, Status> {
        let mut ended: Option<ConnectAttempt> = None;
        loop {
            let attempt = self.attempt(ended.as_ref());
            let EstablishedConnection { sender, in_flight } = attempt.clone().await?;
            match sender.ready().await {
                Ok(sender) => return Ok(EstablishedConnection { sender, in_flight }),
                Err(error) if ended.is_some() => return Err(h2_error_to_status(error)),
                Err(_) => ended = Some(attempt),
            }
        }
    }

    /// Returns the current connection attempt. Starts a new attempt if the last one failed, or is the attempt
    /// `ended`, whose connection has closed.
    fn attempt(&self, ended: Option<&ConnectAttempt>) -> ConnectAttempt {
        let mut last = self.attempt.lock();
        if let Some(attempt) = last.as_ref() {
            let has_failed = attempt.peek().is_some_and(Result::is_err);
            let has_ended = ended.is_some_and(|ended| ended.ptr_eq(attempt));
            if !has_failed && !has_ended {
                return attempt.clone();
            }
        }

        let attempt = connect(self.dialer.clone(), self.coalescer.clone()).boxed().shared();
        *last = Some(attempt.clone());
        attempt
    }
}

/// Dials an endpoint, and spawns the tasks that drive the connection and keep it alive.
async fn connect(dialer: Dialer, coalescer: RequestCoalescer) -> Result<EstablishedConnection, Status> {
    let stream = dialer.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut settings = Builder::new();
    settings
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_max_send_streams(INITIAL_MAX_STREAMS)
        .enable_push(false);
    let (sender, mut connection) = settings.handshake(stream).await.map_err(h2_error_to_status)?;

    let in_flight = InFlightToken::default();
    let pings = connection.ping_pong();
    let connection = tokio::spawn(coalescer.drive(connection).map(drop));
    if let Some(pings) = pings {
        let ping_failed = keepalive(pings, Arc::clone(&in_flight));
        let abort = connection.abort_handle();
        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = ping_failed => abort.abort(),
            }
        });
    }
    Ok(EstablishedConnection { sender, in_flight })
}

/// Sends keepalive pings while requests are in flight, and returns when one fails or times out.
async fn keepalive(mut pings: PingPong, in_flight: InFlightToken) {
    /// The reference count of the `InFlightToken` while no request is in flight: one for the connection and
    /// one for the keepalive task.
    const IDLE_REF_COUNT: usize = 2;

    loop {
        tokio::time::sleep(KEEPALIVE_INTERVAL).await;
        if Arc::strong_count(&in_flight) <= IDLE_REF_COUNT {
            continue;
        }

        let pong = tokio::time::timeout(KEEPALIVE_TIMEOUT, pings.ping(Ping::opaque())).await;
        if !matches!(pong, Ok(Ok(_))) {
            tracing::debug!("etcd did not answer a keepalive ping, closing the connection");
            return;
        }
    }
}

/// Maps an HTTP/2 connection or stream error to `Unavailable`.
pub(super) fn h2_error_to_status(error: h2::Error) -> Status {
    Status::unavailable(error.to_string())
}

impl fmt::Debug for ReconnectingConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.dialer.fmt(f)
    }
}
