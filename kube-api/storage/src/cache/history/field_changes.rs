//! Remembers when the objects with each value of a field last changed.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use kube_api_kinds::kinds::Kind;
use kube_store::Revision;

use crate::cache::change::ObjectChange;

/// The number of values above which an index is dropped. It then takes about a megabyte.
const MAX_VALUES: usize = 50_000;

/// The revision of the last change for each value of one field.
///
/// A kubelet resumes from its last bookmark and has usually missed nothing. This index shows that without a scan
/// of all other nodes' changes, even if those have left the history.
#[derive(Debug)]
pub(in crate::cache) struct FieldChangeIndex {
    kind: Arc<Kind>,
    pub(super) field: String,
    /// The index covers the changes after this revision.
    pub(in crate::cache) start: Revision,
    /// Revisions by the value's hash. A collision only makes a value seem to have changed.
    revisions: HashMap<u64, Revision>,
}

impl FieldChangeIndex {
    pub(in crate::cache) fn new(kind: &Arc<Kind>, field: &str, start: Revision) -> Self {
        Self { kind: Arc::clone(kind), field: field.to_owned(), start, revisions: HashMap::new() }
    }

    /// Records a change under the field's old and new values.
    pub(in crate::cache) fn record(&mut self, change: &ObjectChange) {
        for entry in change.previous.iter().chain([&change.entry]) {
            let value = hash(entry.field(&self.kind, &self.field));
            self.raise(value, change.revision);
        }
    }

    /// Merges an index of the earlier changes up to `through`, unless that would leave a gap.
    pub(in crate::cache) fn prepend(&mut self, earlier: Self, through: Revision) {
        if through < self.start {
            return;
        }

        self.start = self.start.min(earlier.start);
        for (value, revision) in earlier.revisions {
            self.raise(value, revision);
        }
    }

    /// Returns whether it is certain that no object with `value` has changed after a revision.
    pub(super) fn is_unchanged(&self, value: &str, after: Revision) -> bool {
        self.start <= after && self.revisions.get(&hash(value)).is_none_or(|last| *last <= after)
    }

    pub(super) fn is_oversized(&self) -> bool {
        self.revisions.len() > MAX_VALUES
    }

    fn raise(&mut self, value: u64, revision: Revision) {
        let last = self.revisions.entry(value).or_default();
        *last = revision.max(*last);
    }
}

fn hash(value: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

#[cfg(test)]
mod tests {
    use kube_api_kinds::kinds::Kinds;

    use super::*;

    #[test]
    fn field_change_index_is_not_extended_across_gap() {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        let starting_at = |start| FieldChangeIndex::new(kind, "spec.nodeName", start);
        let mut index = starting_at(10);

        index.prepend(starting_at(5), 9);
        assert!(!index.is_unchanged("a", 9));

        index.prepend(starting_at(5), 10);
        assert!(index.is_unchanged("a", 5) && !index.is_unchanged("a", 4));
    }
}
