//! The rest of a request body, after the endpoint has responded early.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// An upload that runs in a task of its own, and is cancelled on drop.
///
/// It has no timeout while the response lasts, since either direction of a duplex stream may be idle.
pub(super) struct BackgroundUpload(oneshot::Sender<Duration>);

impl BackgroundUpload {
    /// Spawns `upload`, which notifies `progress` for each part of the body.
    pub(super) fn spawn(upload: impl Future<Output = ()> + Send + 'static, progress: Arc<Notify>) -> Self {
        let (sender, detached) = oneshot::channel();
        let cancelled = async move {
            let Ok(idle_timeout) = detached.await else { return };
            while timeout(idle_timeout, progress.notified()).await.is_ok() {}
        };
        tokio::spawn(async move {
            tokio::select! {
                () = upload => {}
                () = cancelled => {}
            }
        });
        Self(sender)
    }

    /// Lets the upload outlive the response, until it makes no progress for `idle_timeout`.
    pub(super) fn detach(self, idle_timeout: Duration) {
        _ = self.0.send(idle_timeout);
    }
}
