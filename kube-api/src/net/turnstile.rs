//! Paces background work by the speed of the runtime's run queue.

use std::sync::Arc;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// The length from which the global queue holds a backlog, rather than a few tasks that other threads have just
/// woken. A worker whose own queue overflows moves 128 tasks there.
const MIN_GLOBAL_BACKLOG: usize = 64;
/// The number of further rounds for which a turn gives way to more urgent work, so that it is never starved.
const MAX_DEFERRED_ROUNDS: usize = 7;

/// Lets a fixed number of tasks proceed per round of the run queue, and holds back the others in FIFO order.
///
/// tokio has no task priorities: a request waits for every runnable task at each of its steps. Tasks that wait
/// here are not runnable, so rounds stay short. An idle runtime completes a round at once, so no throughput is
/// lost. A concurrency limit on the work itself would also count the time spent waiting for slow clients.
#[derive(Debug)]
pub(crate) struct Turnstile(Semaphore);

impl Turnstile {
    pub(crate) fn new(tasks_per_round: usize) -> Self {
        Self(Semaphore::new(tasks_per_round))
    }

    /// Waits for a turn. The future must be polled until it completes or is dropped, or it blocks others.
    pub(crate) async fn pass(&self) {
        self.pass_deferring(|| false).await;
    }

    /// Waits like [`Self::pass`], and for a few more rounds while `has_urgent_work` returns true.
    pub(crate) async fn pass_deferring(&self, has_urgent_work: impl Fn() -> bool) {
        let _turn = self.0.acquire().await;

        for _ in 0..=MAX_DEFERRED_ROUNDS {
            next_round().await;
            if !has_urgent_work() {
                break;
            }
        }
    }

    /// Waits for a turn in a task of its own, for a caller that may stop polling.
    pub(crate) fn spawn_pass(self: &Arc<Self>) -> AbortOnDropHandle<()> {
        let turnstile = Arc::clone(self);
        AbortOnDropHandle::new(tokio::spawn(async move { turnstile.pass().await }))
    }
}

/// Waits until the tasks that are runnable now have had their turn.
pub(crate) async fn next_round() {
    // A yielding task returns to its worker's own queue of at most 256 tasks, and so overtakes the global queue.
    tokio::task::yield_now().await;
    let runtime = Handle::current();
    if runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        && runtime.metrics().global_queue_depth() >= MIN_GLOBAL_BACKLOG
    {
        // A task that is spawned outside the workers joins the end of the global queue. Either task fails only if
        // the runtime shuts down.
        if let Ok(marker) = runtime.spawn_blocking(|| tokio::spawn(async {})).await {
            let _ = marker.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn turnstile_lets_other_tasks_overtake_a_backlog() {
        let turnstile = Arc::new(Turnstile::new(2));
        let passed = Arc::new(AtomicUsize::new(0));
        let mut backlog = tokio::task::JoinSet::new();
        for _ in 0..1000 {
            let turnstile = Arc::clone(&turnstile);
            let passed = Arc::clone(&passed);
            backlog.spawn(async move {
                turnstile.pass().await;
                passed.fetch_add(1, Ordering::Relaxed);
            });
        }
        let seen = Arc::clone(&passed);
        let passed_earlier = tokio::spawn(async move { seen.load(Ordering::Relaxed) }).await.unwrap();
        assert!(passed_earlier <= 2, "{passed_earlier}");
        backlog.join_all().await;
        assert_eq!(passed.load(Ordering::Relaxed), 1000);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn round_includes_the_global_queue_of_a_multi_thread_runtime() {
        let waiting = tokio::spawn(async {
            let done = Arc::new(AtomicUsize::new(0));
            for _ in 0..10_000 {
                let done = Arc::clone(&done);
                tokio::spawn(async move { done.fetch_add(1, Ordering::Relaxed) });
            }
            next_round().await;
            done.load(Ordering::Relaxed)
        });
        let done = waiting.await.unwrap();
        assert!(done > 9_000, "{done}");
    }
}
