//! Running totals over the objects of a resource.

use kube_api_schema::chunked::ChunkedListItem;
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::{KeyValue, Revision};

use super::entry::CacheEntry;

/// The count, size and revision checksum of all objects, maintained without keeping the objects.
#[derive(Debug, Default)]
pub(super) struct CachedObjectTotals {
    pub(super) objects: usize,
    /// The total size of the objects as served to clients, in bytes.
    pub(super) bytes: usize,
    revision_sum: Revision,
}

impl CachedObjectTotals {
    /// Returns the totals of objects that are served as they are stored.
    pub(super) fn of_stored(objects: Vec<KeyValue>) -> Self {
        let mut totals = Self::default();
        for KeyValue { value, mod_revision, .. } in objects {
            totals.count(VersionedObject::new(value, mod_revision).length(), mod_revision);
        }
        totals
    }

    pub(super) fn add(&mut self, entry: &CacheEntry) {
        self.count(entry.length(), entry.revision());
    }

    fn count(&mut self, length: usize, revision: Revision) {
        self.objects += 1;
        self.bytes += length;
        self.revision_sum = self.revision_sum.wrapping_add(revision);
    }

    pub(super) fn remove(&mut self, entry: &CacheEntry) {
        self.objects = self.objects.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(entry.length());
        self.revision_sum = self.revision_sum.wrapping_sub(entry.revision());
    }

    /// Returns whether the count and revision checksum match `objects`.
    pub(super) fn matches(&self, objects: &[KeyValue]) -> bool {
        let revision_sum = objects.iter().map(|object| object.mod_revision).fold(0, Revision::wrapping_add);
        (self.objects, self.revision_sum) == (objects.len(), revision_sum)
    }
}
