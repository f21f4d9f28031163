//! Fills the cache from a list of the store. Only decoding precedes the cache's readiness; objects are
//! compressed afterwards.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_store::{KeyValue, Revision};
use tokio::runtime::Handle;
use tokio::time::{Interval, MissedTickBehavior};

use super::entry::CacheEntry;
use super::handle::WatchCacheInner;

/// The number of objects that one task decodes, which takes a few milliseconds.
const DECODE_BATCH_SIZE: usize = 512;
/// The number of listed objects that are compressed under one lock, and the interval between batches.
pub(super) const PACK_BATCH_SIZE: usize = 256;
const PACK_INTERVAL: Duration = Duration::from_millis(10);

/// A cache entry, or the stored object that cannot be decoded.
type DecodedObject = std::result::Result<Arc<CacheEntry>, KeyValue>;

impl WatchCacheInner {
    /// Replaces the cache's contents with the objects listed at `revision`.
    pub(super) async fn fill(&self, revision: Revision, kvs: Vec<KeyValue>) -> Result<()> {
        self.undecodable.lock().clear();
        if self.is_history_only && !self.kind.converts() {
            self.state.lock().reset_to_totals(revision, kvs);
            return Ok(());
        }

        let decoded = decode_all(&self.kind, kvs).await?;
        let mut entries = Vec::with_capacity(decoded.len());
        for object in decoded {
            let entry = match object {
                Ok(entry) => Some(entry),
                // The decoding tasks cannot report a corrupt object, so it is decoded again to log and count it.
                Err(corrupt) => self.decode_entry(corrupt),
            };
            if let Some(entry) = entry {
                entries.push(entry);
            }
        }

        self.state.lock().reset(revision, entries);
        Ok(())
    }
}

/// Returns the timer that paces the compression of listed objects.
pub(super) fn pack_timer() -> Interval {
    let mut timer = tokio::time::interval(PACK_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

/// Decodes objects on all worker threads, and keeps their order.
async fn decode_all(kind: &Arc<Kind>, kvs: Vec<KeyValue>) -> Result<Vec<DecodedObject>> {
    if kvs.len() <= DECODE_BATCH_SIZE {
        return Ok(decode_batch(kind, kvs));
    }
    let tasks = stream::iter(kvs).chunks(DECODE_BATCH_SIZE).map(|batch| {
        let kind = Arc::clone(kind);
        tokio::spawn(async move { decode_batch(&kind, batch) })
    });
    tasks.buffered(2 * Handle::current().metrics().num_workers()).try_concat().await.map_err(Error::internal)
}

fn decode_batch(kind: &Kind, kvs: Vec<KeyValue>) -> Vec<DecodedObject> {
    let entries = kvs.into_iter().map(|kv| {
        match CacheEntry::new(kind, kv.key.clone(), kv.value.clone(), kv.mod_revision) {
            Ok(entry) => Ok(Arc::new(entry)),
            Err(_) => Err(kv),
        }
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kube_api_http::config::Config;
    use kube_api_kinds::kinds::Kinds;
    use kube_store::{MemoryStore, StoreExt};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::cache::WatchCache;

    const OBJECTS: usize = 2 * DECODE_BATCH_SIZE + 1;

    /// Starts a compressing cache on a store that has `OBJECTS` objects and a corrupt one.
    async fn filled_cache(plural: &str) -> (Arc<MemoryStore>, WatchCache) {
        let store = Arc::new(MemoryStore::new());
        let object = Bytes::from(format!(r#"{{"metadata":{{}},"a":"{}"}}"#, "a".repeat(300)));
        for number in 0..OBJECTS {
            store.put(format!("/x/{number:04}"), object.clone()).await.unwrap();
        }
        store.put("/x/corrupt", "{").await.unwrap();
        let kind = Arc::clone(Kinds::builtin().find("", "v1", plural).unwrap());
        let config = Config { pack_objects: true, ..Config::default() };
        let cache = WatchCache::start(
            kind,
            "/x/".into(),
            store.clone(),
            &config,
            &<_>::default(),
            CancellationToken::new(),
        );
        cache.wait_ready().await.unwrap();
        (store, cache)
    }

    #[tokio::test(start_paused = true)]
    async fn cache_is_ready_before_listed_objects_are_compressed() {
        let (store, cache) = filled_cache("secrets").await;
        assert_eq!((cache.stats().objects, cache.undecodable(b"/x/")), (OBJECTS, 1));
        let stored = store.get("/x/1000").await.unwrap().unwrap();
        let cached = || cache.entry(&stored.key).unwrap().object();
        assert_eq!(
            (cached().stored.as_ptr(), cached().revision),
            (stored.value.as_ptr(), stored.mod_revision)
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(cached().stored == stored.value && cached().stored.as_ptr() != stored.value.as_ptr());
    }

    #[tokio::test(start_paused = true)]
    async fn event_cache_decodes_stored_events_only_when_read() {
        let (store, cache) = filled_cache("events").await;
        assert_eq!((cache.stats().objects, cache.undecodable(b"/x/")), (OBJECTS + 1, 0));
        assert!(cache.intern_entry(store.get("/x/corrupt").await.unwrap().unwrap()).is_none());
        assert_eq!(cache.undecodable(b"/x/"), 1);
        for number in 0..OBJECTS {
            store.delete(format!("/x/{number:04}")).await.unwrap();
        }
        cache.wait_fresh().await.unwrap();
        assert_eq!((cache.stats().objects, cache.stats().bytes), (1, "{".len()));
    }
}
