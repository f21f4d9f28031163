//! A secondary index of cached objects, by keys that a function extracts.

use super::object::CachedObject;
use super::state::{SharedObjectCell, StoreKey};
use crate::panics::catch_in_callback;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Maps an object to its index keys.
pub(super) type DynIndexFn = Box<dyn Fn(&dyn CachedObject) -> Vec<String> + Send + Sync>;

pub(super) struct SecondaryIndex {
    pub(super) name: &'static str,
    index_fn: DynIndexFn,
    entries: HashMap<String, IndexBucket>,
}

/// The objects under one index key. Most keys have a single object, which needs no tree.
enum IndexBucket {
    One(StoreKey, SharedObjectCell),
    Many(BTreeMap<StoreKey, SharedObjectCell>),
}

impl SecondaryIndex {
    pub(super) fn new(name: &'static str, index_fn: DynIndexFn) -> Self {
        Self { name, index_fn, entries: HashMap::new() }
    }

    pub(super) fn get(&self, key: &str) -> Vec<Arc<dyn CachedObject>> {
        match self.entries.get(key) {
            None => Vec::new(),
            Some(IndexBucket::One(_, slot)) => vec![slot.read().clone()],
            Some(IndexBucket::Many(all)) => all.values().map(|slot| slot.read().clone()).collect(),
        }
    }

    pub(super) fn first_per_key(
        &self,
        predicate: &dyn Fn(&dyn CachedObject) -> bool,
    ) -> Vec<Arc<dyn CachedObject>> {
        let mut found = Vec::new();
        for bucket in self.entries.values() {
            let first = match bucket {
                IndexBucket::One(_, slot) => object_if(slot, predicate),
                IndexBucket::Many(all) => all.values().find_map(|slot| object_if(slot, predicate)),
            };
            if let Some(object) = first {
                found.push(object);
            }
        }
        found
    }

    pub(super) fn count(&self, key: &str) -> usize {
        match self.entries.get(key) {
            None => 0,
            Some(IndexBucket::One(..)) => 1,
            Some(IndexBucket::Many(all)) => all.len(),
        }
    }

    /// Updates the index for a changed object. Most changes leave its index keys as they were.
    pub(super) fn replace(
        &mut self,
        name: &StoreKey,
        slot: &SharedObjectCell,
        old: Option<&dyn CachedObject>,
        new: Option<&dyn CachedObject>,
    ) {
        let old_keys = catch_in_callback(|| old.map_or_default(&self.index_fn));
        let new_keys = catch_in_callback(|| new.map_or_default(&self.index_fn));
        if old_keys == new_keys {
            return;
        }

        for key in old_keys {
            self.remove(name, key);
        }
        for key in new_keys {
            self.insert(name.clone(), slot.clone(), key);
        }
    }

    fn insert(&mut self, name: StoreKey, slot: SharedObjectCell, key: String) {
        let bucket = match self.entries.entry(key) {
            Entry::Vacant(entry) => {
                entry.insert(IndexBucket::One(name, slot));
                return;
            }
            Entry::Occupied(entry) => entry.into_mut(),
        };

        match bucket {
            IndexBucket::One(only, only_slot) => {
                *bucket = IndexBucket::Many([(only.clone(), only_slot.clone()), (name, slot)].into());
            }
            IndexBucket::Many(all) => {
                all.insert(name, slot);
            }
        }
    }

    fn remove(&mut self, name: &StoreKey, key: String) {
        let Entry::Occupied(mut entry) = self.entries.entry(key) else { return };
        let was_last = match entry.get_mut() {
            IndexBucket::One(only, _) => only == name,
            IndexBucket::Many(all) => all.remove(name).is_some() && all.is_empty(),
        };
        if was_last {
            entry.remove();
        }

        // A map never shrinks by itself, and would keep the memory of a mass deletion.
        if self.entries.len() < self.entries.capacity() / 16 {
            self.entries.shrink_to_fit();
        }
    }
}

fn object_if(
    slot: &SharedObjectCell,
    predicate: &dyn Fn(&dyn CachedObject) -> bool,
) -> Option<Arc<dyn CachedObject>> {
    let object = slot.read().clone();
    if predicate(&*object) { Some(object) } else { None }
}
