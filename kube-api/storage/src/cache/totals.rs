//! Running totals over the objects of a resource.

use std::collections::BTreeMap;

use kube_api_schema::chunked::ChunkedListItem;
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::{KeyValue, Revision};

use super::entry::CacheEntry;
use crate::keys;

/// The count, size and revision checksum of all objects, maintained without keeping the objects.
#[derive(Debug, Default)]
pub(super) struct CachedObjectTotals {
    pub(super) objects: usize,
    /// The total size of the objects as served to clients, in bytes.
    pub(super) bytes: usize,
    /// A checksum of the objects' revisions. It wraps around, so that a removal undoes an addition exactly. The
    /// other totals are quantities, and stop at zero instead.
    revision_sum: Revision,
    /// The size of each namespace's objects, in bytes. It is a running total too, because a history-only cache
    /// has no objects to add it up from.
    namespace_bytes: BTreeMap<Box<[u8]>, usize>,
}

impl CachedObjectTotals {
    /// Returns the totals of objects that are served as they are stored.
    pub(super) fn of_stored(objects: Vec<KeyValue>) -> Self {
        let mut totals = Self::default();
        for KeyValue { key, value, mod_revision, .. } in objects {
            totals.count(&key, VersionedObject::new(value, mod_revision).length(), mod_revision);
        }
        totals
    }

    pub(super) fn add(&mut self, entry: &CacheEntry) {
        self.count(&entry.key, entry.length(), entry.revision());
    }

    fn count(&mut self, key: &[u8], length: usize, revision: Revision) {
        self.objects += 1;
        self.bytes += length;
        self.revision_sum = self.revision_sum.wrapping_add(revision);

        let Some(namespace) = keys::namespace(key) else { return };
        // The entry API would allocate the key on every call.
        if let Some(bytes) = self.namespace_bytes.get_mut(namespace) {
            *bytes += length;
        } else {
            self.namespace_bytes.insert(namespace.into(), length);
        }
    }

    pub(super) fn remove(&mut self, entry: &CacheEntry) {
        self.objects = self.objects.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(entry.length());
        self.revision_sum = self.revision_sum.wrapping_sub(entry.revision());

        let Some(namespace) = keys::namespace(&entry.key) else { return };
        if let Some(bytes) = self.namespace_bytes.get_mut(namespace)
            && *bytes > entry.length()
        {
            *bytes -= entry.length();
        } else {
            self.namespace_bytes.remove(namespace);
        }
    }

    pub(super) fn namespace_bytes(&self) -> Vec<(String, usize)> {
        let sizes = self.namespace_bytes.iter();
        sizes.map(|(name, bytes)| (String::from_utf8_lossy(name).into_owned(), *bytes)).collect()
    }

    /// Returns whether the count and revision checksum match `objects`.
    pub(super) fn matches(&self, objects: &[KeyValue]) -> bool {
        let revision_sum = objects.iter().map(|object| object.mod_revision).fold(0, Revision::wrapping_add);
        self.objects == objects.len() && self.revision_sum == revision_sum
    }
}
