//! A hash map that is cheap to clone and then change.
#![expect(missing_docs, reason = "internal")]

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;

const BUCKETS: usize = 256;

/// A hash map for a few thousand entries whose clones share all buckets that neither has changed.
#[derive(Debug, Clone)]
pub struct SharedMap<K, V> {
    hasher: RandomState,
    buckets: Vec<Arc<Vec<(K, V)>>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        let empty = Arc::new(Vec::new());
        Self { hasher: RandomState::new(), buckets: vec![empty; BUCKETS] }
    }
}

impl<K: Hash + Eq + Clone, V: Clone> SharedMap<K, V> {
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let bucket = &self.buckets[self.bucket_index(key)];
        bucket.iter().find(|(other, _)| other.borrow() == key).map(|(_, value)| value)
    }

    /// Sets the value of a key, or removes the key for `None`.
    pub fn set(&mut self, key: K, value: Option<V>) {
        let index = self.bucket_index(&key);
        let bucket = Arc::make_mut(&mut self.buckets[index]);
        bucket.retain(|(other, _)| *other != key);
        if let Some(value) = value {
            bucket.push((key, value));
        }
    }

    /// Iterates over the entries in arbitrary order.
    pub fn entries(&self) -> impl Iterator<Item = &(K, V)> {
        self.buckets.iter().flat_map(|bucket| bucket.iter())
    }

    fn bucket_index<Q: Hash + ?Sized>(&self, key: &Q) -> usize {
        self.hasher.hash_one(key) as usize % BUCKETS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_shared_map_leaves_its_clone_alone() {
        let mut map = SharedMap::default();
        (0..1000).for_each(|key| map.set(key, Some(key)));
        let before = map.clone();
        map.set(1, Some(10));
        map.set(2, None);
        assert_eq!([map.get(&1), map.get(&2), map.get(&3)], [Some(&10), None, Some(&3)]);
        assert_eq!([before.get(&1), before.get(&2)], [Some(&1), Some(&2)]);
        assert_eq!((map.entries().count(), before.entries().count()), (999, 1000));
    }
}
