//! Caches encoded watch events for watchers that do not use plain JSON.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube_api_http::request::ObjectRepresentation;
use parking_lot::Mutex;

use super::ResponseFormat;
use crate::cache::{CacheEntry, WatchEventType};

/// The size limit of the cache of encoded watch events, measured as the JSON size of their objects.
const MAX_CACHED_BYTES: usize = 4 * 1024 * 1024;

/// A cache of recent watch events in formats that the watch cache does not hold. The first watcher encodes an
/// event, and all others share its bytes.
#[derive(Debug, Default)]
pub struct WatchFrameCache(Mutex<RecentWatchFrames>);

/// Identifies an encoded watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct WatchFrameKey {
    /// The memory address of the cache entry.
    entry: usize,
    change: WatchEventType,
    form: ObjectRepresentation,
    format: ResponseFormat,
}

#[derive(Debug, Default)]
struct RecentWatchFrames {
    frames: HashMap<WatchFrameKey, Arc<CachedWatchFrame>>,
    order: VecDeque<WatchFrameKey>,
    bytes: usize,
}

#[derive(Debug)]
struct CachedWatchFrame {
    /// Keeps the cache entry alive, so that its memory address, which is part of the map key, is not reused.
    entry: Arc<CacheEntry>,
    encoded: OnceLock<Option<Bytes>>,
}

impl WatchFrameCache {
    /// Returns the total JSON size of the cached objects, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// Returns the encoded watch event for a change, calling `encode` on a cache miss.
    pub fn get(
        &self,
        entry: &Arc<CacheEntry>,
        change: WatchEventType,
        form: ObjectRepresentation,
        format: ResponseFormat,
        encode: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let key = WatchFrameKey { entry: Arc::as_ptr(entry).addr(), change, form, format };
        // The cache's lock is released first, so that only the watchers of this event wait for its encoding.
        let frame = self.0.lock().get_or_insert(key, entry);
        frame.encoded.get_or_init(encode).clone()
    }
}

impl RecentWatchFrames {
    fn get_or_insert(&mut self, key: WatchFrameKey, entry: &Arc<CacheEntry>) -> Arc<CachedWatchFrame> {
        if let Some(frame) = self.frames.get(&key) {
            return Arc::clone(frame);
        }
        let frame = Arc::new(CachedWatchFrame { entry: Arc::clone(entry), encoded: OnceLock::new() });
        self.frames.insert(key, Arc::clone(&frame));
        self.order.push_back(key);
        self.bytes += entry.size();
        while self.bytes > MAX_CACHED_BYTES {
            let Some(old) = self.order.pop_front().and_then(|key| self.frames.remove(&key)) else { break };
            self.bytes = self.bytes.saturating_sub(old.entry.size());
        }
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_kinds::kinds::Kinds;

    fn entry(size: usize) -> Arc<CacheEntry> {
        let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
        let stored = format!(r#"{{"metadata":{{"name":"a"}},"data":{{"a":"{}"}}}}"#, "x".repeat(size));
        Arc::new(CacheEntry::new(kind, "/a".into(), stored.into(), 1).unwrap())
    }

    #[test]
    fn watch_frame_is_encoded_once_until_evicted() {
        let frames = WatchFrameCache::default();
        let get = |entry: &Arc<CacheEntry>, change, encoded: &'static str| {
            frames
                .get(entry, change, ObjectRepresentation::Object, ResponseFormat::Protobuf, || {
                    Some(encoded.into())
                })
                .unwrap()
        };
        let first = entry(1);
        assert_eq!(get(&first, WatchEventType::Added, "one"), "one");
        assert_eq!(get(&first, WatchEventType::Added, "two"), "one");
        assert_eq!(get(&first, WatchEventType::Deleted, "gone"), "gone");
        for _ in 0..9 {
            get(&entry(MAX_CACHED_BYTES / 8), WatchEventType::Added, "other");
        }
        assert!(frames.0.lock().bytes <= MAX_CACHED_BYTES);
        assert_eq!(get(&first, WatchEventType::Added, "two"), "two");
        // An object that exceeds the size limit is not cached.
        get(&entry(2 * MAX_CACHED_BYTES), WatchEventType::Added, "large");
        let recent = frames.0.lock();
        assert_eq!((recent.bytes, recent.frames.len()), (0, 0));
    }
}
