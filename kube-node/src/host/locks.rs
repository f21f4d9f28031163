//! Per-key async locks and semaphores, each of which is kept only while it is held or awaited.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore};

/// A map of async mutexes by key.
#[derive(Debug)]
pub(crate) struct KeyedLocks<K>(Mutex<HashMap<K, Arc<tokio::sync::Mutex<()>>>>);

impl<K> Default for KeyedLocks<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash> KeyedLocks<K> {
    /// Waits for exclusive access to `key`.
    pub(crate) async fn lock(&self, key: &K) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            // Drop unused locks. A lock that is held or awaited has another strong reference.
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(key.clone()).or_default())
        };
        lock.lock_owned().await
    }
}

/// A semaphore for each name, such as that of a namespace.
#[derive(Debug)]
pub(crate) struct KeyedSemaphores {
    permits: usize,
    by_key: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl KeyedSemaphores {
    pub(crate) fn new(permits: usize) -> Self {
        Self { permits, by_key: Mutex::default() }
    }

    pub(crate) fn get(&self, key: &str) -> Arc<Semaphore> {
        let mut by_key = self.by_key.lock();
        if let Some(existing) = by_key.get(key).and_then(Weak::upgrade) {
            return existing;
        }

        by_key.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(self.permits));
        by_key.insert(key.to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keyed_lock_is_exclusive_and_drops_unused_entries() {
        let locks = KeyedLocks::default();
        let first = locks.lock(&1).await;
        let second = locks.lock(&2).await;
        let mut waiting = Box::pin(locks.lock(&1));
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(first);
        let third = waiting.await;
        drop((second, third));
        let _fourth = locks.lock(&3).await;
        assert_eq!(locks.0.lock().len(), 1);
    }
}
