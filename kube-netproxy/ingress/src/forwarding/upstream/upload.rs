//! Observes a request body while hyper sends it.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// A channel that changes with each frame of a streaming body, and closes with it. `None` for a buffered body.
#[derive(Clone)]
pub(super) struct UploadProgress(pub(super) Option<watch::Receiver<()>>);

impl UploadProgress {
    /// Completes when the body has been sent or abandoned.
    pub(super) async fn ended(mut self) {
        while self.next_frame().await {}
    }

    /// Completes when no frame has been sent for `limit`, whether or not the body has ended.
    pub(super) async fn idle_for(mut self, limit: Duration) {
        while let Ok(has_sent) = timeout(limit, self.next_frame()).await {
            if !has_sent {
                return tokio::time::sleep(limit).await;
            }
        }
    }

    async fn next_frame(&mut self) -> bool {
        let Some(frames) = &mut self.0 else { return false };
        frames.changed().await.is_ok()
    }
}
