//! Accepts client connections, including the TLS handshake and TCP keepalive.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::accepted_connection::{AcceptedConnection, TrafficCounters};
use super::client_identity::ClientIdentity;
use crate::net::byte_stream::AsyncByteStream;

const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent TLS handshakes.
const MAX_CONCURRENT_HANDSHAKES: usize = 256;

/// The maximum number of accepted connections waiting to be served.
const ACCEPT_QUEUE_LEN: usize = 16;

/// The delay after a failed `accept`, for example when file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The time that in-flight requests get to finish after shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// A listening socket for client connections.
///
/// Requires the `server` feature.
#[derive(Debug)]
#[non_exhaustive]
pub enum Listener {
    /// A TCP listener.
    Tcp(TcpListener),
    /// A Unix domain socket listener; its owner has to remove the socket file.
    Unix(UnixListener),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl From<UnixListener> for Listener {
    fn from(listener: UnixListener) -> Self {
        Self::Unix(listener)
    }
}

impl Listener {
    async fn accept(&self, keepalive: Option<Keepalive>) -> io::Result<Box<dyn AsyncByteStream>> {
        let listener = match self {
            Self::Tcp(listener) => listener,
            Self::Unix(listener) => return Ok(Box::new(listener.accept().await?.0)),
        };
        let (stream, _) = listener.accept().await?;
        // Send small responses without delay. An error means that the connection is gone, which the first
        // read reports.
        let _ = stream.set_nodelay(true);
        if let Some(Err(error)) = keepalive.map(|keepalive| keepalive.apply(&stream)) {
            tracing::debug!(%error, "failed to enable TCP keepalive");
        }
        Ok(Box::new(stream))
    }
}

/// Keepalive probing of idle connections, which closes those whose client has vanished.
///
/// Requires the `server` feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keepalive {
    /// Idle time before the first probe. Default 2 hours, as in etcd.
    pub idle: Duration,
    /// How long the client may take to respond to probes. Default 20 seconds, as in etcd.
    pub timeout: Duration,
}

impl Default for Keepalive {
    fn default() -> Self {
        Self { idle: Duration::from_secs(7200), timeout: Duration::from_secs(20) }
    }
}

/// The number of unanswered keepalive probes after which a connection is closed.
const KEEPALIVE_PROBES: u32 = 4;

impl Keepalive {
    /// Enables TCP keepalive. Kernel probes cost the client nothing and need no timer in the server.
    fn apply(self, stream: &TcpStream) -> rustix::io::Result<()> {
        use rustix::net::sockopt;
        /// The range of intervals that the kernel accepts.
        const MIN_INTERVAL: Duration = Duration::from_secs(1);
        const MAX_INTERVAL: Duration = Duration::from_secs(32_767);
        sockopt::set_tcp_keepidle(stream, self.idle.clamp(MIN_INTERVAL, MAX_INTERVAL))?;
        sockopt::set_tcp_keepintvl(
            stream,
            (self.timeout / KEEPALIVE_PROBES).clamp(MIN_INTERVAL, MAX_INTERVAL),
        )?;
        sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
        sockopt::set_socket_keepalive(stream, true)
    }
}

/// The settings for accepting connections.
#[derive(Debug, Default)]
pub(crate) struct AcceptConfig {
    /// The current TLS configuration, or `None` for plaintext.
    pub(crate) tls: Option<TlsConfigReceiver>,
    pub(crate) keepalive: Option<Keepalive>,
    /// The counters for bytes sent and received.
    pub(crate) traffic: Arc<TrafficCounters>,
}

type TlsConfigReceiver = watch::Receiver<Arc<rustls::ServerConfig>>;

/// Spawns a task that accepts connections until `shutdown`, and returns them as a stream.
pub(crate) fn connections(
    listener: Listener,
    accept_config: AcceptConfig,
    shutdown: CancellationToken,
) -> ReceiverStream<io::Result<AcceptedConnection>> {
    let (sender, receiver) = mpsc::channel(ACCEPT_QUEUE_LEN);
    tokio::spawn(async move {
        let accept = accept(listener, accept_config, sender);
        shutdown.run_until_cancelled(accept).await;
    });
    ReceiverStream::new(receiver)
}

async fn accept(
    listener: Listener,
    accept_config: AcceptConfig,
    sender: mpsc::Sender<io::Result<AcceptedConnection>>,
) {
    let AcceptConfig { tls, keepalive, traffic } = accept_config;
    let handshakes = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
    let mut is_failing = false;
    while !sender.is_closed() {
        let stream = match listener.accept(keepalive).await {
            Ok(stream) => stream,
            Err(error) => {
                // Warn once for a series of failures, not at every retry.
                if !is_failing {
                    tracing::warn!(%error, "failed to accept a connection, trying again until it works");
                }
                is_failing = true;
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        is_failing = false;

        let Some(tls) = &tls else {
            let connection = AcceptedConnection::new(stream, ClientIdentity::default(), traffic.clone());
            // Sending fails only if the server has stopped, which also ends this loop.
            let _ = sender.send(Ok(connection)).await;
            continue;
        };

        // Each handshake has its own task, so that a slow client does not delay the others.
        let Ok(permit) = handshakes.clone().acquire_owned().await else { return };
        let config = tls.borrow().clone();
        let sender = sender.clone();
        let traffic = traffic.clone();
        tokio::spawn(async move {
            if let Some(connection) = tls_handshake(stream, config, traffic).await {
                // If the server has stopped meanwhile, the connection is dropped.
                let _ = sender.send(Ok(connection)).await;
            }
            drop(permit);
        });
    }
}

/// Runs `serve` for each connection in its own task. After `shutdown`, waits for a grace period and then
/// cancels the remaining tasks.
pub(crate) async fn serve_each<F>(
    mut connections: ReceiverStream<io::Result<AcceptedConnection>>,
    shutdown: CancellationToken,
    serve: impl Fn(AcceptedConnection) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let tasks = TaskTracker::new();
    let ended = CancellationToken::new();
    let _ended = ended.clone().drop_guard();
    let serving = async {
        while let Some(Ok(connection)) = connections.next().await {
            tasks.spawn(ended.clone().run_until_cancelled_owned(serve(connection)));
        }
        tasks.close();
        tasks.wait().await;
    };
    let grace_period = async {
        shutdown.cancelled().await;
        tokio::time::sleep(SHUTDOWN_GRACE_PERIOD).await;
    };
    tokio::select! {
        () = serving => {}
        // A client that does not read its responses must not block shutdown.
        () = grace_period => {}
    }
}

async fn tls_handshake(
    stream: Box<dyn AsyncByteStream>,
    config: Arc<rustls::ServerConfig>,
    traffic: Arc<TrafficCounters>,
) -> Option<AcceptedConnection> {
    match tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, kube_shared_transport::accept_tls(config, stream)).await
    {
        Ok(Ok(stream)) => {
            let client_identity = ClientIdentity::from_connection(stream.get_ref().1);
            Some(AcceptedConnection::new(Box::new(stream), client_identity, traffic))
        }
        Ok(Err(error)) => {
            tracing::debug!(%error, "TLS handshake failed");
            None
        }
        Err(_) => {
            tracing::debug!("TLS handshake timed out");
            None
        }
    }
}
