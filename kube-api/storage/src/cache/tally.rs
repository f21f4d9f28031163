//! How much there is of a kind.

use kube_store::{KeyValue, Revision};

use super::entry::Entry;

/// Sums over all objects, which need not be kept for it.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) objects: usize,
    /// What clients read of them.
    pub(super) bytes: usize,
    revisions: Revision,
}

impl Tally {
    pub(super) fn add(&mut self, entry: &Entry) {
        self.objects += 1;
        self.bytes += entry.length();
        self.revisions = self.revisions.wrapping_add(entry.revision());
    }

    pub(super) fn remove(&mut self, entry: &Entry) {
        self.objects = self.objects.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(entry.length());
        self.revisions = self.revisions.wrapping_sub(entry.revision());
    }

    /// Whether it may be that of these objects.
    pub(super) fn fits(&self, objects: &[KeyValue]) -> bool {
        let revisions = objects.iter().map(|object| object.mod_revision).fold(0, Revision::wrapping_add);
        (self.objects, self.revisions) == (objects.len(), revisions)
    }
}
