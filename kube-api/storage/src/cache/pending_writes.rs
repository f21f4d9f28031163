//! Tracks this server's writes that the store's watch has not delivered yet. The cache serves them, so that
//! clients read their own writes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::Revision;

/// The byte limit for writes that the store's watch has not delivered yet. Beyond the limit they are
/// discarded, and are not served until the watch has caught up.
const MAX_PENDING_BYTES: usize = 8 * 1024 * 1024;
/// The estimated memory per pending write, excluding its key and object, in bytes.
const OVERHEAD: usize = 128;

/// The writes that the watch has not delivered yet.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    /// The latest write of each key.
    writes: BTreeMap<Bytes, PendingWrite>,
    /// The written keys by revision, the order in which the watch delivers them.
    by_revision: BTreeMap<Revision, Bytes>,
    bytes: usize,
    /// Pending writes up to this revision may have been discarded before the watch delivered them.
    discarded_through: Revision,
}

/// A put or delete of one key.
#[derive(Debug)]
pub(super) struct PendingWrite {
    revision: Revision,
    /// The stored object, or `None` for a delete.
    stored: Option<Bytes>,
}

impl PendingWrite {
    /// Returns the written object, or `None` for a delete.
    pub(super) fn object(&self) -> Option<VersionedObject> {
        self.stored.clone().map(|stored| VersionedObject::new(stored, self.revision))
    }

    /// Estimates the memory of the write and its key, in bytes.
    fn size(&self, key: &[u8]) -> usize {
        OVERHEAD + key.len() + self.stored.as_ref().map_or(0, Bytes::len)
    }
}

impl PendingWrites {
    /// Records a write, unless a newer one of the same key is already recorded.
    pub(super) fn record(&mut self, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        if self.writes.get(&key).is_some_and(|recorded| recorded.revision >= revision) {
            return;
        }

        let write = PendingWrite { revision, stored };
        self.bytes += write.size(&key);
        self.by_revision.insert(revision, key.clone());
        if let Some(replaced) = self.writes.insert(key.clone(), write) {
            self.by_revision.remove(&replaced.revision);
            self.bytes = self.bytes.saturating_sub(replaced.size(&key));
        }

        if self.bytes > MAX_PENDING_BYTES {
            self.discard_all(self.newest_revision());
        }
    }

    /// Returns the newest revision that the watch still has to deliver.
    pub(super) fn newest_revision(&self) -> Revision {
        self.by_revision.last_key_value().map_or(0, |(revision, _)| *revision).max(self.discarded_through)
    }

    /// Discards all pending writes, and records that writes up to the given revision may be missing.
    pub(super) fn discard_all(&mut self, discarded_through: Revision) {
        *self = Self { discarded_through, ..Self::default() };
    }

    /// Drops the writes up to `revision`, which the watch has delivered.
    pub(super) fn advance_to(&mut self, revision: Revision) {
        while let Some(first) = self.by_revision.first_entry().filter(|first| *first.key() <= revision) {
            let key = first.remove();
            if let Some(delivered) = self.writes.remove(&key) {
                self.bytes = self.bytes.saturating_sub(delivered.size(&key));
            }
        }
    }

    /// Returns whether a cache at `revision` and the pending writes together cover all of this server's writes.
    pub(super) fn is_complete(&self, revision: Revision) -> bool {
        revision >= self.discarded_through
    }

    /// Returns the latest pending write of a key.
    pub(super) fn get(&self, key: &[u8]) -> Option<&PendingWrite> {
        self.writes.get(key)
    }

    /// Returns whether any key under `prefix` has a pending write.
    pub(super) fn contains_prefix(&self, prefix: &[u8]) -> bool {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.writes.range::<[u8], _>(from).next().is_some_and(|(key, _)| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_writes_are_served_until_watch_delivers_them() {
        let mut pending = PendingWrites::default();
        let key = Bytes::from("a/b");
        let stored = Bytes::from("new");
        pending.record(key.clone(), 5, Some(stored.clone()));
        pending.record(key.clone(), 4, None);
        let recorded = pending.get(&key).unwrap().object().unwrap();
        assert_eq!(
            (recorded.revision, recorded.stored),
            (5, stored),
            "the later one counts, whichever is told first"
        );
        assert!(pending.contains_prefix(b"a/") && !pending.contains_prefix(b"b/"));
        pending.advance_to(4);
        assert!(pending.contains_prefix(b"a/"));
        pending.advance_to(5);
        assert!(pending.get(&key).is_none() && pending.by_revision.is_empty() && pending.bytes == 0);
    }

    #[test]
    fn pending_deletes_count_towards_byte_limit() {
        let mut pending = PendingWrites::default();
        for revision in 1..=100_000 {
            pending.record(Bytes::from(revision.to_string()), revision, None);
        }
        assert!(pending.writes.len() < 100_000 && !pending.is_complete(1));
    }

    #[test]
    fn pending_writes_over_byte_limit_are_discarded() {
        let mut pending = PendingWrites::default();
        for revision in 1..=3 {
            pending.record(
                Bytes::from(revision.to_string()),
                revision,
                Some(vec![0; MAX_PENDING_BYTES / 3 + 1].into()),
            );
        }
        assert_eq!((pending.writes.len(), pending.bytes), (0, 0));
        assert!(!pending.is_complete(2) && pending.is_complete(3));
    }
}
