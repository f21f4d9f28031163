//! The upstream connection pool of one runtime.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::Request;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::http1::Http1Connection;
use super::http2::Http2Connection;
use super::limiter::{SocketLimiter, SocketPermit};
use super::socket::connect_tcp;
use super::upload::UploadProgress;
use super::{BoxError, ResponseBody, UpstreamBody, UpstreamError, UpstreamSendResult, tls};
use crate::backends::backend::{Backend, TlsServerName};
use crate::backends::validation::ServerValidation;
use crate::config::Config;

/// The lowest limit on sockets, which lets one HTTP/2 client use all its streams.
const MIN_SOCKETS: usize = 256;
/// Maximum number of idle connections per endpoint.
const MAX_IDLE_PER_ENDPOINT: usize = 256;
/// Number of periodic pool cleanups that an idle connection survives before it is closed.
const MAX_IDLE_SWEEPS: u8 = 6;

/// Identifies the connections that are interchangeable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionPoolKey {
    pub(super) endpoint: SocketAddr,
    pub(super) is_http2: bool,
    /// The TLS server name, or `None` for plaintext.
    pub(super) server_name: Option<TlsServerName>,
    pub(super) validation: Option<Arc<ServerValidation>>,
}

/// An HTTP/1.1 or HTTP/2 connection to an endpoint.
pub(super) enum PooledConnection {
    Http1(Http1Connection),
    Http2(Http2Connection),
}

struct IdleConnection {
    connection: PooledConnection,
    /// The number of sweeps since its last use.
    sweeps: u8,
    _slot: OwnedSemaphorePermit,
}

/// A pool of reusable upstream connections.
pub(crate) struct ConnectionPool {
    idle: Mutex<BTreeMap<ConnectionPoolKey, Vec<IdleConnection>>>,
    idle_slots: Arc<Semaphore>,
    pub(super) sockets: SocketLimiter,
    pub(super) connect_timeout: Duration,
    /// How long an upload that is being buffered, or that outlasts its response, may make no progress.
    pub(super) upload_timeout: Duration,
}

impl ConnectionPoolKey {
    pub(super) fn new(backend: &Backend, endpoint: SocketAddr) -> Self {
        Self {
            endpoint,
            is_http2: backend.http2,
            server_name: backend.tls.clone(),
            validation: backend.validation.clone(),
        }
    }
}

impl PooledConnection {
    /// Sends a request and waits for the response head.
    pub(super) async fn send(&mut self, request: Request<UpstreamBody>) -> UpstreamSendResult {
        match self {
            Self::Http1(http1) => http1.send(request).await,
            Self::Http2(http2) => http2.send(request).await,
        }
    }

    /// Waits for the end of the request and response bodies. Returns whether the connection is then reusable.
    async fn finish(&mut self, upload: UploadProgress, response_ended: impl Future) -> bool {
        match self {
            Self::Http1(http1) => http1.finish().await,
            Self::Http2(http2) => {
                response_ended.await;
                upload.ended().await;
                http2.is_open()
            }
        }
    }

    fn is_open(&mut self) -> bool {
        match self {
            Self::Http1(http1) => http1.is_open(),
            Self::Http2(http2) => http2.is_open(),
        }
    }
}

impl ConnectionPool {
    /// The interval between sweeps for idle connections.
    pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

    /// Creates `count` pools that share one limit on sockets. Idle connections get a quarter of it, so they never
    /// have to be evicted from another runtime's pool.
    pub(crate) fn with_shared_limit(config: &Config, count: usize) -> Vec<Arc<Self>> {
        let total = config.connections.clamp(MIN_SOCKETS, Semaphore::MAX_PERMITS);
        let sockets = SocketLimiter::new(total);
        let mut pools = Vec::with_capacity(count);
        for _ in 0..count {
            pools.push(Arc::new(Self {
                idle: Mutex::default(),
                idle_slots: Arc::new(Semaphore::new(total / 4 / count)),
                sockets: sockets.clone(),
                connect_timeout: config.connect_timeout,
                upload_timeout: config.response_timeout,
            }));
        }
        pools
    }

    /// Counts a request toward the sockets of its namespace while it waits for something else than an endpoint. It occupies
    /// a client connection meanwhile, which cannot be evicted.
    pub(crate) fn reserve(&self, namespace: &Arc<str>) -> Result<SocketPermit, UpstreamError> {
        self.sockets.try_acquire(namespace, None).ok_or(UpstreamError::Overloaded)
    }

    /// Takes the most recently used open connection to an endpoint.
    pub(super) fn take(&self, key: &ConnectionPoolKey) -> Option<PooledConnection> {
        let mut idle = self.idle.lock();
        let idle = idle.get_mut(key)?;
        while let Some(mut entry) = idle.pop() {
            if entry.connection.is_open() {
                return Some(entry.connection);
            }
        }
        None
    }

    fn put(&self, key: ConnectionPoolKey, connection: PooledConnection) {
        let mut idle = self.idle.lock();
        let idle = idle.entry(key).or_default();
        if idle.len() < MAX_IDLE_PER_ENDPOINT
            && let Ok(slot) = self.idle_slots.clone().try_acquire_owned()
        {
            idle.push(IdleConnection { connection, sweeps: 0, _slot: slot });
        }
    }

    pub(super) async fn connect(
        &self,
        key: &ConnectionPoolKey,
        connect_timeout: Option<Duration>,
        permit: SocketPermit,
    ) -> Result<PooledConnection, BoxError> {
        let ConnectionPoolKey { endpoint, is_http2, server_name, validation } = key;
        let connect_timeout = connect_timeout.unwrap_or(self.connect_timeout);
        let stream = dial(*endpoint, connect_timeout).await?;
        let Some(name) = server_name else { return Self::handshake(stream, *is_http2, permit).await };
        let alpn = if *is_http2 { "h2" } else { "http/1.1" };
        let stream =
            timeout(connect_timeout, tls::connect(stream, name, validation.as_ref(), Some(alpn))).await??;
        Self::handshake(stream, *is_http2, permit).await
    }

    async fn handshake(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        is_http2: bool,
        permit: SocketPermit,
    ) -> Result<PooledConnection, BoxError> {
        if is_http2 {
            Ok(PooledConnection::Http2(Http2Connection::handshake(stream, permit).await?))
        } else {
            Ok(PooledConnection::Http1(Http1Connection::handshake(stream, permit).await?))
        }
    }

    /// Returns a connection to the pool once the upload and the response `body` have ended.
    pub(super) fn release_after(
        self: &Arc<Self>,
        key: ConnectionPoolKey,
        mut connection: PooledConnection,
        upload: UploadProgress,
        body: Incoming,
    ) -> ResponseBody {
        // A small response is complete with its head, and needs no task.
        if matches!(&connection, PooledConnection::Http1(http1) if http1.is_idle()) {
            self.put(key, connection);
            return ResponseBody::new(body, None);
        }

        let pool = self.clone();
        let (in_use, response_ended) = oneshot::channel();
        let response_ended = response_ended.shared();
        tokio::spawn(async move {
            // There is no timeout while the response lasts, since either direction of a duplex stream may be idle.
            let stalled = response_ended.clone().then(|_| upload.clone().idle_for(pool.upload_timeout));
            let is_reusable = tokio::select! {
                is_reusable = connection.finish(upload.clone(), response_ended) => is_reusable,
                () = stalled => false,
            };
            if is_reusable {
                pool.put(key, connection);
            }
        });
        ResponseBody::new(body, Some(in_use))
    }

    /// Drops connections that the endpoint has closed or that have been idle for too long.
    pub(crate) fn sweep(&self) {
        self.idle.lock().retain(|_, idle| {
            idle.retain_mut(|IdleConnection { connection, sweeps, .. }| {
                *sweeps += 1;
                *sweeps <= MAX_IDLE_SWEEPS && connection.is_open()
            });
            !idle.is_empty()
        });
    }
}

pub(super) async fn dial(endpoint: SocketAddr, limit: Duration) -> Result<TcpStream, BoxError> {
    let stream = timeout(limit, connect_tcp(endpoint)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds an idle connection if the limit permits, and returns its other end.
    async fn add_idle(pool: &ConnectionPool, key: &ConnectionPoolKey) -> Option<tokio::io::DuplexStream> {
        let permit = pool.sockets.try_acquire(&Arc::default(), Some(key.endpoint))?;
        let (stream, peer) = tokio::io::duplex(1);
        pool.put(key.clone(), ConnectionPool::handshake(stream, false, permit).await.unwrap());
        Some(peer)
    }

    fn key(port: u16) -> ConnectionPoolKey {
        ConnectionPoolKey::new(&Backend::default(), ([127, 0, 0, 1], port).into())
    }

    #[tokio::test]
    async fn pool_evicts_idle_connections() {
        let pool = &ConnectionPool::with_shared_limit(&Config::default(), 1)[0];
        for (sweeps, stays) in [(MAX_IDLE_SWEEPS, true), (MAX_IDLE_SWEEPS + 1, false)] {
            let _peer = add_idle(pool, &key(1)).await;
            (0..sweeps).for_each(|_| pool.sweep());
            assert_eq!(pool.take(&key(1)).is_some(), stays);
        }
    }

    #[tokio::test]
    async fn idle_connections_and_busy_endpoints_leave_sockets_to_others() {
        let pools = ConnectionPool::with_shared_limit(&Config { connections: 256, ..Config::default() }, 2);
        for port in 100..400 {
            assert!(add_idle(&pools[usize::from(port % 2)], &key(port)).await.is_some());
        }

        let take_all =
            |pool: usize, port| {
                Vec::from_iter((0..256).filter_map(|_| {
                    pools[pool].sockets.try_acquire(&"busy".into(), Some(key(port).endpoint))
                }))
            };
        let held = [take_all(0, 1), take_all(1, 1), take_all(1, 2)];
        assert_eq!(held.map(|permits| permits.len()), [96, 0, 48]);
        assert_eq!(take_all(1, 1).len(), 96);
    }
}
