//! The contents of an informer's cache, without locking.

use super::index::{DynIndexFn, SecondaryIndex};
use super::object::{CachedObject, ErasedChange};
use crate::{Key, UndecodableObject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use parking_lot::RwLock;
use std::collections::btree_map::{self, Entry};
use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

/// A namespace and name in one string, which sorts like a `Key` and compares in one step. Indexes share it.
pub(super) type StoreKey = Arc<str>;
/// A shared cell that holds an object's latest version. Indexes point to the cell, so they need neither a
/// cache lookup per query nor an update per version.
pub(super) type SharedObjectCell = Arc<RwLock<Arc<dyn CachedObject>>>;

/// The cached objects of one kind, with their indexes.
#[derive(Default)]
pub(super) struct CacheState {
    objects: BTreeMap<StoreKey, SharedObjectCell>,
    /// The objects whose latest version could not be decoded.
    pub(super) unreadable: BTreeMap<Key, Arc<UndecodableObject>>,
    indexes: Vec<SecondaryIndex>,
    /// The latest revision that the watch has delivered, in an event or a bookmark.
    pub(super) revision: u64,
    /// The UIDs of objects that this client has deleted and whose deletion the watch has not delivered yet.
    pub(super) deleted: HashSet<String>,
}

pub(super) fn store_key(namespace: &str, name: &str) -> String {
    String::with_capacity(namespace.len() + 1 + name.len()) + namespace + "\0" + name
}

pub(super) fn store_key_of(meta: &ObjectMeta) -> String {
    store_key(meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default())
}

/// Returns an object's resourceVersion as a number (comparable since Kubernetes 1.35), or 0 if it is not numeric.
pub fn revision_of<K: Resource>(object: &K) -> u64 {
    revision(object.meta().resource_version.as_deref())
}

/// The revision of a resourceVersion that is absent or not a number, and so cannot be compared.
const UNKNOWN_REVISION: u64 = 0;

pub(super) fn revision(version: Option<&str>) -> u64 {
    version.and_then(|version| version.parse().ok()).unwrap_or(UNKNOWN_REVISION)
}

impl CacheState {
    pub(super) fn get(&self, name: &str) -> Option<Arc<dyn CachedObject>> {
        self.objects.get(name).map(|slot| slot.read().clone())
    }

    pub(super) fn all(&self) -> impl ExactSizeIterator<Item = Arc<dyn CachedObject>> {
        self.objects.values().map(|slot| slot.read().clone())
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = Arc<dyn CachedObject>> {
        // Fast path: most kinds have no objects, yet are queried on every pod change.
        let mut found = btree_map::Range::default();
        if !self.objects.is_empty() {
            // The separator in a store key is NUL, so the next character ends the namespace.
            let first = store_key(namespace, "");
            let end = [namespace, "\u{1}"].concat();
            found = self.objects.range::<str, _>((Bound::Included(&*first), Bound::Excluded(&*end)));
        }
        found.map(|(_, slot)| slot.read().clone())
    }

    fn find_index(&self, name: &str) -> Option<&SecondaryIndex> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// Returns the objects under an index key.
    pub(super) fn indexed(&self, index: &str, key: &str) -> Vec<Arc<dyn CachedObject>> {
        self.find_index(index).map_or_default(|index| index.get(key))
    }

    pub(super) fn count(&self, index: &str, key: &str) -> usize {
        self.find_index(index).map_or(0, |index| index.count(key))
    }

    /// Returns the objects of the most selective of `keys`: the index key with the fewest objects.
    pub(super) fn rarest(&self, index: &str, keys: &[String]) -> Vec<Arc<dyn CachedObject>> {
        let Some(index) = self.find_index(index) else { return Vec::new() };
        let rarest = keys.iter().min_by_key(|key| index.count(key));
        rarest.map_or_default(|key| index.get(key))
    }

    pub(super) fn first_per_key(
        &self,
        index: &str,
        predicate: &dyn Fn(&dyn CachedObject) -> bool,
    ) -> Vec<Arc<dyn CachedObject>> {
        self.find_index(index).map_or_default(|index| index.first_per_key(predicate))
    }

    /// Adds an index, unless an index with this name exists.
    pub(super) fn index(&mut self, name: &'static str, index_fn: DynIndexFn) {
        if self.find_index(name).is_some() {
            return;
        }

        let mut index = SecondaryIndex::new(name, index_fn);
        for (name, slot) in &self.objects {
            index.replace(name, slot, None, Some(&**slot.read()));
        }
        self.indexes.push(index);
    }

    /// Inserts or updates an object, unless the cached version is at least as new.
    pub(super) fn insert(&mut self, new: Arc<dyn CachedObject>) -> Option<ErasedChange> {
        let (name, slot, old) = match self.objects.entry(store_key_of(new.metadata()).into()) {
            Entry::Vacant(entry) => {
                (entry.key().clone(), entry.insert(Arc::new(RwLock::new(new.clone()))), None)
            }
            Entry::Occupied(entry) if is_at_least(&**entry.get().read(), new.revision()) => return None,
            Entry::Occupied(entry) => {
                let old = std::mem::replace(&mut *entry.get().write(), new.clone());
                (entry.key().clone(), entry.into_mut(), Some(old))
            }
        };

        for index in &mut self.indexes {
            index.replace(&name, slot, old.as_deref(), Some(&*new));
        }
        self.forget_unreadable(|| new.key());
        Some(ErasedChange { old, new: Some(new) })
    }

    /// Removes the object with this name if its UID satisfies `uid_matches`.
    pub(super) fn remove(&mut self, name: &str, uid_matches: impl Fn(&str) -> bool) -> Option<ErasedChange> {
        // The UID nearly always matches, so removing first saves a second lookup.
        let (name, slot) = self.objects.remove_entry(name)?;
        let old = slot.read().clone();
        if !uid_matches(old.uid()) {
            self.objects.insert(name, slot);
            return None;
        }

        for index in &mut self.indexes {
            index.replace(&name, &slot, Some(&*old), None);
        }
        Some(ErasedChange { old: Some(old), new: None })
    }

    /// Removes and returns the record of an undecodable object. `key` is computed lazily because such objects
    /// are rare.
    pub(super) fn forget_unreadable(&mut self, key: impl FnOnce() -> Key) -> Option<Arc<UndecodableObject>> {
        if self.unreadable.is_empty() { None } else { self.unreadable.remove(&key()) }
    }
}

/// Whether a cached object's resourceVersion is at least `revision`. A version that cannot be compared counts as
/// newer, so that it replaces the cached one.
pub(super) fn is_at_least(cached: &dyn CachedObject, revision: u64) -> bool {
    revision != UNKNOWN_REVISION && cached.revision() >= revision
}
