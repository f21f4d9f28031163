//! Aborts HTTP/2 responses that the client has stopped reading. The connection's idle timeout cannot do that,
//! because a watch may keep the connection active.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::rt::Executor;
use tokio::sync::Notify;

tokio::task_local! {
    /// The read progress of the HTTP/2 stream that this task runs. It cannot be a parameter: hyper hands the executor
    /// an opaque future, and the service a request, with nothing that links the two.
    static CURRENT: Arc<ResponseReadProgress>;
}

/// Tracks a client's progress in reading a response.
#[derive(Debug, Default)]
pub(super) struct ResponseReadProgress {
    chunks: AtomicUsize,
    started: Notify,
}

impl ResponseReadProgress {
    /// Returns the read progress of the current HTTP/2 stream. HTTP/1.1 needs none, because the idle timeout
    /// closes a connection whose response is not read.
    pub(super) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Records that a chunk is being sent, which means that the client consumed the previous one.
    pub(super) fn record_chunk(&self) {
        if self.chunks.fetch_add(1, Ordering::Relaxed) == 0 {
            self.started.notify_one();
        }
    }

    /// Completes once no chunk has been consumed for `limit`. A response that is consumed immediately
    /// finishes before any timer starts.
    async fn stalled(&self, limit: Duration) {
        self.started.notified().await;
        let mut before = 0;
        loop {
            let now = self.chunks.load(Ordering::Relaxed);
            if now == before {
                return;
            }
            before = now;
            tokio::time::sleep(limit).await;
        }
    }
}

/// An executor that runs each HTTP/2 stream, and aborts it if the client stops reading the response.
#[derive(Debug, Clone)]
pub(super) struct Http2StreamExecutor {
    pub(super) stall_timeout: Duration,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Http2StreamExecutor {
    fn execute(&self, stream: F) {
        let progress = Arc::new(ResponseReadProgress::default());
        let limit = self.stall_timeout;
        // The future is large, and would otherwise be stored twice in the task, and copied several times.
        let stream = Box::pin(stream);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = CURRENT.scope(Arc::clone(&progress), stream) => {}
                () = progress.stalled(limit) => tracing::debug!("aborting response: client stopped reading"),
            }
        });
    }
}
