//! Answers over HTTP/2 that nobody reads: they end by themselves, since the connection may have a watch that goes on.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::rt::Executor;
use tokio::sync::Notify;

tokio::task_local! {
    static CURRENT: Arc<Pace>;
}

/// How fast a client reads an answer.
#[derive(Debug, Default)]
pub(super) struct Pace {
    pieces: AtomicUsize,
    begun: Notify,
}

impl Pace {
    /// That of the stream which this is called for; HTTP/1.1 has none, its connection is idle when an answer is not read.
    pub(super) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Something is on its way to the client, who took what was before it.
    pub(super) fn step(&self) {
        if self.pieces.fetch_add(1, Ordering::Relaxed) == 0 {
            self.begun.notify_one();
        }
    }

    /// Waits until no piece was taken for so long. An answer that is taken at once never gets beyond the first line.
    async fn stalled(&self, limit: Duration) {
        self.begun.notified().await;
        let mut before = 0;
        loop {
            let now = self.pieces.load(Ordering::Relaxed);
            if now == before {
                return;
            }
            before = now;
            tokio::time::sleep(limit).await;
        }
    }
}

/// Runs the streams of HTTP/2, each as long as its answer is read.
#[derive(Debug, Clone)]
pub(super) struct Streams {
    pub(super) unread: Duration,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let (pace, limit) = (Arc::new(Pace::default()), self.unread);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = CURRENT.scope(Arc::clone(&pace), stream) => {}
                () = pace.stalled(limit) => tracing::debug!("aborting response: client stopped reading"),
            }
        });
    }
}
