//! Paces background work by the speed of the runtime's run queue.

use tokio::sync::Semaphore;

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
        let _turn = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn turnstile_lets_other_tasks_overtake_a_backlog() {
        let (turnstile, passed) = (Arc::new(Turnstile::new(2)), Arc::new(AtomicUsize::new(0)));
        let mut backlog = tokio::task::JoinSet::new();
        for _ in 0..1000 {
            let (turnstile, passed) = (Arc::clone(&turnstile), Arc::clone(&passed));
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
}
