//! Serves a tower service on a TCP listener, with TLS, HTTP/1.1 and HTTP/2, upgrades, connection limits and
//! graceful shutdown.
//!
//! The caller owns the listener and decides when to stop. A client that presents a certificate from the configured CA
//! reaches the service with a [`ClientCertificate`] among the request's extensions; a client with any other certificate,
//! or none, reaches it without the extension. [`FrontProxies`] are clients of a second CA.
//!
//! Idle clients cannot lock others out: handshakes, request headers and pauses between requests have timeouts, and at
//! the connection limit of [`ServeConfig`] an idle connection is closed to make room for the next client. A watch or an
//! exec session is an active request for as long as it lasts. An upgraded connection (an exec session) no longer counts
//! toward the limit.
//!
//! New connections and large responses take turns with the other work of the runtime, so that thousands of
//! reconnecting nodes, or many lists, do not delay the small requests of connected clients.

mod certificate;
mod client_auth;
mod coalesce;
mod config;
mod connection;
mod files;
mod frame_cursor;
mod front_proxy;
mod header_memory;
mod header_meter;
mod identity_files;
mod in_flight;
mod limiter;
mod long_url;
mod pacing;
pub(crate) mod process_metrics;
mod stall;
mod tls;

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

pub use certificate::ClientCertificate;
pub(crate) use certificate::{CertificateInfo, FrontProxyCertificate};
pub(crate) use client_auth::RejectedCertificate;
pub use config::ServeConfig;
pub(crate) use connection::ListenerShutdown;
pub use files::{TlsFileError, TlsFiles};
pub use front_proxy::FrontProxies;
pub use identity_files::IdentityFiles;
pub use tls::{TlsError, TlsLimits, tls_config};
pub(crate) use tls::{certificates, private_key};

use crate::net::log_throttle::LogThrottle;
use crate::net::turnstile::{Turnstile, next_round};
use connection::ConnectionServer;
use header_memory::HeaderMemory;
use limiter::ConnectionLimiter;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The number of connections accepted per round of the run queue. Their TLS handshakes take a few milliseconds.
const CONNECTIONS_PER_ROUND: usize = 32;

/// Serves `service` on `listener` over TLS until `shutdown` is cancelled, then gives in-flight requests a
/// grace period to finish.
pub fn serve<S, B>(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    service: S,
    config: ServeConfig,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()>
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let service =
        service.map_response(|response| response.map(|body| body.map_err(Into::into).boxed_unsync()));
    let service = BoxCloneSyncService::new(service);
    let http = connection::http(&config);
    let large_responses =
        Arc::new(Turnstile::new(std::thread::available_parallelism().map_or(1, usize::from)));
    let header_memory = HeaderMemory::new(&config);
    let server = ConnectionServer { tls, http, service, config, shutdown, large_responses, header_memory };
    boxed_accept_loop(listener, server)
}

/// Separate from the generic `serve`, so that the accept loop is compiled in this crate rather than in each
/// caller's.
fn boxed_accept_loop(listener: TcpListener, server: ConnectionServer) -> BoxFuture<'static, ()> {
    Box::pin(accept_loop(listener, Arc::new(server)))
}

async fn accept_loop(listener: TcpListener, server: Arc<ConnectionServer>) {
    // `TcpListener::bind` sets a backlog of 128, too small when all nodes reconnect after a restart. The
    // kernel caps the value at `somaxconn`.
    if let Err(error) = socket2::SockRef::from(&listener).listen(i32::MAX) {
        tracing::warn!(%error, "failed to raise the listen backlog");
    }
    let config = &server.config;
    let limiter = ConnectionLimiter::new(config.max_connections, config.max_connections_per_peer);
    let tasks = TaskTracker::new();
    let accepting = async {
        for in_round in (1..=CONNECTIONS_PER_ROUND).cycle() {
            if in_round == CONNECTIONS_PER_ROUND {
                next_round().await;
            }
            let (stream, peer) = accept(&listener, &limiter).await;
            let Some(permit) = limiter.acquire(peer.ip()).await else {
                static THROTTLE: LogThrottle = LogThrottle::new();
                if THROTTLE.allows() {
                    tracing::warn!(%peer, "refusing connections: too many active connections from this address");
                }
                continue;
            };
            let server = Arc::clone(&server);
            tasks.spawn(async move { server.serve_connection(stream, peer, permit).await });
        }
    };
    server.shutdown.run_until_cancelled(accepting).await;

    // The port is closed first, so that new clients are refused rather than left in the backlog.
    drop(listener);
    tasks.close();
    if tokio::time::timeout(config.drain, tasks.wait()).await.is_err() {
        tracing::debug!(connections = tasks.len(), "stopped waiting for open connections to finish");
    }
}

async fn accept(listener: &TcpListener, limiter: &ConnectionLimiter) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                // Either file descriptors ran out or the client already disconnected. Neither is fatal, but
                // the first calls for a pause.
                static THROTTLE: LogThrottle = LogThrottle::new();
                if THROTTLE.allows() {
                    tracing::warn!(%error, "failed to accept connection");
                }
                if error.kind() != ErrorKind::ConnectionAborted {
                    limiter.evict_idle();
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
