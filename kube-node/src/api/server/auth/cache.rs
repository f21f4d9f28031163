//! A cache of TokenReview and SubjectAccessReview results.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// The cache capacity. A kubelet has only a handful of clients.
const MAX_ENTRIES: usize = 256;

/// A TTL cache keyed by the hash of the review request, so that no token stays in memory.
pub(super) struct AuthReviewCache<T>(Mutex<HashMap<RequestHash, CachedReview<T>>>);

/// The SHA-256 hash of a review request.
type RequestHash = [u8; 32];

struct CachedReview<T> {
    result: T,
    expires_at: Instant,
}

fn hash(request: &[u8]) -> RequestHash {
    Sha256::digest(request).into()
}

impl<T> Default for AuthReviewCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> AuthReviewCache<T> {
    pub(super) fn get(&self, request: &[u8]) -> Option<T> {
        let entries = self.0.lock();
        let cached = entries.get(&hash(request))?;
        if Instant::now() < cached.expires_at { Some(cached.result.clone()) } else { None }
    }

    /// Caches a review result. A full cache evicts the entry that expires first, so short-lived denials are
    /// evicted before the result that allows a metrics scraper.
    pub(super) fn put(&self, request: &[u8], result: T, ttl: Duration) {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES
            && let Some(first) =
                entries.iter().min_by_key(|(_, cached)| cached.expires_at).map(|(key, _)| *key)
        {
            entries.remove(&first);
        }
        entries.insert(hash(request), CachedReview { result, expires_at: Instant::now() + ttl });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn review_cache_expires_entries_and_evicts_denials_first() {
        let cache = AuthReviewCache::default();
        cache.put(b"scraper", true, Duration::from_secs(300));
        for n in 0..1000_u32 {
            cache.put(&n.to_be_bytes(), false, Duration::from_secs(30));
        }
        assert_eq!((cache.get(b"scraper"), cache.0.lock().len()), (Some(true), MAX_ENTRIES));
        tokio::time::advance(Duration::from_secs(300)).await;
        assert_eq!(cache.get(b"scraper"), None);
    }
}
