//! Caches the `Authorization` headers for registries, so that not every request needs a challenge first.

use std::collections::HashMap;
use std::time::Duration;

use http::HeaderValue;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::RegistryError;
use super::transport::authorization_header;

/// The capacity of the token cache.
const MAX_CACHED_TOKENS: usize = 1024;
/// The size of the largest cache entry, in bytes. A longer token is fetched again for each request.
const MAX_CACHED_TOKEN_BYTES: usize = 16 << 10;

/// A cache of `Authorization` headers by repository and credentials.
#[derive(Debug, Default)]
pub(super) struct TokenCache {
    entries: Mutex<HashMap<TokenCacheKey, CachedAuthHeader>>,
}

/// The key of a [`TokenCache`] entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TokenCacheKey {
    /// The repository's URL, and the host that the request goes to.
    pub(super) repository: String,
    /// A hash of the credentials, so that one pod's token never serves a pod with other credentials.
    pub(super) credentials_digest: [u8; 32],
}

/// An `Authorization` header for a repository, with its expiry time.
#[derive(Debug, Clone)]
pub(super) struct CachedAuthHeader {
    pub(super) header: HeaderValue,
    expires_at: Option<Instant>,
}

impl TokenCache {
    /// Returns the cached header, unless it has expired.
    pub(super) fn get(&self, key: &TokenCacheKey) -> Option<HeaderValue> {
        let entries = self.entries.lock();
        let entry = entries.get(key)?;
        if entry.is_valid(Instant::now()) { Some(entry.header.clone()) } else { None }
    }

    pub(super) fn remove(&self, key: &TokenCacheKey) {
        self.entries.lock().remove(key);
    }

    /// Caches a header, unless it is too large or the cache is full of entries that are still valid.
    pub(super) fn insert(&self, key: TokenCacheKey, entry: CachedAuthHeader) {
        if key.repository.len() + entry.header.len() > MAX_CACHED_TOKEN_BYTES {
            return;
        }

        let mut entries = self.entries.lock();
        if entries.len() >= MAX_CACHED_TOKENS {
            let now = Instant::now();
            entries.retain(|_, entry| entry.is_valid(now));
        }
        if entries.len() < MAX_CACHED_TOKENS {
            entries.insert(key, entry);
        }
    }
}

impl CachedAuthHeader {
    /// Creates the header `SCHEME SECRET`. Without a `ttl` it never expires.
    pub(super) fn new(scheme: &str, secret: &str, ttl: Option<Duration>) -> Result<Self, RegistryError> {
        let header = authorization_header(scheme, secret)?;
        Ok(Self { header, expires_at: ttl.map(|ttl| Instant::now() + ttl) })
    }

    fn is_valid(&self, now: Instant) -> bool {
        self.expires_at.is_none_or(|expires_at| now < expires_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_cache_skips_huge_tokens() {
        let cache = TokenCache::default();
        for (length, is_cached) in [(8 << 10, true), (17 << 10, false)] {
            let key = TokenCacheKey { repository: length.to_string(), credentials_digest: [0; 32] };
            cache.insert(key.clone(), CachedAuthHeader::new("Bearer", &"x".repeat(length), None).unwrap());
            assert_eq!(cache.get(&key).is_some(), is_cached);
        }
    }
}
