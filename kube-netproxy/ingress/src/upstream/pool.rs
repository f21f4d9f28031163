//! The upstream connection pool of one runtime.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body_util::Either;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube_api_dial::host_network;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::http1::{Http1Body, Http1Connection, Http1Error};
use super::{BoxError, ServerValidation, UpstreamBody, UpstreamResponse, tls};
use crate::Config;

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
    Http1(Box<Http1Connection>),
    /// An HTTP/2 connection, which concurrent requests share.
    Http2(http2::SendRequest<UpstreamBody>),
}

/// A request that got no response.
pub(super) struct SendError {
    pub(super) cause: BoxError,
    /// Whether the request is intact, and safe to send on another connection.
    pub(super) can_retry: bool,
}

/// A pool of reusable upstream connections, each with the number of periodic idle checks since its last use.
pub(crate) struct ConnectionPool {
    idle: Mutex<BTreeMap<ConnectionPoolKey, Vec<(PooledConnection, u8)>>>,
    pub(super) connect_timeout: Duration,
    /// How long an upload that outlasts its response may make no progress.
    pub(super) upload_timeout: Duration,
}

impl PooledConnection {
    fn is_open(&mut self) -> bool {
        match self {
            Self::Http1(http1) => http1.is_open(),
            Self::Http2(sender) => !sender.is_closed(),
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

    pub(super) fn put(&self, key: ConnectionPoolKey, connection: PooledConnection) {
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
        if !is_http2 {
            return Ok(PooledConnection::Http1(Box::new(Http1Connection::new(Box::new(stream)))));
        }
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(PooledConnection::Http2(sender))
    }

    /// Sends a request and waits for the response head. The connection returns to the pool as soon as it can
    /// take another request.
    pub(super) async fn send_on(
        self: &Arc<Self>,
        key: ConnectionPoolKey,
        connection: PooledConnection,
        request: &mut Request<UpstreamBody>,
    ) -> Result<UpstreamResponse, SendError> {
        let is_replayable = is_replayable(request);
        match connection {
            PooledConnection::Http1(mut connection) => match connection.send(request).await {
                Ok(head) => Ok(head.map(|()| Either::Left(Http1Body::new(connection, self.clone(), key)))),
                Err(error) => {
                    let can_retry = is_replayable && matches!(error, Http1Error::Io(_));
                    Err(SendError { cause: error.into(), can_retry })
                }
            },
            // Boxed so that this large future does not inflate the future of HTTP/1.1 requests.
            PooledConnection::Http2(sender) => Box::pin(self.send_http2(key, sender, request)).await,
        }
    }

    async fn send_http2(
        &self,
        key: ConnectionPoolKey,
        mut sender: http2::SendRequest<UpstreamBody>,
        request: &mut Request<UpstreamBody>,
    ) -> Result<UpstreamResponse, SendError> {
        let copy = is_replayable(request).then(|| clone_head(request));
        let response = sender.try_send_request(std::mem::take(request));
        self.put(key, PooledConnection::Http2(sender));
        response.await.map(|response| response.map(Either::Right)).map_err(|mut error| {
            let retry = error.take_message().or(copy);
            let can_retry = retry.is_some();
            *request = retry.unwrap_or_default();
            SendError { cause: error.into_error().into(), can_retry }
        })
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

/// Whether a request is safe to retry even if the endpoint has received it: idempotent and without a body.
fn is_replayable(request: &Request<UpstreamBody>) -> bool {
    request.method().is_idempotent() && request.body().0.is_none()
}

fn clone_head(request: &Request<UpstreamBody>) -> Request<UpstreamBody> {
    let mut copy = Request::new(UpstreamBody::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    copy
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
