//! Per-connection state shared by all requests of a client connection.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderValue};
use ipnet::IpNet;

use super::connection_limiter::{BufferSize, ConnectionSlot};
use super::upstream::ConnectionPool;
use crate::metrics::{ConnectionMetrics, Metrics};
use crate::protocol::client_certificate::ClientCertificate;
use crate::protocol::listener_key::{ListenerKey, SocketProtocol};
use crate::protocol::origin::ClientOrigin;

/// A client's origin, listener and connection pool. It counts toward the connection limit for as long as it
/// lives, including after an upgrade.
pub(crate) struct ClientConnectionState {
    pub(crate) origin: ClientOrigin,
    pub(crate) listener_key: ListenerKey,
    /// The upstream connection pool of the runtime that serves this connection.
    pub(crate) pool: Arc<ConnectionPool>,
    pub(crate) activity: Arc<ConnectionActivity>,
}

/// The state that the clients behind one connection of a trusted proxy share.
pub(crate) struct ConnectionActivity {
    pub(crate) metrics: ConnectionMetrics,
    pub(crate) has_sent_request: AtomicBool,
    pub(crate) last_request_has_body: AtomicBool,
    /// The TLS server name (SNI), in lower case.
    pub(crate) server_name: OnceLock<String>,
    pub(crate) certificate: OnceLock<Box<ClientCertificate>>,
    request_count: AtomicU64,
    slot: ConnectionSlot,
}

impl ClientConnectionState {
    pub(crate) fn new(
        peer: SocketAddr,
        listener_key: ListenerKey,
        pool: Arc<ConnectionPool>,
        metrics: &Metrics,
        slot: ConnectionSlot,
    ) -> Self {
        let activity = ConnectionActivity {
            metrics: metrics.track_connection(listener_key.protocol.scheme()),
            has_sent_request: AtomicBool::new(false),
            last_request_has_body: AtomicBool::new(false),
            server_name: OnceLock::new(),
            certificate: OnceLock::new(),
            request_count: AtomicU64::new(0),
            slot,
        };
        let origin = ClientOrigin::new(peer, listener_key.protocol == SocketProtocol::Tls, listener_key.port);
        Self { origin, listener_key, pool, activity: Arc::new(activity) }
    }

    /// Returns the state for a request that a trusted proxy has forwarded with these headers.
    pub(crate) fn forwarded(&self, headers: &HeaderMap, trusted_proxies: &[IpNet]) -> Self {
        Self {
            origin: self.origin.forwarded(headers, trusted_proxies),
            listener_key: self.listener_key.clone(),
            pool: self.pool.clone(),
            activity: self.activity.clone(),
        }
    }

    pub(crate) fn buffers(&self) -> BufferSize {
        self.activity.slot.buffers
    }

    /// Returns 32 hexadecimal digits, like nginx's `$request_id`. They are unique, but not unpredictable.
    pub(crate) fn next_request_id(&self) -> HeaderValue {
        let request = self.activity.request_count.fetch_add(1, Ordering::Relaxed);
        let id = self.activity.slot.random_id.wrapping_add(request.into());
        let mut digits = [0; 32];
        hex::encode_to_slice(id.to_le_bytes(), &mut digits).expect("16 bytes have 32 digits");
        HeaderValue::from_bytes(&digits).expect("digits are plain text")
    }
}
