//! The counters of a watch cache.

/// Counters of a watch cache since its creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchCacheCounters {
    /// The number of changes received from the store, each of which is dispatched immediately.
    pub changes: u64,
    /// The number of full lists from the store.
    pub lists: u64,
    /// The number of initial events sent to new watchers.
    pub initial_events: u64,
    /// The number of watchers that were terminated for falling behind.
    pub terminated_watchers: u64,
}
