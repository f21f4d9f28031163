//! Endpoint selection and retries for upstream requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;

use super::pool::{ConnectionPoolKey, PooledConnection};
use super::{ConnectionPool, UpstreamBody, UpstreamResponse};
use crate::Backend;

impl ConnectionPool {
    /// Sends a request to the first endpoint, in round-robin order, that accepts a connection.
    ///
    /// An endpoint may close a pooled connection just as a request is sent. The request is then retried once
    /// on a new connection, if it is idempotent and has no body, or if HTTP/2 has not sent any of it.
    pub(crate) async fn send(
        self: &Arc<Self>,
        backend: &Backend,
        mut request: Request<UpstreamBody>,
    ) -> Option<UpstreamResponse> {
        self.send_to(backend, None, &mut request).await.map(|(response, _)| response)
    }

    /// Sends a request like [`send`](Self::send), but tries the endpoint at index `first` first. Also returns
    /// the endpoint that responded.
    pub(crate) async fn send_to(
        self: &Arc<Self>,
        backend: &Backend,
        first: Option<usize>,
        request: &mut Request<UpstreamBody>,
    ) -> Option<(UpstreamResponse, SocketAddr)> {
        let peer = |endpoint| ConnectionPoolKey {
            endpoint,
            is_http2: backend.http2,
            server_name: backend.tls.clone(),
            validation: backend.validation.clone(),
        };
        let mut peers = backend.endpoints_from(first).map(peer).peekable();
        let first = peers.peek()?;
        if let Some(pooled) = self.take(first) {
            match self.send_on(first.clone(), pooled, request).await {
                Ok(response) => return Some((response, first.endpoint)),
                Err(error) => {
                    tracing::debug!(endpoint = %first.endpoint, error = %error.cause, "request on pooled connection failed");
                    if !error.can_retry {
                        return None;
                    }
                }
            }
        }
        // Boxed so that the large connect future does not inflate the future of every request.
        let (peer, connection) = Box::pin(self.connect_any(peers.collect(), backend.connect_timeout)).await?;
        let (endpoint, response) = (peer.endpoint, self.send_on(peer, connection, request).await);
        let response = response
            .inspect_err(|error| tracing::debug!(%endpoint, error = %error.cause, "upstream request failed"));
        Some((response.ok()?, endpoint))
    }

    async fn connect_any(
        &self,
        peers: Vec<ConnectionPoolKey>,
        connect_timeout: Option<Duration>,
    ) -> Option<(ConnectionPoolKey, PooledConnection)> {
        for peer in peers {
            match self.connect(&peer, connect_timeout).await {
                Ok(connection) => return Some((peer, connection)),
                Err(error) => {
                    tracing::debug!(endpoint = %peer.endpoint, %error, "failed to connect to endpoint")
                }
            }
        }
        None
    }
}
