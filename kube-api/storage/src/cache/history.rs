//! The recent changes of a kind, from which a watch can start in the past.

use std::collections::VecDeque;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_store::Revision;
use tokio::time::Instant;

use super::change::Change;

/// How long a change is kept at least while there is room, which is as long as a store keeps it.
const KEPT: Duration = Duration::from_secs(300);
/// So many are kept however old they are, as upstream.
const LAST: usize = 100;

#[derive(Debug, Default)]
pub(super) struct History {
    changes: VecDeque<Change>,
    pub(super) bytes: usize,
    /// Changes up to this one are forgotten.
    forgotten: Revision,
    /// A moment, and how far the changes were then.
    mark: Option<(Instant, Revision)>,
}

impl History {
    /// One that knows nothing up to a revision.
    pub(super) fn after(revision: Revision) -> Self {
        Self { forgotten: revision, ..Self::default() }
    }

    /// Adds a change, and hands on those that it pushes out.
    pub(super) fn push(&mut self, change: Change, budget: usize, mut forgotten: impl FnMut(Change)) {
        self.bytes += change.entry.size();
        self.changes.push_back(change);
        while self.bytes > budget && self.changes.len() > 1 {
            self.forget(&mut forgotten);
        }
    }

    /// Forgets what is old. The last changes of a burst lie all over the memory that it took, none of which could be given back.
    pub(super) fn age(&mut self, now: Instant, mut forgotten: impl FnMut(Change)) {
        if let Some((since, old)) = self.mark {
            if now < since + KEPT {
                return;
            }
            while self.changes.len() > LAST && self.changes.front().is_some_and(|first| first.revision <= old)
            {
                self.forget(&mut forgotten);
            }
            self.changes.shrink_to(2 * self.changes.len());
        }
        self.mark = self.changes.back().map(|last| (now, last.revision));
    }

    /// The revision of the last change.
    pub(super) fn last(&self) -> Option<Revision> {
        self.changes.back().map(|change| change.revision)
    }

    /// All changes after a revision.
    pub(super) fn since(&self, revision: Revision) -> Result<impl Iterator<Item = &Change>> {
        if revision < self.forgotten {
            return Err(Error::Expired(format!("too old resource version: {revision} ({})", self.forgotten)));
        }
        Ok(self.changes.range(self.changes.partition_point(|change| change.revision <= revision)..))
    }

    fn forget(&mut self, forgotten: &mut impl FnMut(Change)) {
        if let Some(oldest) = self.changes.pop_front() {
            self.bytes = self.bytes.saturating_sub(oldest.entry.size());
            self.forgotten = oldest.revision;
            forgotten(oldest);
        }
    }
}
