//! Reads a key range incrementally, so that a long read does not hold the lock.

use std::collections::VecDeque;

use bytes::Bytes;

use super::MvccState;
use super::version::StoredKeyVersion;
use crate::{KeyValue, RangeContent, RangeRequest, RangeResponse, Result, Revision};

/// An incremental range read at one revision.
#[derive(Debug)]
pub(crate) struct RangeScan {
    request: RangeRequest,
    at: Revision,
    next: Bytes,
    end: Option<Bytes>,
    /// The maximum number of keys to collect: the limit plus one, to detect further keys.
    max_keys: usize,
    kvs: Vec<KeyValue>,
    count: u64,
    /// The total number of keys in the range, if it was found in the count cache.
    cached_count: Option<u64>,
    current: Revision,
}

/// Caches the number of keys remaining after recently read pages. Each page reports the range's total count,
/// so without this a paginated list would recount the range for every page. A count at a fixed revision never
/// goes stale.
#[derive(Debug, Default)]
pub(crate) struct RangeCountCache(VecDeque<RemainingKeyCount>);

/// The number of keys remaining after one page.
#[derive(Debug)]
struct RemainingKeyCount {
    at: Revision,
    end: Option<Bytes>,
    /// The page's last key. A read that starts after it, and up to `next_key`, has `count` keys.
    last_key: Bytes,
    next_key: Bytes,
    count: u64,
}

impl RangeCountCache {
    /// The number of pages whose remaining counts are cached.
    const CAPACITY: usize = 64;

    /// Returns the cached number of keys from `start` to `end` at revision `at`.
    fn find(&self, at: Revision, start: &Bytes, end: Option<&Bytes>) -> Option<u64> {
        let found = self.0.iter().rev().find(|rest| {
            rest.at == at && rest.last_key < start && start <= &rest.next_key && rest.end.as_ref() == end
        });
        found.map(|rest| rest.count)
    }

    fn add(&mut self, rest: RemainingKeyCount) {
        if self.0.len() >= Self::CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back(rest);
    }
}

impl RangeScan {
    /// Starts a range read. `current` is the newest revision that may be read.
    pub(crate) fn new(state: &MvccState, request: RangeRequest, current: Revision) -> Result<Self> {
        let at = request.revision().unwrap_or(current);
        state.check_revision(at, current)?;
        let max_keys = match request.sort {
            None if request.limit > 0 => request.limit.saturating_add(1),
            _ => usize::MAX,
        };
        let next = request.range.start();
        let end = request.range.end();
        Ok(Self { request, at, next, end, max_keys, kvs: Vec::new(), count: 0, cached_count: None, current })
    }

    /// Looks up the range's total count in the cache.
    pub(crate) fn load_cached_count(&mut self, counts: &RangeCountCache) {
        if self.is_page() {
            self.cached_count = counts.find(self.at, &self.next, self.end.as_ref());
        }
    }

    /// Caches the number of keys after this page.
    pub(crate) fn cache_remaining_count(&self, counts: &mut RangeCountCache) {
        let limit = self.request.limit;
        if self.is_page()
            && let Some([last, next]) = limit.checked_sub(1).and_then(|last| self.kvs.get(last..last + 2))
            && let Some(count) = self.count().checked_sub(limit as u64)
        {
            counts.add(RemainingKeyCount {
                at: self.at,
                end: self.end.clone(),
                last_key: last.key.clone(),
                next_key: next.key.clone(),
                count,
            });
        }
    }

    /// Whether the request is a plain page: it has a limit, returns keys, and has no sorting or revision filters.
    fn is_page(&self) -> bool {
        let request = &self.request;
        // Only an unsorted request with a limit has a maximum.
        let stops_early = self.max_keys < usize::MAX;
        let filters_revisions = request.min_mod_revision != 0
            || request.max_mod_revision != 0
            || request.min_create_revision != 0
            || request.max_create_revision != 0;
        stops_early && request.content != RangeContent::CountOnly && !filters_revisions
    }

    /// Returns the number of keys in the range. With a cached count, the scan has not visited all of them.
    fn count(&self) -> u64 {
        self.cached_count.unwrap_or(self.count)
    }

    /// Visits up to `budget` keys and returns whether the read is complete. Fails if the revision has been
    /// compacted meanwhile.
    pub(crate) fn step(&mut self, state: &MvccState, budget: usize) -> Result<bool> {
        state.check_revision(self.at, self.at)?;
        for (visited, (key, history)) in state.histories_between(&self.next, self.end.as_ref()).enumerate() {
            // The keys after the page are visited only to count them.
            if self.cached_count.is_some() && self.kvs.len() >= self.max_keys {
                break;
            }
            if visited == budget {
                self.next = key.clone();
                return Ok(false);
            }
            if let Some(version) = history.at(self.at) {
                self.count += 1;
                self.collect(key, version);
            }
        }
        Ok(true)
    }

    fn collect(&mut self, key: &Bytes, version: &StoredKeyVersion) {
        if self.kvs.len() >= self.max_keys || !self.request.matches_revision_filters(&version.metadata()) {
            return;
        }
        match self.request.content {
            RangeContent::CountOnly => {}
            // With sorting, values are kept until the end, because they may be the sort target.
            RangeContent::KeysOnly if self.request.sort.is_none() => {
                self.kvs.push(KeyValue { key: key.clone(), ..version.metadata() })
            }
            RangeContent::KeysOnly | RangeContent::KeysAndValues => self.kvs.push(version.kv(key)),
        }
    }

    pub(crate) fn finish(mut self) -> RangeResponse {
        let count = self.count();
        if let Some(sort) = self.request.sort {
            sort.apply(&mut self.kvs);
        }
        let limit = self.request.limit;
        let more = limit > 0 && self.kvs.len() > limit;
        if more {
            self.kvs.truncate(limit);
        }
        if self.request.content == RangeContent::KeysOnly {
            for kv in &mut self.kvs {
                kv.value = Bytes::new();
            }
        }
        RangeResponse { revision: self.current, kvs: self.kvs, more, count }
    }

    /// Reads the whole range in one step.
    pub(super) fn all(state: &MvccState, request: RangeRequest, current: Revision) -> Result<RangeResponse> {
        let mut scan = Self::new(state, request, current)?;
        scan.step(state, usize::MAX)?;
        Ok(scan.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyRange, PutRequest, TxnRequest};

    fn put(state: &mut MvccState, key: &str) {
        state.apply(TxnRequest::of([PutRequest::new(key.to_owned(), "value").into()])).unwrap();
        state.publish(i64::MAX);
    }

    /// Reads a page. Returns its keys, the reported total count, and the number of keys actually counted.
    fn page(
        state: &MvccState,
        counts: &mut RangeCountCache,
        request: RangeRequest,
    ) -> (Vec<Bytes>, u64, u64) {
        let mut scan = RangeScan::new(state, request, state.visible()).unwrap();
        scan.load_cached_count(counts);
        while !scan.step(state, 2).unwrap() {}
        scan.cache_remaining_count(counts);
        let counted = scan.count;
        let response = scan.finish();
        (response.kvs.into_iter().map(|kv| kv.key).collect(), response.count, counted)
    }

    #[test]
    fn paginated_list_reuses_cached_counts() {
        let mut state = MvccState::new(false);
        let mut counts = RangeCountCache::default();
        for key in ["a", "b", "c", "d", "e", "f"] {
            put(&mut state, key);
        }
        let at = state.visible();
        let from = |start: &'static str| {
            RangeRequest::new(KeyRange::Range(start.into(), "z".into())).with_limit(2).at_revision(at)
        };
        let keys = |keys: [&'static str; 2]| keys.map(Bytes::from).to_vec();
        assert_eq!(page(&state, &mut counts, from("a")), (keys(["a", "b"]), 6, 6));
        // Later writes are invisible at this revision, even a key between two pages.
        put(&mut state, "ba");
        put(&mut state, "x");
        assert_eq!(page(&state, &mut counts, from("b\0")), (keys(["c", "d"]), 4, 3));
        assert_eq!(page(&state, &mut counts, from("e")), (keys(["e", "f"]), 2, 2));
        assert_eq!(page(&state, &mut counts, from("b")), (keys(["b", "c"]), 5, 5), "no page ended before it");
        let now = from("b\0").at_revision(0);
        assert_eq!(page(&state, &mut counts, now), (keys(["ba", "c"]), 6, 6), "another revision");
        let mut changed = from("b\0");
        changed.min_mod_revision = at;
        assert_eq!(
            page(&state, &mut counts, changed),
            (vec!["f".into()], 4, 4),
            "what is left out is counted"
        );
        let other =
            RangeRequest::new(KeyRange::Range("b\0".into(), "e".into())).with_limit(2).at_revision(at);
        assert_eq!(page(&state, &mut counts, other), (keys(["c", "d"]), 2, 2), "another end");
    }

    #[test]
    fn count_cache_size_is_bounded() {
        let mut state = MvccState::new(false);
        let mut counts = RangeCountCache::default();
        for key in ["a", "b"] {
            put(&mut state, key);
        }
        for _ in 0..2 * RangeCountCache::CAPACITY {
            page(&state, &mut counts, RangeRequest::default().with_limit(1));
        }
        assert_eq!(counts.0.len(), RangeCountCache::CAPACITY);
    }
}
