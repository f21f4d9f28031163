//! The recent changes of a resource, which let a watch start from a past resourceVersion.

use std::collections::VecDeque;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_store::Revision;
use tokio::time::Instant;

use super::change::ObjectChange;

/// The minimum time that a change is kept if the byte limit allows. Matches how long a store keeps revisions
/// before compaction.
const MIN_RETENTION: Duration = Duration::from_secs(300);
/// The number of most recent changes that are kept regardless of age, as upstream.
const MIN_CHANGES: usize = 100;

#[derive(Debug, Default)]
pub(super) struct ChangeHistory {
    changes: VecDeque<ObjectChange>,
    pub(super) bytes: usize,
    /// Changes up to this revision have been evicted.
    evicted_through: Revision,
    /// A point in time and the latest revision at that time, used to determine which changes are old enough
    /// to evict.
    checkpoint: Option<(Instant, Revision)>,
}

impl ChangeHistory {
    /// Creates an empty history that starts after `revision`.
    pub(super) fn starting_after(revision: Revision) -> Self {
        Self { evicted_through: revision, ..Self::default() }
    }

    /// Appends a change, and passes the changes that are evicted to stay within `budget` to `on_evict`.
    pub(super) fn push(
        &mut self,
        change: ObjectChange,
        budget: usize,
        mut on_evict: impl FnMut(ObjectChange),
    ) {
        self.bytes += change.entry.size();
        self.changes.push_back(change);
        while self.bytes > budget && self.changes.len() > 1 {
            self.evict_oldest(&mut on_evict);
        }
    }

    /// Extends the history back to `after`, if it then stays within `budget`. `changes` must be all changes after
    /// that revision, up to one in the history.
    pub(super) fn backfill(&mut self, after: Revision, mut changes: Vec<ObjectChange>, budget: usize) {
        let gap_end = self.evicted_through;
        // Of a revision with several changes, only some may have been evicted.
        let is_partly_evicted = self.changes.front().is_some_and(|first| first.revision <= gap_end);
        if after >= gap_end || is_partly_evicted || changes.last().is_none_or(|last| last.revision < gap_end)
        {
            return;
        }
        changes.retain(|change| change.revision <= gap_end);
        let bytes = self.bytes + changes.iter().map(|change| change.entry.size()).sum::<usize>();
        if bytes <= budget {
            changes.into_iter().rev().for_each(|change| self.changes.push_front(change));
            self.bytes = bytes;
            self.evicted_through = after;
        }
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
            self.bytes = self.bytes.saturating_sub(oldest.entry.size());
            self.evicted_through = oldest.revision;
            on_evict(oldest);
        }
    }
}
