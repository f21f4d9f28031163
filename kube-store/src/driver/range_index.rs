//! Finds the watchers whose key range contains a key.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Bound;

use bytes::Bytes;

use crate::KeyRange;

/// Watcher IDs, indexed by key range. An API server watches one prefix per resource, so a scan would make every
/// write slower with each CRD.
#[derive(Debug, Default)]
pub(super) struct RangeIndex {
    by_key: BTreeMap<Bytes, BTreeSet<u64>>,
    by_prefix: BTreeMap<Bytes, BTreeSet<u64>>,
    /// All other ranges, which Kubernetes does not watch.
    unindexed: BTreeMap<u64, KeyRange>,
}

impl RangeIndex {
    pub(super) fn insert(&mut self, id: u64, range: &KeyRange) {
        match range {
            KeyRange::Key(key) => {
                self.by_key.entry(key.clone()).or_default().insert(id);
            }
            KeyRange::Prefix(prefix) => {
                self.by_prefix.entry(prefix.clone()).or_default().insert(id);
            }
            range => {
                self.unindexed.insert(id, range.clone());
            }
        }
    }

    pub(super) fn remove(&mut self, id: u64, range: &KeyRange) {
        match range {
            KeyRange::Key(key) => remove_id(&mut self.by_key, key, id),
            KeyRange::Prefix(prefix) => remove_id(&mut self.by_prefix, prefix, id),
            _ => {
                self.unindexed.remove(&id);
            }
        }
    }

    /// Returns the IDs of the ranges that contain `key`.
    pub(super) fn containing(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        let indexed = self.by_key.get(key).into_iter().chain(self.prefixes_of(key)).flatten();
        let unindexed = self.unindexed.iter().filter(|(_, range)| range.contains(key)).map(|(id, _)| id);
        indexed.chain(unindexed).copied()
    }

    /// Returns the IDs of each indexed prefix of `key`, longest first.
    fn prefixes_of(&self, key: &[u8]) -> impl Iterator<Item = &BTreeSet<u64>> {
        let mut end = Bound::Included(key);
        iter::from_fn(move || {
            loop {
                let (candidate, ids) =
                    self.by_prefix.range::<[u8], _>((Bound::Unbounded, end)).next_back()?;
                let shared_len = iter::zip(key, candidate).take_while(|(a, b)| a == b).count();
                let shared = &key[..shared_len];
                if shared.len() == candidate.len() {
                    end = Bound::Excluded(shared);
                    return Some(ids);
                }
                // No indexed prefix of `key` lies between `shared` and `candidate`.
                end = Bound::Included(shared);
            }
        })
    }
}

fn remove_id(index: &mut BTreeMap<Bytes, BTreeSet<u64>>, key: &Bytes, id: u64) {
    let Some(ids) = index.get_mut(key) else { return };
    ids.remove(&id);
    if ids.is_empty() {
        index.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn keys() -> impl Strategy<Value = Bytes> {
        vec(0..3_u8, 0..5).prop_map(Bytes::from)
    }

    fn ranges() -> impl Strategy<Value = KeyRange> {
        prop_oneof![
            4 => keys().prop_map(KeyRange::Prefix),
            2 => keys().prop_map(KeyRange::Key),
            1 => (keys(), keys()).prop_map(|(start, end)| KeyRange::Range(start, end)),
        ]
    }

    proptest! {
            #[test]
            fn range_index_agrees_with_scan(watches in vec((ranges(), any::<bool>()), 0..40), key in keys()) {
                let (mut index, watches) = (RangeIndex::default(), Vec::from_iter(iter::zip(0.., watches)));
    for (id, (range, _)) in &watches { index.insert(*id, range); }
                let (open, closed): (Vec<_>, Vec<_>) = watches.iter().partition(|(_, (_, is_open))| *is_open);
    for (id, (range, _)) in closed.iter() { index.remove(*id, range); }

                let mut found = Vec::from_iter(index.containing(&key));
                found.sort_unstable();
                let scanned = open.iter().filter(|(_, (range, _))| range.contains(&key)).map(|(id, _)| *id);
                prop_assert_eq!(found, Vec::from_iter(scanned));

    for (id, (range, _)) in open.iter() { index.remove(*id, range); }
                prop_assert!(index.by_key.is_empty() && index.by_prefix.is_empty() && index.unindexed.is_empty());
            }
        }
}
