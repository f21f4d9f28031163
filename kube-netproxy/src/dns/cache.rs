//! Caches upstream DNS responses until their TTL expires.

use std::collections::HashMap;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use tokio::time::Instant;

use super::message::cacheable_ttl;

/// A bounded cache of upstream DNS responses.
#[derive(Debug)]
pub(super) struct ResponseCache {
    capacity: usize,
    max_ttl: Duration,
    entries: HashMap<CacheKey, CacheEntry>,
}

/// A DNS query and whether it requests DNSSEC records.
type CacheKey = (Query, bool);

#[derive(Debug)]
struct CacheEntry {
    response: Message,
    cached_at: Instant,
    expires_at: Instant,
}

impl ResponseCache {
    pub(super) fn new(capacity: usize, max_ttl: Duration) -> Self {
        Self { capacity, max_ttl, entries: HashMap::new() }
    }

    /// Returns the cached response, with its TTLs reduced by its age.
    pub(super) fn get(&self, query: &Query, dnssec_ok: bool, now: Instant) -> Option<Message> {
        let entry = self.entries.get(&(query.clone(), dnssec_ok)).filter(|entry| now < entry.expires_at)?;
        let age = u32::try_from(now.duration_since(entry.cached_at).as_secs()).unwrap_or(u32::MAX);
        let mut response = entry.response.clone();
        let sections = [&mut response.answers, &mut response.authorities, &mut response.additionals];
        for record in sections.into_iter().flatten() {
            record.decrement_ttl(age);
        }
        Some(response)
    }

    pub(super) fn put(&mut self, query: Query, dnssec_ok: bool, response: &Message, now: Instant) {
        let Some(seconds) = cacheable_ttl(response) else { return };
        if self.capacity == 0 {
            return;
        }
        if self.entries.len() >= self.capacity {
            self.entries.retain(|_, entry| now < entry.expires_at);
        }
        while self.entries.len() >= self.capacity {
            // Evict an arbitrary entry: the choice hardly matters, as long as it is cheap.
            let Some(victim) = self.entries.keys().next().cloned() else { break };
            self.entries.remove(&victim);
        }
        let until = now + Duration::from_secs(seconds.into()).min(self.max_ttl);
        self.entries.insert(
            (query, dnssec_ok),
            CacheEntry { response: response.clone(), cached_at: now, expires_at: until },
        );
    }
}
