//! The end of a server, one step after another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::Response;
use kube_api_storage::body::Body;
use tokio_util::sync::CancellationToken;

use super::ApiServer;

/// How far the end is.
#[derive(Debug, Default)]
pub(super) struct Closing {
    has_begun: AtomicBool,
    sessions: CancellationToken,
}

impl Closing {
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    /// A watch that begins when all others have ended ends at once, so that nobody waits for it.
    pub(super) fn until_over(&self, response: Response<Body>) -> Response<Body> {
        match self.sessions.is_cancelled() {
            true => response.map(|body| body.until(self.sessions())),
            false => response,
        }
    }

    /// Cancelled when logs that are followed end.
    pub(super) fn sessions(&self) -> CancellationToken {
        self.sessions.clone()
    }
}

impl ApiServer {
    /// Prepares the end: `/readyz` fails from now on and the Service `kubernetes` leads to others alone, so that nobody is sent here any
    /// more, and everything is answered as before for as long as `delay` says. Then watches and logs that are followed end. Whoever serves
    /// this stops listening afterwards, and lets the requests finish that are left.
    pub async fn drain(&self, delay: Duration) {
        self.0.closing.has_begun.store(true, Ordering::Relaxed);
        let withdrawn = async {
            if let Some(advertiser) = &self.0.advertiser {
                advertiser.withdraw(&self.0.registry).await;
            }
        };
        tokio::join!(tokio::time::sleep(delay), withdrawn);
        self.0.closing.sessions.cancel();
        self.0.registry.catalog().cut();
    }
}
