//! A cache of TokenReview and SubjectAccessReview results.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// A node has a handful of clients.
const ENTRIES: usize = 256;

/// Keyed by the hash of the question, so that no token stays in memory.
pub(super) struct Cache<T>(Mutex<HashMap<[u8; 32], (Instant, T)>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Cache<T> {
    pub(super) fn get(&self, question: &[u8]) -> Option<T> {
        let entries = self.0.lock();
        let (until, answer) = entries.get(&<[u8; 32]>::from(Sha256::digest(question)))?;
        (Instant::now() < *until).then(|| answer.clone())
    }

    /// When it is full the entry that expires first goes: a refusal, before a scraper's permission.
    pub(super) fn put(&self, question: &[u8], answer: T, lifetime: Duration) {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES
            && let Some(first) = entries.iter().min_by_key(|(_, (until, _))| *until).map(|(key, _)| *key)
        {
            entries.remove(&first);
        }
        entries.insert(Sha256::digest(question).into(), (Instant::now() + lifetime, answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answers_expire_and_a_flood_of_refusals_displaces_no_permission() {
        let cache = Cache::default();
        cache.put(b"scraper", true, Duration::from_secs(300));
        (0..1000_u32).for_each(|n| cache.put(&n.to_be_bytes(), false, Duration::from_secs(30)));
        assert_eq!((cache.get(b"scraper"), cache.0.lock().len()), (Some(true), ENTRIES));
        tokio::time::advance(Duration::from_secs(300)).await;
        assert_eq!(cache.get(b"scraper"), None);
    }
}
