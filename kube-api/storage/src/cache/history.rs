//! The recent changes of a resource, which let a watch start from a past resourceVersion.

mod field_changes;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_store::Revision;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::change::ObjectChange;
use super::filter::ObjectFilter;
pub(super) use field_changes::FieldChangeIndex;

/// The minimum time that a change is kept if the byte limit allows. Matches how long a store keeps revisions
/// before compaction.
const MIN_RETENTION: Duration = Duration::from_secs(300);
/// The number of most recent changes that are kept regardless of age, as upstream.
const MIN_CHANGES: usize = 100;
/// A watch that is behind by up to this many changes scans them instead of using an index.
const MAX_SCANNED_CHANGES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct ChangeHistory {
    changes: VecDeque<ObjectChange>,
    pub(super) bytes: usize,
    /// Changes up to this revision have been evicted.
    evicted_through: Revision,
    /// A point in time and the latest revision at that time, used to determine which changes are old enough
    /// to evict.
    checkpoint: Option<(Instant, Revision)>,
    /// The revision of the list with which this history began.
    pub(super) listed_at: Revision,
    /// One index for each field that a resumed watch has selected by.
    indexes: Vec<FieldChangeIndex>,
    /// Locked for the duration of a backfill.
    pub(super) backfill_failures: Arc<Mutex<BackfillFailures>>,
}

/// The latest revisions from which a backfill has failed. It is not tried again from these or earlier ones.
#[derive(Debug, Default)]
pub(super) struct BackfillFailures {
    pub(super) index: Revision,
    pub(super) changes: Revision,
}

impl ChangeHistory {
    /// Creates an empty history that starts after `revision`.
    pub(super) fn starting_after(revision: Revision) -> Self {
        Self { evicted_through: revision, listed_at: revision, ..Self::default() }
    }

    /// Appends a change, and passes the changes that are evicted to stay within `budget` to `on_evict`.
    pub(super) fn push(
        &mut self,
        change: ObjectChange,
        budget: usize,
        mut on_evict: impl FnMut(ObjectChange),
    ) {
        self.indexes.retain(|index| !index.is_oversized());
        for index in &mut self.indexes {
            index.record(&change);
        }

        self.bytes += change.size();
        self.changes.push_back(change);
        while self.bytes > budget && self.changes.len() > 1 {
            self.evict_oldest(&mut on_evict);
        }
    }

    /// Evicts the oldest changes until at most `bytes` are left.
    pub(super) fn shrink_to(&mut self, bytes: usize, mut on_evict: impl FnMut(ObjectChange)) {
        while self.bytes > bytes && !self.changes.is_empty() {
            self.evict_oldest(&mut on_evict);
        }
    }

    /// Extends the history back to `after` if it then stays within `budget`, and returns whether it did. `changes`
    /// must be all changes after that revision, up to the history's start.
    pub(super) fn backfill(&mut self, after: Revision, changes: Vec<ObjectChange>, budget: usize) -> bool {
        // Of a revision with several changes, only some may have been evicted.
        let is_partly_evicted =
            self.changes.front().is_some_and(|first| first.revision <= self.evicted_through);
        let bytes = self.bytes + changes.iter().map(ObjectChange::size).sum::<usize>();
        if after >= self.evicted_through || is_partly_evicted || bytes > budget {
            return false;
        }

        for change in changes.into_iter().rev() {
            self.changes.push_front(change);
        }
        self.bytes = bytes;
        self.evicted_through = after;

        // An index that now covers less than the history is rebuilt on its next use.
        self.indexes.retain(|index| index.start <= after);
        true
    }

    /// Returns a revision from which a watch gets the same events as from `after`: the history's end if an index
    /// shows that it has missed nothing, or else `after`.
    pub(super) fn skip_unrelated(&mut self, filter: &ObjectFilter, after: Revision) -> Revision {
        let Some((field, value)) = filter.exact_field() else { return after };
        if self.since(after).is_ok_and(|mut missed| missed.nth(MAX_SCANNED_CHANGES).is_none()) {
            return after;
        }

        if self.field_index(&filter.kind, field).is_unchanged(value, after) { self.end() } else { after }
    }

    /// Returns whether a watch can start after a revision without reading the store.
    pub(super) fn can_resume(&mut self, filter: &ObjectFilter, after: Revision) -> bool {
        self.skip_unrelated(filter, after) >= self.evicted_through
    }

    /// Returns the index of a field, which is built on first use.
    pub(super) fn field_index(&mut self, kind: &Arc<Kind>, field: &str) -> &mut FieldChangeIndex {
        let existing = self.indexes.iter().position(|index| index.field == field);
        let at = existing.unwrap_or_else(|| {
            let mut index = FieldChangeIndex::new(kind, field, self.evicted_through);
            for change in &self.changes {
                index.record(change);
            }
            self.indexes.push(index);
            self.indexes.len() - 1
        });
        &mut self.indexes[at]
    }

    /// Evicts expired changes from the history. Otherwise the last changes of a burst of writes would keep
    /// the heap fragmented, and its memory could not be released.
    pub(super) fn evict_old(&mut self, now: Instant, mut on_evict: impl FnMut(ObjectChange)) {
        if let Some((since, old)) = self.checkpoint {
            if now < since + MIN_RETENTION {
                return;
            }
            while self.changes.len() > MIN_CHANGES
                && self.changes.front().is_some_and(|first| first.revision <= old)
            {
                self.evict_oldest(&mut on_evict);
            }
            self.changes.shrink_to(2 * self.changes.len());
        }
        self.checkpoint = self.changes.back().map(|last| (now, last.revision));
    }

    /// Returns the revision after which the history holds all changes.
    pub(super) fn start(&self) -> Revision {
        self.evicted_through
    }

    /// Returns a revision after which the cache has seen no change.
    pub(super) fn end(&self) -> Revision {
        self.last_revision().unwrap_or(self.evicted_through)
    }

    /// Returns the revision of the latest change.
    pub(super) fn last_revision(&self) -> Option<Revision> {
        self.changes.back().map(|change| change.revision)
    }

    /// Returns all changes after `revision`, or `Expired` if some were evicted.
    pub(super) fn since(&self, revision: Revision) -> Result<impl Iterator<Item = &ObjectChange>> {
        if revision < self.evicted_through {
            return Err(Error::Expired(format!(
                "too old resource version: {revision} ({})",
                self.evicted_through
            )));
        }
        Ok(self.changes.range(self.changes.partition_point(|change| change.revision <= revision)..))
    }

    fn evict_oldest(&mut self, on_evict: &mut impl FnMut(ObjectChange)) {
        if let Some(oldest) = self.changes.pop_front() {
            self.bytes = self.bytes.saturating_sub(oldest.size());
            self.evicted_through = oldest.revision;
            on_evict(oldest);
        }
    }
}
