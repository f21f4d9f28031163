//! The network link between one boot of a simulated node and the API server.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clients::{InProcessTransport, unavailable};

#[derive(Clone, Debug)]
enum LinkState {
    /// Cancelling the token ends the open requests.
    Up(CancellationToken),
    Partitioned,
    /// The node has lost power. A kubelet that is shutting down must not flush its events.
    Closed,
}

/// Clones share the same link.
#[derive(Clone, Debug)]
pub(super) struct NodeLink(watch::Sender<LinkState>);

impl NodeLink {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(LinkState::Up(CancellationToken::new())))
    }

    /// Ends the open requests. New requests hang until the link is healed.
    pub(super) fn partition(&self) {
        self.disconnect(LinkState::Partitioned);
    }

    pub(super) fn heal(&self) {
        let is_partitioned = matches!(*self.0.borrow(), LinkState::Partitioned);
        if is_partitioned {
            self.0.send_replace(LinkState::Up(CancellationToken::new()));
        }
    }

    pub(super) fn close(&self) {
        self.disconnect(LinkState::Closed);
    }

    fn disconnect(&self, state: LinkState) {
        if let LinkState::Up(connections) = self.0.send_replace(state) {
            connections.cancel();
        }
    }

    pub(super) fn wrap_transport(self, next: InProcessTransport) -> InProcessTransport {
        Arc::new(move |user, request| {
            let link = self.clone();
            let next = next.clone();
            Box::pin(async move {
                let response = async {
                    let connections = link.connect().await?;
                    let response = connections.run_until_cancelled(next(user, request)).await?;
                    Some(response.map(|body| body.until_cancelled(connections)))
                };
                response.await.unwrap_or_else(|| unavailable("the node has lost its connection"))
            })
        })
    }

    /// Waits until a partition ends. Returns the token that ends the connection, or `None` if the link is closed.
    async fn connect(&self) -> Option<CancellationToken> {
        let mut states = self.0.subscribe();
        let state = states.wait_for(|state| !matches!(state, LinkState::Partitioned)).await.ok()?.clone();
        if let LinkState::Up(connections) = state { Some(connections) } else { None }
    }
}
