//! The metrics of how a watch cache follows the store, and of the lists of its resource.

use std::sync::atomic::AtomicU64;

use crate::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE, REQUEST_DURATION_BUCKETS};

const DISPATCH_BUCKETS: &[f64] = &[0.0001, 0.001, 0.005, 0.025, 0.1, 0.5, 1.0, 5.0];

/// The counters and histograms of one resource since its watch cache was created. Durations are in seconds.
#[derive(Debug)]
pub struct WatchCacheActivity {
    /// The duration of each successful relist.
    pub initializations: AtomicHistogram,
    /// The relists that failed.
    pub initialization_errors: AtomicU64,
    /// The time from the arrival of each event from the store until it is in the watchers' queues.
    pub dispatches: AtomicHistogram,
    /// The progress notifications received from the store.
    pub bookmarks: AtomicU64,
    /// The stored objects that could not be decoded.
    pub decode_errors: AtomicU64,
    /// The lists that were served from the cache.
    pub cache_lists: AtomicU64,
    /// The objects that lists from the cache returned.
    pub returned_from_cache: AtomicU64,
    /// The duration of each list that was read from the store.
    pub store_lists: AtomicHistogram,
    /// The objects that lists read from the store, including those that their selectors ruled out.
    pub fetched_from_store: AtomicU64,
    /// The objects that lists from the store returned.
    pub returned_from_store: AtomicU64,
}

impl Default for WatchCacheActivity {
    fn default() -> Self {
        let histogram = |bounds| AtomicHistogram::new(bounds, MICROSECOND_SCALE);
        Self {
            initializations: histogram(REQUEST_DURATION_BUCKETS),
            initialization_errors: AtomicU64::default(),
            dispatches: histogram(DISPATCH_BUCKETS),
            bookmarks: AtomicU64::default(),
            decode_errors: AtomicU64::default(),
            cache_lists: AtomicU64::default(),
            returned_from_cache: AtomicU64::default(),
            store_lists: histogram(REQUEST_DURATION_BUCKETS),
            fetched_from_store: AtomicU64::default(),
            returned_from_store: AtomicU64::default(),
        }
    }
}
