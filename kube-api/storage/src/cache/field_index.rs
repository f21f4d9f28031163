//! Indexes objects by field value, so that a kubelet's list of its pods, or of one Secret, does not scan all
//! objects.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;

use super::entry::CacheEntry;
use super::filter::ObjectFilter;

/// Caches with up to this many objects are scanned instead of indexed.
const MAX_SCANNED_OBJECTS: usize = 256;

/// One index per field that a field selector has used. A kind has only a few selectable fields.
#[derive(Debug, Default)]
pub(super) struct FieldIndexes(Vec<FieldIndex>);

#[derive(Debug)]
struct FieldIndex {
    kind: Arc<Kind>,
    field: String,
    hasher: RandomState,
    /// Pairs of the field value's hash and the object's key.
    keys: BTreeSet<(u64, Bytes)>,
}

impl FieldIndex {
    fn row(&self, entry: &CacheEntry) -> (u64, Bytes) {
        (self.hasher.hash_one(entry.field(&self.kind, &self.field)), entry.key.clone())
    }
}

impl FieldIndexes {
    /// Updates the indexes for an object that was added, changed or deleted.
    pub(super) fn replace(&mut self, before: Option<&Arc<CacheEntry>>, after: Option<&Arc<CacheEntry>>) {
        for index in &mut self.0 {
            let before = before.map(|entry| index.row(entry));
            let after = after.map(|entry| index.row(entry));
            if before == after {
                continue;
            }

            if let Some(row) = before {
                index.keys.remove(&row);
            }
            if let Some(row) = after {
                index.keys.insert(row);
            }
        }
    }

    /// Returns the keys of all objects that may match, in order, or `None` if no index applies.
    pub(super) fn candidates<'a>(
        &mut self,
        filter: &ObjectFilter,
        all: impl ExactSizeIterator<Item = &'a Arc<CacheEntry>>,
    ) -> Option<impl Iterator<Item = &Bytes>> {
        if all.len() <= MAX_SCANNED_OBJECTS {
            return None;
        }
        let (field, value) = filter.exact_field()?;

        // An index is built on first use.
        if self.0.iter().all(|index| index.field != field) {
            let kind = Arc::clone(&filter.kind);
            let field = field.to_owned();
            let index = FieldIndex { kind, field, hasher: RandomState::new(), keys: BTreeSet::new() };
            self.0.push(FieldIndex { keys: all.map(|entry| index.row(entry)).collect(), ..index });
        }

        let index = self.0.iter().find(|index| index.field == field)?;
        let value = index.hasher.hash_one(value);
        let rows = index.keys.range((value, filter.prefix.clone())..);
        Some(rows.take_while(move |(hash, _)| *hash == value).map(|(_, key)| key))
    }
}
