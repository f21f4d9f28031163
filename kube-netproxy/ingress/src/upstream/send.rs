//! Which endpoint gets a request, and when it is sent again.

use std::sync::Arc;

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
        mut request: Request<Sent>,
    ) -> Option<Response<Incoming>> {
        let mut peers = backend.in_turn().map(|endpoint| (endpoint, backend.http2)).peekable();
        let first = *peers.peek()?;
        if let Some(kept) = self.take(first) {
            let spare = spare(&request);
            match self.ask(first, kept, request).await {
                Ok(response) => return Some(response),
                Err(mut error) => {
                    tracing::debug!(endpoint = %first.0, error = %error.error(), "request on pooled connection failed");
                    request = error.take_message().or(spare)?;
                }
            }
        }
        // Boxed, or every request would carry the room for it.
        let (peer, connection) = Box::pin(self.reach(peers.collect())).await?;
        let answer = self.ask(peer, connection, request).await;
        answer
            .inspect_err(|error| tracing::debug!(endpoint = %peer.0, error = %error.error(), "upstream request failed"))
            .ok()
    }

    async fn reach(&self, peers: Vec<Peer>) -> Option<(Peer, Connection)> {
        for peer in peers {
            match self.open(peer).await {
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
