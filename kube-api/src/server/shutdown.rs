//! Graceful shutdown of a server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::Response;
use kube_api_http::body::Body;
use tokio_util::sync::CancellationToken;

use super::ApiServer;

/// The progress of a graceful shutdown.
#[derive(Debug, Default)]
pub(super) struct ShutdownState {
    has_begun: AtomicBool,
    streams_token: CancellationToken,
}

impl ShutdownState {
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    /// Ends a watch immediately if it starts after shutdown has closed all other watches, so that it cannot
    /// delay shutdown.
    pub(super) fn end_if_shut_down(&self, response: Response<Body>) -> Response<Body> {
        if !self.streams_token.is_cancelled() {
            return response;
        }
        response.map(|body| body.until_cancelled(self.streams_token()))
    }

    /// Returns the token that is cancelled when streaming responses, such as followed logs, must end.
    pub(super) fn streams_token(&self) -> CancellationToken {
        self.streams_token.clone()
    }
}

impl ApiServer {
    /// Starts a graceful shutdown. `/readyz` fails and this server leaves the endpoints of the `kubernetes`
    /// Service, so that new traffic goes elsewhere. Its identity Lease is deleted.
    ///
    /// Requests are served as usual for `delay`, and then watches and followed logs end. Afterwards the caller
    /// should stop listening and let in-flight requests finish.
    pub async fn drain(&self, delay: Duration) {
        let server = &self.0;
        server.shutdown.has_begun.store(true, Ordering::Relaxed);

        let withdraw = async {
            if let Some(advertiser) = &server.advertiser {
                advertiser.withdraw(&server.registry).await;
            }
            if let Some(lease) = &server.identity_lease {
                lease.release(&server.registry).await;
            }
        };
        tokio::join!(tokio::time::sleep(delay), withdraw);

        // Streams may last for hours, so the caller cannot wait for them to finish.
        server.shutdown.streams_token.cancel();
        server.registry.catalog().terminate_watches();
    }
}
