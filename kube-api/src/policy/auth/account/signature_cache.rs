//! A cache of tokens whose signature has been verified. Verification takes longer than most requests, and the
//! keys never change. All other token checks still run on every request.

use std::collections::HashSet;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

/// The cache's capacity, about half a megabyte of digests. A full cache is cleared.
const MAX_ENTRIES: usize = 14_000;

#[derive(Debug, Default)]
pub(super) struct SignatureCache(Mutex<HashSet<[u8; 32]>>);

impl SignatureCache {
    /// Whether the token's signature is valid. Calls `verify` unless the token is cached.
    pub(super) fn check(&self, token: &str, verify: impl FnOnce() -> bool) -> bool {
        let Ok(key) = <[u8; 32]>::try_from(digest(&SHA256, token.as_bytes()).as_ref()) else {
            return verify();
        };
        if self.0.lock().contains(&key) {
            return true;
        }

        // Verification is slow, so it runs without the lock.
        if !verify() {
            return false;
        }

        let mut cache = self.0.lock();
        if cache.len() >= MAX_ENTRIES {
            cache.clear();
        }
        cache.insert(key);
        true
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn signature_cache_stores_only_valid_signatures() {
        let verified = super::SignatureCache::default();
        let calls = [("a", false), ("a", false), ("a", true), ("a", false), ("b", false)];
        assert_eq!(
            calls.map(|(token, is_valid)| verified.check(token, || is_valid)),
            [false, false, true, true, false]
        );
    }
}
