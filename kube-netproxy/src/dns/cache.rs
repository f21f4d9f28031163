//! Caches upstream DNS responses until their TTL expires.

use std::collections::HashMap;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::Record;
use tokio::time::Instant;

use super::message::cacheable_ttl;

/// A bounded cache of upstream DNS responses.
#[derive(Debug)]
pub(super) struct ResponseCache {
    capacity: usize,
    max_ttl: Duration,
    entries: HashMap<CacheKey, CacheEntry>,
}

/// A query, with everything else that its response depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct CacheKey {
    pub(super) query: Query,
    pub(super) dnssec_ok: bool,
    /// The ID of the custom `forward` rule that chooses the nameservers, if any.
    pub(super) rule: Option<usize>,
}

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
    pub(super) fn get(&self, key: &CacheKey, now: Instant) -> Option<Message> {
        let entry = self.entries.get(key).filter(|entry| now < entry.expires_at)?;
        let age = u32::try_from(now.duration_since(entry.cached_at).as_secs()).unwrap_or(u32::MAX);
        let mut response = entry.response.clone();
        for record in records_mut(&mut response) {
            record.decrement_ttl(age);
        }
        Some(response)
    }

    /// Lowers the response's TTLs to the maximum, so that clients cache it no longer either, and caches it.
    pub(super) fn put(&mut self, key: CacheKey, response: &mut Message, now: Instant) {
        let max_ttl = u32::try_from(self.max_ttl.as_secs()).unwrap_or(u32::MAX);
        records_mut(response).for_each(|record| record.ttl = record.ttl.min(max_ttl));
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
        let until = now + Duration::from_secs(seconds.into());
        self.entries
            .insert(key, CacheEntry { response: response.clone(), cached_at: now, expires_at: until });
    }
}

fn records_mut(response: &mut Message) -> impl Iterator<Item = &mut Record> {
    [&mut response.answers, &mut response.authorities, &mut response.additionals].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{OpCode, ResponseCode};
    use hickory_proto::rr::rdata::{A, SOA};
    use hickory_proto::rr::{Name, RData, RecordType};

    use super::*;

    #[test]
    fn dns_cache_keeps_answers_and_nxdomain_for_at_most_30_seconds() {
        let record = |data| Record::from_rdata(Name::root(), 3600, data);
        let mut found = Message::response(1, OpCode::Query);
        let mut missing = Message::response(1, OpCode::Query);
        found.add_answer(record(RData::A(A([192, 0, 2, 1].into()))));
        missing.add_authority(record(RData::SOA(SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, 1800))));
        missing.metadata.response_code = ResponseCode::NXDomain;
        let key = CacheKey { query: Query::query(Name::root(), RecordType::A), dnssec_ok: false, rule: None };
        let ttl = |mut response: Message| records_mut(&mut response).map(|record| record.ttl).sum::<u32>();
        for mut response in [found, missing] {
            let mut cache = ResponseCache::new(1, crate::dns::Config::default().cache_ttl);
            let now = Instant::now();
            cache.put(key.clone(), &mut response, now);
            let later = |seconds| cache.get(&key, now + Duration::from_secs(seconds)).map(ttl);
            assert_eq!((ttl(response), later(29), later(30)), (30, Some(1), None));
        }
    }
}
