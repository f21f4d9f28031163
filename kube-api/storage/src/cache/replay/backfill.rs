//! Extends the history to before the cache's first list. After a restart, thousands of watches resume from about
//! the same revision, so they share one read of the store.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use kube_api_schema::error::Result;
use kube_store::Revision;
use tokio::time::timeout;

use super::store_changes::expired;
use crate::cache::filter::ObjectFilter;
use crate::cache::handle::{READY_TIMEOUT, WatchCache};
use crate::cache::history::{BackfillFailures, FieldChangeIndex};

/// The time limit of a backfill. It may outlast the watch that started it, because later ones need it too.
const BACKFILL_TIMEOUT: Duration = Duration::from_secs(30);

impl WatchCache {
    /// Tries to load what a watch needs to resume from memory. One backfill runs at a time.
    pub(super) async fn backfill(&self, filter: &ObjectFilter, after: Revision) {
        let cache = self.clone();
        let filter = filter.clone();
        let failures = Arc::clone(&self.0.state.lock().history.backfill_failures);

        // An in-process client may stop polling, so a task holds the lock.
        let task = tokio::spawn(async move {
            if let Ok(mut failures) = timeout(READY_TIMEOUT, failures.lock()).await {
                cache.backfill_locked(&filter, after, &mut failures).await;
            }
        });
        // The outcome is not needed: the caller looks at the history again, and the task logs its failures.
        _ = timeout(READY_TIMEOUT, task).await;
    }

    /// Extends the field's index first, and the changes only if the watch still cannot resume. Another watch's
    /// backfill may have made both unnecessary while this one waited for the lock.
    async fn backfill_locked(&self, filter: &ObjectFilter, after: Revision, failures: &mut BackfillFailures) {
        let kind = &filter.kind.kind;
        let is_needed = || !self.0.state.lock().history.can_resume(filter, after);

        if let Some((field, _)) = filter.exact_field()
            && after > failures.index
            && is_needed()
            && let Err(error) = self.backfill_index(filter, field, after).await
        {
            tracing::info!(%kind, field, after, %error, "failed to backfill a watch cache index");
            failures.index = after;
        }

        if after > failures.changes
            && is_needed()
            && let Err(error) = self.backfill_changes(after).await
        {
            tracing::info!(%kind, after, %error, "failed to backfill the watch cache history");
            failures.changes = after;
        }
    }

    /// Extends a field's index, which keeps no objects and so can reach back further than the changes.
    async fn backfill_index(&self, filter: &ObjectFilter, field: &str, after: Revision) -> Result<()> {
        let through = self.0.state.lock().history.field_index(&filter.kind, field).start;
        if through <= after {
            return Ok(());
        }

        let list_bytes = self.0.state.lock().cached_bytes();
        let mut budget = list_bytes.max(self.0.replay_bytes).max(self.0.history_bytes);
        let mut earlier = FieldChangeIndex::new(&filter.kind, field, after);
        let read = self.read_changes(after, through, &mut budget, |change| earlier.record(&change));
        timeout(BACKFILL_TIMEOUT, read).await.map_err(|_| expired("reading the store timed out"))??;

        let mut state = self.0.state.lock();
        if !state.is_from_initial_list() {
            return Err(expired("the cache has relisted"));
        }
        state.history.field_index(&filter.kind, field).prepend(earlier, through);
        Ok(())
    }

    async fn backfill_changes(&self, after: Revision) -> Result<()> {
        let through = self.0.state.lock().history.start();
        let budget = self.0.state.lock().history_budget(self.0.history_bytes);
        let used = self.0.state.lock().history.bytes;
        let mut free = budget.checked_sub(used).ok_or_else(|| expired("the history is full"))?;

        let mut changes = Vec::new();
        let read = self.read_changes(after, through, &mut free, |change| changes.push(change));
        timeout(BACKFILL_TIMEOUT, read).await.map_err(|_| expired("reading the store timed out"))??;

        let mut state = self.0.state.lock();
        // A relist or an eviction during the read would leave a gap between these changes and the history.
        let is_adjacent = state.is_from_initial_list() && state.history.start() == through;
        if !is_adjacent || !state.history.backfill(after, changes, budget) {
            return Err(expired("the history is full or has advanced"));
        }
        Ok(())
    }
}
