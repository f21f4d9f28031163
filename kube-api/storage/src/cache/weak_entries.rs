//! Deduplicates objects that are read from the store, so that many slow readers of one object use no more
//! memory than one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use kube_store::{KeyValue, Revision};

use super::entry::CacheEntry;
use super::handle::WatchCache;

/// Weak references, by revision, to the cache entries that readers may still hold.
#[derive(Debug, Default)]
pub(super) struct WeakCacheEntries(HashMap<Revision, Weak<CacheEntry>>);

impl WeakCacheEntries {
    /// Removes the references to entries that no reader holds any more.
    pub(super) fn sweep(&mut self) {
        self.0.retain(|_, entry| entry.strong_count() > 0);
        self.0.shrink_to(2 * self.0.len());
    }

    fn add(&mut self, entry: &Arc<CacheEntry>) {
        if self.0.len() == self.0.capacity() {
            self.sweep();
            // Double the map's capacity, to amortize the cost of the next removal of dead references.
            self.0.reserve(self.0.len());
        }
        self.0.insert(entry.revision(), Arc::downgrade(entry));
    }
}

impl WatchCache {
    /// Returns a shared entry for a key-value pair from the store, or `None` if it cannot be decoded.
    pub fn intern_entry(&self, kv: KeyValue) -> Option<Arc<CacheEntry>> {
        let cached = {
            let state = self.0.state.lock();
            let kept = state.get(&kv.key).filter(|kept| kept.revision() == kv.mod_revision).cloned();
            kept.or_else(|| state.weak_entries.0.get(&kv.mod_revision)?.upgrade())
        };
        // A transaction writes several keys at one revision, and a restored store reuses revisions.
        if let Some(cached) = cached
            && cached.key == kv.key
            && cached.object().stored == kv.value
        {
            return Some(cached);
        }

        // A history-only cache does not decode its list, so a corrupt object is reported when first read.
        let entry = if self.is_history_only() && !self.0.undecodable.lock().contains(&kv.key) {
            self.0.decode_entry(kv)?
        } else {
            Arc::new(CacheEntry::new(self.kind(), kv.key, kv.value, kv.mod_revision).ok()?)
        };
        self.0.state.lock().weak_entries.add(&entry);
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_kinds::kinds::Kinds;

    #[test]
    fn weak_entries_are_swept_when_unreferenced() {
        let kind = Kinds::builtin().find("", "v1", "events").unwrap().clone();
        let entry = |revision| {
            Arc::new(CacheEntry::new(&kind, "/a".into(), r#"{"metadata":{}}"#.into(), revision).unwrap())
        };
        let mut entries = WeakCacheEntries::default();
        let held = entry(1);
        entries.add(&held);
        (2..1000).for_each(|revision| entries.add(&entry(revision)));
        assert!(entries.0.len() < 10 && entries.0.contains_key(&1));
    }
}
