//! Tracks commit latency to decide whether a writing task may commit inline, on its own thread, instead of on
//! the commit thread.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// The maximum mean commit latency at which a task may commit on its own tokio worker.
const MAX_INLINE_LATENCY: Duration = Duration::from_micros(250);
/// The initial estimate of the commit latency. It is high, so that no task blocks on a commit before the disk
/// has proven fast.
const INITIAL_LATENCY_NANOS: u64 = u64::MAX / 8;
/// The moving average is exponential: each commit moves it by its difference from the mean, divided by this.
const SMOOTHING: u64 = 8;

/// A moving average of commit latency, in nanoseconds. Only the thread that is committing updates it, so
/// updates never race.
#[derive(Debug)]
pub(crate) struct CommitLatency(AtomicU64);

impl Default for CommitLatency {
    fn default() -> Self {
        Self(AtomicU64::new(INITIAL_LATENCY_NANOS))
    }
}

impl CommitLatency {
    /// Whether this thread may block on a commit: commits must be fast, and the runtime must have at least
    /// `workers` workers. A round trip to another thread takes as long as a sync on a fast disk. Always false
    /// on a current-thread runtime, and so whenever time is paused.
    pub(crate) fn allows_inline(&self, workers: usize) -> bool {
        Duration::from_nanos(self.0.load(Ordering::Relaxed)) < MAX_INLINE_LATENCY
            && Handle::try_current().is_ok_and(|runtime| {
                runtime.runtime_flavor() == RuntimeFlavor::MultiThread
                    && runtime.metrics().num_workers() >= workers
            })
    }

    /// Adds a commit's duration to the moving average.
    pub(crate) fn record(&self, elapsed: Duration) {
        let mean = self.0.load(Ordering::Relaxed);
        let elapsed = u64::try_from(elapsed.as_nanos()).unwrap_or(INITIAL_LATENCY_NANOS);
        self.0.store(mean - mean / SMOOTHING + elapsed / SMOOTHING, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn low_latency() -> CommitLatency {
        let latency = CommitLatency::default();
        (0..1000).for_each(|_| latency.record(MAX_INLINE_LATENCY / 2));
        latency
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn inline_commit_requires_low_latency_and_enough_workers() {
        // Spawn a task, because the test body itself does not run on a worker.
        let task = tokio::spawn(async {
            let latency = low_latency();
            let quick = (latency.allows_inline(1), latency.allows_inline(2));
            (0..50).for_each(|_| latency.record(MAX_INLINE_LATENCY * 2));
            (quick, latency.allows_inline(1), CommitLatency::default().allows_inline(1))
        });
        assert_eq!(task.await.unwrap(), ((true, false), false, false));
    }

    #[tokio::test]
    async fn inline_commit_is_disabled_on_current_thread_runtime() {
        assert!(!low_latency().allows_inline(1));
    }
}
