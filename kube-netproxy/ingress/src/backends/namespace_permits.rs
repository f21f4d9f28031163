//! Limits the threads that the requests of one namespace keep busy.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

/// A semaphore with `PERMITS` permits for each namespace.
#[derive(Debug, Default)]
pub(crate) struct NamespacePermits<const PERMITS: usize>(Mutex<HashMap<String, Arc<Semaphore>>>);

impl<const PERMITS: usize> NamespacePermits<PERMITS> {
    pub(crate) fn semaphore(&self, namespace: &str) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        if let Some(semaphore) = all.get(namespace) {
            return semaphore.clone();
        }
        // A semaphore that nobody else holds has no state to keep.
        all.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        all.entry(namespace.to_owned()).or_insert(Arc::new(Semaphore::new(PERMITS))).clone()
    }
}

/// Runs work that waits for a blocking thread. The permit is held until the work ends, even if the caller gives up,
/// since the thread cannot be interrupted. Fails if the work panics, as `spawn_blocking` does when no thread can start.
pub(crate) async fn run_with_permit<T: Send + 'static>(
    permit: OwnedSemaphorePermit,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    let task = tokio::spawn(async move {
        let _permit = permit;
        work.await
    });
    task.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn namespace_permit_is_released_when_its_work_panics() {
        let permits = NamespacePermits::<1>::default();
        let permit = permits.semaphore("a").try_acquire_owned().unwrap();
        assert_eq!(["b", "a"].map(|namespace| permits.semaphore(namespace).available_permits()), [1, 0]);

        let semaphore = permits.semaphore("a");
        assert!(run_with_permit::<()>(permit, async { panic!("expected") }).await.unwrap_err().is_panic());
        assert_eq!(semaphore.available_permits(), 1);
    }
}
