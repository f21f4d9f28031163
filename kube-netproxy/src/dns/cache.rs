//! Caches upstream DNS responses until their TTL expires.

use std::collections::HashMap;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::Record;
use tokio::time::Instant;

use super::message::cacheable_ttl;

/// A response counts as one entry for each this many bytes that it has on the wire.
const BYTES_PER_ENTRY: usize = 256;

/// A bounded cache of upstream DNS responses. Dropping a whole generation forgets the oldest ones without a search,
/// which a flood of random names would otherwise cause for each query.
#[derive(Debug)]
pub(super) struct ResponseCache {
    generation_size: usize,
    max_ttl: Duration,
    current: HashMap<CacheKey, CacheEntry>,
    /// The number of entries that the responses put into `current` count as.
    used: usize,
    previous: HashMap<CacheKey, CacheEntry>,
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
        Self {
            generation_size: capacity.div_ceil(2),
            max_ttl,
            current: HashMap::new(),
            used: 0,
            previous: HashMap::new(),
        }
    }

    /// Returns the cached response, with its TTLs reduced by its age.
    pub(super) fn get(&self, key: &CacheKey, now: Instant) -> Option<Message> {
        let entry = self.current.get(key).or_else(|| self.previous.get(key))?;
        if now >= entry.expires_at {
            return None;
        }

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
        for record in records_mut(response) {
            record.ttl = record.ttl.min(max_ttl);
        }

        let Some(seconds) = cacheable_ttl(response) else { return };
        let size = response.to_vec().map_or(usize::MAX, |bytes| bytes.len().div_ceil(BYTES_PER_ENTRY));
        if size > self.generation_size {
            return;
        }
        if self.used + size > self.generation_size {
            self.previous = std::mem::take(&mut self.current);
            self.used = 0;
        }
        self.used += size;

        let until = now + Duration::from_secs(seconds.into());
        self.current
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

    #[test]
    fn dns_cache_is_bounded_by_the_size_of_its_responses() {
        let now = Instant::now();
        let key =
            |rule| CacheKey { query: Query::query(Name::root(), RecordType::A), dnssec_ok: false, rule };
        for (records, expected) in [(1, 8), (30, 4), (300, 0)] {
            let mut response = Message::response(1, OpCode::Query);
            response.add_answers(vec![
                Record::from_rdata(
                    Name::root(),
                    30,
                    RData::A(A([192, 0, 2, 1].into()))
                );
                records
            ]);
            let mut cache = ResponseCache::new(8, Duration::from_secs(30));
            for rule in 0..100 {
                cache.put(key(Some(rule)), &mut response, now);
            }

            let kept = (0..100).filter(|rule| cache.get(&key(Some(*rule)), now).is_some());
            assert_eq!(Vec::from_iter(kept), Vec::from_iter(100 - expected..100));
        }
    }
}
