//! The connections of one runtime.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::link::Link;
use super::{BoxError, Outcome, Sent, tls};

/// Free connections that are kept to each endpoint.
const KEPT: usize = 256;
/// Sweeps that a connection outlasts without being used.
const SWEEPS: u8 = 6;

/// An endpoint, whether it speaks HTTP/2, and its server name if it speaks TLS.
pub(super) type Peer = (SocketAddr, bool, Option<Arc<str>>);

/// A connection to an endpoint.
pub(super) enum Connection {
    Http1(Link),
    /// Requests share it.
    Http2(http2::SendRequest<Sent>),
}

/// Connections that can take a request, each with the sweeps since its last one.
pub(crate) struct Pool {
    free: Mutex<BTreeMap<Peer, Vec<(Connection, u8)>>>,
    connect_timeout: Duration,
}

impl Connection {
    fn is_open(&mut self) -> bool {
        match self {
            Self::Http1(link) => link.is_open(),
            Self::Http2(sender) => !sender.is_closed(),
        }
    }
}

impl Pool {
    /// The time between two sweeps.
    pub(crate) const PERIOD: Duration = Duration::from_secs(10);

    pub(crate) fn new(connect_timeout: Duration) -> Self {
        Self { free: Mutex::default(), connect_timeout }
    }

    /// The connection that was used last.
    pub(super) fn take(&self, peer: &Peer) -> Option<Connection> {
        let mut free = self.free.lock();
        let free = free.get_mut(peer)?;
        std::iter::from_fn(|| free.pop()).find_map(|(mut one, _)| one.is_open().then_some(one))
    }

    fn keep(&self, peer: Peer, connection: Connection) {
        let mut free = self.free.lock();
        let free = free.entry(peer).or_default();
        if free.len() < KEPT {
            free.push((connection, 0));
        }
    }

    pub(super) async fn open(&self, peer: &Peer, patience: Option<Duration>) -> Result<Connection, BoxError> {
        let ((endpoint, is_http2, name), patience) = (peer, patience.unwrap_or(self.connect_timeout));
        let stream = timeout(patience, TcpStream::connect(endpoint)).await??;
        stream.set_nodelay(true)?;
        match name {
            Some(name) => {
                Self::greet(timeout(patience, tls::connect(stream, name, *is_http2)).await??, *is_http2).await
            }
            None => Self::greet(stream, *is_http2).await,
        }
    }

    async fn greet(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        is_http2: bool,
    ) -> Result<Connection, BoxError> {
        if !is_http2 {
            return Ok(Connection::Http1(Link::over(stream).await?));
        }
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Connection::Http2(sender))
    }

    /// Waits for the head of the answer. The connection comes back here as soon as it can take another request.
    pub(super) async fn ask(
        self: &Arc<Self>,
        peer: Peer,
        over: Connection,
        request: Request<Sent>,
    ) -> Outcome {
        match over {
            Connection::Http1(mut link) => link.ask(request).await.inspect(|_| self.give_back(peer, link)),
            Connection::Http2(mut sender) => {
                let answer = sender.try_send_request(request);
                self.keep(peer, Connection::Http2(sender));
                answer.await.map_err(Box::new)
            }
        }
    }

    /// A small answer has come with its head. Only the rest of a larger one needs a task.
    fn give_back(self: &Arc<Self>, peer: Peer, mut link: Link) {
        if link.is_free() {
            return self.keep(peer, Connection::Http1(link));
        }
        let pool = self.clone();
        tokio::spawn(async move {
            if link.finish().await {
                pool.keep(peer, Connection::Http1(link));
            }
        });
    }

    /// Drops connections that their endpoints have closed, or that nobody has needed for long.
    pub(crate) fn sweep(&self) {
        self.free.lock().retain(|_, free| {
            free.retain_mut(|(connection, sweeps)| {
                *sweeps += 1;
                *sweeps <= SWEEPS && connection.is_open()
            });
            !free.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_that_nobody_needs_go() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (pool, peer) = (Pool::new(Duration::MAX), (listener.local_addr().unwrap(), false, None));
        for (sweeps, stays) in [(SWEEPS, true), (SWEEPS + 1, false)] {
            pool.keep(peer.clone(), pool.open(&peer, None).await.unwrap());
            (0..sweeps).for_each(|_| pool.sweep());
            assert_eq!(pool.take(&peer).is_some(), stays);
        }
    }
}
