//! Per-connection state shared by all requests of a client connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::HeaderValue;
use tokio::sync::OwnedSemaphorePermit;

use crate::Metrics;
use crate::gateway::ListenerKey;
use crate::metrics::ConnectionMetrics;
use crate::upstream::ConnectionPool;

/// A client's address, listener and connection pool. It counts toward the connection limit for as long as it
/// lives, including after an upgrade.
pub(crate) struct ClientConnectionState {
    pub(crate) peer: SocketAddr,
    /// The client's IP address, as sent to endpoints in `X-Forwarded-For`.
    pub(crate) address: HeaderValue,
    pub(crate) listener_key: ListenerKey,
    /// The upstream connection pool of the runtime that serves this connection.
    pub(crate) pool: Arc<ConnectionPool>,
    pub(crate) connection_metrics: ConnectionMetrics,
    pub(crate) has_sent_request: AtomicBool,
    _permit: OwnedSemaphorePermit,
}

impl ClientConnectionState {
    pub(crate) fn new(
        peer: SocketAddr,
        listener_key: ListenerKey,
        pool: Arc<ConnectionPool>,
        metrics: &Metrics,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let address = peer.ip().to_canonical().to_string().parse().expect("an address is plain text");
        let connection_metrics = metrics.track_connection(listener_key.scheme());
        Self {
            peer,
            address,
            listener_key,
            pool,
            connection_metrics,
            has_sent_request: AtomicBool::new(false),
            _permit: permit,
        }
    }

    pub(crate) fn scheme(&self) -> &'static str {
        self.listener_key.scheme()
    }
}
