//! The watch cache of one stored resource, shared by all API versions that it is served in.
//!
//! A task lists and watches the store, and resumes where it left off after a lost connection. Objects are
//! kept in key order as their stored bytes, with a small index. Changes of the last five to ten minutes are
//! kept within a byte limit, so that a watch can start from a past resourceVersion. Watchers with the same
//! filter share one queue (`dispatcher`). A slow watcher is terminated when its queue is full, and never
//! blocks the cache. The histories and queues of all caches share one limit (`memory_budget`).
//!
//! Events are the most numerous objects and are rarely read, so their cache is history-only: it holds no
//! objects, and lists go to the store. Such a cache, like one that compresses its objects, keeps only the
//! latest changes and replays older ones from the store (`replay`). Objects that are read from the store are
//! shared among concurrent readers (`weak_entries`).
//!
//! Objects are cached in their storage version. Other API versions are converted on demand, once for all
//! readers. If conversion needs a converter such as a webhook, each version has its own cache, which watches
//! the cache of the storage version (`converted`).

mod activity;
mod bookmarks;
mod broadcast_queue;
mod cache_kind;
mod change;
mod converted;
mod counts;
mod decoded_sizes;
pub(crate) mod delta;
mod dispatcher;
mod entry;
mod extract;
mod field_index;
mod fill;
mod filter;
mod follow;
mod handle;
mod history;
mod memory_budget;
mod own_writes;
mod pending_writes;
mod protobuf_cache;
mod replay;
mod selectable;
mod state;
mod totals;
mod watcher;
mod weak_entries;

#[cfg(test)]
mod tests;

pub use activity::WatchCacheActivity;
pub use cache_kind::{cache_field_name, kind_for_cache};
pub use change::{SharedWatchEvent, WatchEventType};
pub use decoded_sizes::{DecodedSizes, decoded_size};
pub use entry::CacheEntry;
pub use filter::ObjectFilter;
pub use handle::{CachedList, WatchCache};
pub use memory_budget::WatchMemoryBudget;
pub use state::{WatchCacheStats, WatchStart};
pub use watcher::{CacheWatcher, WatchMessage};
