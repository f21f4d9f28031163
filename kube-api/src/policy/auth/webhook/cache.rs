//! A TTL cache of webhook responses.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// The size limits for one cached response and for the whole cache, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 * 1024;
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The estimated overhead per cache entry, in bytes.
const ENTRY_OVERHEAD: usize = 128;

/// Caches responses by the hash of the request, so that neither tokens nor large requests stay in memory.
/// When the cache is full, it evicts expired entries, and all entries if that is not enough.
#[derive(Debug)]
pub(super) struct WebhookResponseCache<T>(Mutex<WebhookCacheEntries<T>>);

#[derive(Debug)]
struct WebhookCacheEntries<T> {
    entries: HashMap<[u8; 32], CachedResponse<T>>,
    /// The sum of the entries' sizes.
    bytes: usize,
}

#[derive(Debug)]
struct CachedResponse<T> {
    response: T,
    expires_at: Instant,
    /// The estimated size in bytes, including [`ENTRY_OVERHEAD`].
    size: usize,
}

fn cache_key(request: &[u8]) -> [u8; 32] {
    Sha256::digest(request).into()
}

impl<T> Default for WebhookResponseCache<T> {
    fn default() -> Self {
        Self(Mutex::new(WebhookCacheEntries { entries: HashMap::new(), bytes: 0 }))
    }
}

impl<T: Clone> WebhookResponseCache<T> {
    pub(super) fn get(&self, request: &[u8]) -> Option<T> {
        let state = self.0.lock();
        let entry = state.entries.get(&cache_key(request))?;
        if Instant::now() >= entry.expires_at {
            return None;
        }
        Some(entry.response.clone())
    }

    /// Caches a response of about `size` bytes for `ttl`.
    pub(super) fn put(&self, request: &[u8], response: T, size: usize, ttl: Duration) {
        if ttl.is_zero() || size > MAX_RESPONSE_BYTES {
            return;
        }

        let now = Instant::now();
        let size = size + ENTRY_OVERHEAD;
        let mut state = self.0.lock();
        if state.bytes + size > MAX_BYTES {
            state.entries.retain(|_, entry| now < entry.expires_at);
            state.bytes = state.entries.values().map(|entry| entry.size).sum();
        }
        if state.bytes + size > MAX_BYTES {
            state.entries.clear();
            state.bytes = 0;
        }

        let entry = CachedResponse { response, expires_at: now + ttl, size };
        state.bytes += size;
        if let Some(replaced) = state.entries.insert(cache_key(request), entry) {
            state.bytes -= replaced.size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn webhook_cache_expires_entries_after_ttl() {
        let cache = WebhookResponseCache::default();
        cache.put(b"a", 1, 0, Duration::from_secs(10));
        cache.put(b"b", 2, 0, Duration::ZERO);
        cache.put(b"c", 3, MAX_RESPONSE_BYTES + 1, Duration::from_secs(10));
        assert_eq!([b"a", b"b", b"c"].map(|request| cache.get(request)), [Some(1), None, None]);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(cache.get(b"a"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn webhook_cache_stays_within_size_limit() {
        let cache = WebhookResponseCache::default();
        let many = u32::try_from(3 * MAX_BYTES / MAX_RESPONSE_BYTES).unwrap();
        for request in 0..many {
            cache.put(&request.to_be_bytes(), request, MAX_RESPONSE_BYTES, Duration::from_secs(10));
            cache.put(&request.to_be_bytes(), request, MAX_RESPONSE_BYTES, Duration::from_secs(10));
            let state = cache.0.lock();
            assert!(
                state.bytes <= MAX_BYTES
                    && state.bytes == state.entries.len() * (MAX_RESPONSE_BYTES + ENTRY_OVERHEAD)
            );
        }
        assert_eq!(cache.get(&(many - 1).to_be_bytes()), Some(many - 1));
    }
}
