//! The upstream connection pool of one runtime.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::Request;
use hyper::body::Incoming;
use kube_api_dial::host_network;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::http1::Http1Connection;
use super::http2::Http2Connection;
use super::upload::UploadProgress;
use super::{BoxError, ResponseBody, ServerValidation, UpstreamBody, UpstreamSendResult, tls};
use crate::{Backend, Config};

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
    pub(super) server_name: Option<Arc<str>>,
    pub(super) validation: Option<Arc<ServerValidation>>,
}

/// An HTTP/1.1 or HTTP/2 connection to an endpoint.
pub(super) enum PooledConnection {
    Http1(Http1Connection),
    Http2(Http2Connection),
}

/// A pool of reusable upstream connections, each with the number of periodic idle checks since its last use.
pub(crate) struct ConnectionPool {
    idle: Mutex<BTreeMap<ConnectionPoolKey, Vec<(PooledConnection, u8)>>>,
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

    pub(crate) fn new(config: &Config) -> Self {
        Self {
            idle: Mutex::default(),
            connect_timeout: config.connect_timeout,
            upload_timeout: config.response_timeout,
        }
    }

    /// Takes the most recently used open connection to an endpoint.
    pub(super) fn take(&self, key: &ConnectionPoolKey) -> Option<PooledConnection> {
        let mut idle = self.idle.lock();
        let idle = idle.get_mut(key)?;
        std::iter::from_fn(|| idle.pop())
            .find_map(|(mut connection, _)| connection.is_open().then_some(connection))
    }

    fn put(&self, key: ConnectionPoolKey, connection: PooledConnection) {
        let mut idle = self.idle.lock();
        let idle = idle.entry(key).or_default();
        if idle.len() < MAX_IDLE_PER_ENDPOINT {
            idle.push((connection, 0));
        }
    }

    pub(super) async fn connect(
        &self,
        key: &ConnectionPoolKey,
        connect_timeout: Option<Duration>,
    ) -> Result<PooledConnection, BoxError> {
        let ConnectionPoolKey { endpoint, is_http2, server_name, validation } = key;
        let connect_timeout = connect_timeout.unwrap_or(self.connect_timeout);
        let stream = dial(*endpoint, connect_timeout).await?;
        let Some(name) = server_name else { return Self::handshake(stream, *is_http2).await };
        let alpn = if *is_http2 { "h2" } else { "http/1.1" };
        let stream =
            timeout(connect_timeout, tls::connect(stream, name, validation.as_ref(), Some(alpn))).await??;
        Self::handshake(stream, *is_http2).await
    }

    async fn handshake(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        is_http2: bool,
    ) -> Result<PooledConnection, BoxError> {
        Ok(match is_http2 {
            true => PooledConnection::Http2(Http2Connection::handshake(stream).await?),
            false => PooledConnection::Http1(Http1Connection::handshake(stream).await?),
        })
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
            return ResponseBody { body, _in_use: None };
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
        ResponseBody { body, _in_use: Some(in_use) }
    }

    /// Drops connections that the endpoint has closed or that have been idle for too long.
    pub(crate) fn sweep(&self) {
        self.idle.lock().retain(|_, idle| {
            idle.retain_mut(|(connection, sweeps)| {
                *sweeps += 1;
                *sweeps <= MAX_IDLE_SWEEPS && connection.is_open()
            });
            !idle.is_empty()
        });
    }
}

pub(super) async fn dial(endpoint: SocketAddr, limit: Duration) -> Result<TcpStream, BoxError> {
    let stream = timeout(limit, host_network::run_for(endpoint.ip(), TcpStream::connect(endpoint))).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pool_evicts_idle_connections() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Config { connect_timeout: Duration::MAX, ..Config::default() };
        let (pool, endpoint) = (ConnectionPool::new(&config), listener.local_addr().unwrap());
        let key = ConnectionPoolKey { endpoint, is_http2: false, server_name: None, validation: None };
        for (sweeps, stays) in [(MAX_IDLE_SWEEPS, true), (MAX_IDLE_SWEEPS + 1, false)] {
            pool.put(key.clone(), pool.connect(&key, None).await.unwrap());
            (0..sweeps).for_each(|_| pool.sweep());
            assert_eq!(pool.take(&key).is_some(), stays);
        }
    }
}
