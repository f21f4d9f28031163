//! Which endpoint gets a request, and when it is sent again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;

use super::pool::{Connection, Peer};
use super::{Pool, Sent};
use crate::Backend;

impl Pool {
    /// The answer of the first endpoint in turn that accepts a connection.
    ///
    /// An endpoint may close a kept connection just as a request is on its way. That one is sent once more, over a new connection, if
    /// nothing of it was written or if it does no harm twice.
    pub(crate) async fn send(
        self: &Arc<Self>,
        backend: &Backend,
        request: Request<Sent>,
    ) -> Option<Response<Incoming>> {
        self.send_to(backend, None, request).await.map(|(response, _)| response)
    }

    /// Sends a request as [`send`](Self::send) does, but first to the endpoint of this index; also says who has answered.
    pub(crate) async fn send_to(
        self: &Arc<Self>,
        backend: &Backend,
        first: Option<usize>,
        mut request: Request<Sent>,
    ) -> Option<(Response<Incoming>, SocketAddr)> {
        let peer = |endpoint| (endpoint, backend.http2, backend.tls.clone());
        let mut peers = backend.beginning_with(first).map(peer).peekable();
        let first = peers.peek()?;
        if let Some(kept) = self.take(first) {
            let spare = spare(&request);
            match self.ask(first.clone(), kept, request).await {
                Ok(response) => return Some((response, first.0)),
                Err(mut error) => {
                    tracing::debug!(endpoint = %first.0, error = %error.error(), "request on pooled connection failed");
                    request = error.take_message().or(spare)?;
                }
            }
        }
        // Boxed, or every request would carry the room for it.
        let (peer, connection) = Box::pin(self.reach(peers.collect(), backend.connect_timeout)).await?;
        let (endpoint, answer) = (peer.0, self.ask(peer, connection, request).await);
        let answer = answer.inspect_err(
            |error| tracing::debug!(%endpoint, error = %error.error(), "upstream request failed"),
        );
        Some((answer.ok()?, endpoint))
    }

    async fn reach(&self, peers: Vec<Peer>, patience: Option<Duration>) -> Option<(Peer, Connection)> {
        for peer in peers {
            match self.open(&peer, patience).await {
                Ok(connection) => return Some((peer, connection)),
                Err(error) => tracing::debug!(endpoint = %peer.0, %error, "failed to connect to endpoint"),
            }
        }
        None
    }
}

/// A copy of a request that may be sent twice.
fn spare(request: &Request<Sent>) -> Option<Request<Sent>> {
    (request.method().is_idempotent() && request.body().0.is_none()).then(|| {
        let mut copy = Request::new(Sent::default());
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.headers_mut() = request.headers().clone();
        copy
    })
}
