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
        let matching =
            |slot: &SharedObjectCell| Some(slot.read().clone()).filter(|object| predicate(&**object));
        let first = |bucket: &IndexBucket| match bucket {
            IndexBucket::One(_, slot) => matching(slot),
            IndexBucket::Many(all) => all.values().find_map(matching),
        };
        self.entries.values().filter_map(first).collect()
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
        versions: [Option<&dyn CachedObject>; 2],
    ) {
        let [before, after] =
            versions.map(|object| catch_in_callback(|| object.map_or_default(&self.index_fn)));
        if before != after {
            before.into_iter().for_each(|key| self.remove(name, key));
            after.into_iter().for_each(|key| self.insert(name.clone(), slot.clone(), key));
        }
    }

    fn insert(&mut self, name: StoreKey, slot: SharedObjectCell, key: String) {
        match self.entries.entry(key) {
            Entry::Vacant(entry) => _ = entry.insert(IndexBucket::One(name, slot)),
            Entry::Occupied(mut entry) => match entry.get_mut() {
                IndexBucket::One(only, existing_slot) => {
                    *entry.get_mut() =
                        IndexBucket::Many([(only.clone(), existing_slot.clone()), (name, slot)].into())
                }
                IndexBucket::Many(all) => _ = all.insert(name, slot),
            },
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
        if self.entries.len() < self.entries.capacity() / 16 {
            self.entries.shrink_to_fit();
        }
    }
}
