//! Replays changes from the store, for a watch that starts before the cache's in-memory history.

mod backfill;
mod store_changes;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_store::Revision;
use tokio::sync::OwnedSemaphorePermit;

use super::filter::ObjectFilter;
use super::handle::{READY_TIMEOUT, WatchCache};
use super::state::WatchStart;
use super::watcher::{CacheWatcher, WatchMessage};

/// A cache that can replay from the store keeps only 1/16 of its history budget in memory.
pub(super) const IN_MEMORY_HISTORY_DIVISOR: usize = 16;
/// The maximum number of concurrent replays for watches that select one field value. Each replay reads all
/// changes of the resource, and after a restart every kubelet has dozens of such watches. The rest get 410
/// Gone and relist, which the field index makes cheap.
pub(super) const MAX_FIELD_WATCH_REPLAYS: usize = 2;
/// How long a watch with a field selector keeps its replay permit after replaying the maximum number of
/// bytes, so that thousands of consecutive replays do not monopolize the CPU.
const FIELD_WATCH_COOLDOWN: Duration = Duration::from_secs(4);
/// The number of revisions whose scan costs about as much as a replay of the maximum number of bytes. The store
/// scans the revisions of all resources.
const FULL_COOLDOWN_REVISIONS: f64 = 500_000.0;

/// The resources that one replay may use.
struct ReplayBudget {
    /// The limit for the changes that are read from the store.
    bytes: usize,
    /// One of the [`MAX_FIELD_WATCH_REPLAYS`] permits, if the watch needs one.
    permit: Option<OwnedSemaphorePermit>,
}

impl WatchCache {
    /// Starts a watch after a revision, replaying from the store any changes that the cache no longer holds.
    /// Fails with `Expired` if the watch might miss a change.
    pub async fn watch_after(
        &self,
        filter: ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Result<CacheWatcher> {
        self.reject_future_revision(after).await?;

        match self.watch_from_memory(&filter, after, bookmarks) {
            Err(expired @ Error::Expired(_)) if self.0.source.is_none() => {
                let lists = self.0.state.lock().list_count();
                let watcher = Box::pin(self.watch_from_store(&filter, after, bookmarks)).await;

                match watcher {
                    // After a relist, the store may be a restored one.
                    Some(watcher) if self.0.state.lock().list_count() == lists => Ok(watcher),
                    _ => Err(expired),
                }
            }
            other => other,
        }
    }

    /// Fails if the store has not reached a revision, as after a restore that has not raised its revision.
    /// Waiting for it, as upstream does, would hide all changes until then from the client.
    async fn reject_future_revision(&self, after: Revision) -> Result<()> {
        if after <= self.revision() {
            return Ok(());
        }

        match tokio::time::timeout(READY_TIMEOUT, self.check_revision(after)).await {
            Ok(Ok(()) | Err(kube_store::Error::Compacted { .. })) => Ok(()),
            Ok(Err(kube_store::Error::FutureRevision { .. })) => {
                Err(Error::Expired(format!("resource version {after} is newer than the store's")))
            }
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(Error::Unavailable("the store does not respond".to_owned())),
        }
    }

    fn watch_from_memory(
        &self,
        filter: &ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Result<CacheWatcher> {
        let mut state = self.0.state.lock();
        let start = WatchStart::After(state.history.skip_unrelated(filter, after));
        state.watch(filter.clone(), start, bookmarks, self.0.queue_limits)
    }

    /// Starts a watch from before the history, in the cheapest way that applies. Returns `None` if none does, in
    /// which case the client gets the history's `Expired` error and relists, whatever the cause.
    async fn watch_from_store(
        &self,
        filter: &ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Option<CacheWatcher> {
        let precedes_list = after < self.0.state.lock().history.listed_at;
        let has_relisted = self.0.state.lock().has_relisted();
        // The store may have been restored before a relist, so its earlier changes cannot be trusted then.
        let may_read = if precedes_list { !has_relisted } else { self.0.replay_bytes > 0 };
        if !may_read {
            return None;
        }

        if let Some(watcher) = self.watch_if_unchanged(filter, after, bookmarks).await {
            return Some(watcher);
        }

        if precedes_list {
            self.backfill(filter, after).await;
            if let Ok(watcher) = self.watch_from_memory(filter, after, bookmarks) {
                return Some(watcher);
            }
        }

        self.watch_with_replay(filter, after, bookmarks).await
    }

    /// Starts a watch on a single object if it has not changed since `after`. This covers most kubelet
    /// watches after a restart.
    async fn watch_if_unchanged(
        &self,
        filter: &ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Option<CacheWatcher> {
        let (field, name) = filter.exact_field()?;
        if field != "metadata.name" || name.contains('/') {
            return None;
        }

        // The watch starts first, so that a change after the check is not missed.
        let key = [&filter.prefix, name.as_bytes()].concat();
        let watcher = self.watch(filter.clone(), WatchStart::Now, bookmarks).ok()?;
        if self.entry(&key)?.revision() > after {
            return None;
        }

        // Check that the start revision is not compacted. After a restore from backup, the store compacts the
        // revisions at which the client may have seen different data.
        self.check_revision(after).await.ok()?;
        Some(watcher)
    }

    /// Returns the budget for replaying changes from the store, or `None` if a relist is cheaper.
    fn replay_budget(&self, filter: &ObjectFilter) -> Option<ReplayBudget> {
        if self.0.replay_bytes == 0 {
            return None;
        }

        let state = self.0.state.lock();
        let list_bytes = state.cached_bytes();
        let history_bytes = state.history.bytes;
        drop(state);

        // Only the field index makes a relist cheap, and it needs cached objects and a field value. Any other
        // watch may replay as many bytes as a full list has.
        if list_bytes == 0 || filter.exact_field().is_none() {
            return Some(ReplayBudget { bytes: self.0.replay_bytes.max(list_bytes), permit: None });
        }

        // A replay from the store reads more bytes than the in-memory history holds, so it cannot succeed
        // with a smaller limit.
        if self.0.replay_bytes <= history_bytes {
            return None;
        }
        let permit = Arc::clone(&self.0.field_watch_replays).try_acquire_owned().ok()?;
        Some(ReplayBudget { bytes: self.0.replay_bytes, permit: Some(permit) })
    }

    /// Starts a watch whose missed changes are read from the store for it alone.
    async fn watch_with_replay(
        &self,
        filter: &ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Option<CacheWatcher> {
        let ReplayBudget { bytes: budget, permit } = self.replay_budget(filter)?;

        // The live watch starts first, so that the replay can end where it begins.
        let mut watcher = self.watch(filter.clone(), WatchStart::Now, bookmarks).ok()?;
        let through = self.0.state.lock().history.end().min(watcher.revision);

        let mut missed = VecDeque::new();
        let mut remaining = budget;
        let read = self.read_changes(after, through, &mut remaining, |change| {
            if let Some(view) = filter.event_type(&change) {
                missed.push_back(WatchMessage::Change(change.to_watch_event(view)));
            }
        });
        let result = tokio::time::timeout(READY_TIMEOUT, read).await;

        // The cooldown follows the larger of the two costs, which a failed replay has had too.
        if let Some(permit) = permit {
            let scanned_fraction = ((through - after) as f64 / FULL_COOLDOWN_REVISIONS).min(1.0);
            let read_fraction = 1.0 - remaining as f64 / budget as f64;
            release_after_cooldown(permit, scanned_fraction.max(read_fraction));
        }

        match result {
            Ok(Ok(())) => {
                watcher.set_initial(missed);
                Some(watcher)
            }
            Ok(Err(error)) => {
                tracing::debug!(after, %error, "failed to replay a watch, so its client must relist");
                None
            }
            Err(_elapsed) => {
                tracing::debug!(after, "timed out replaying a watch, so its client must relist");
                None
            }
        }
    }
}

/// Delays the release of a replay's concurrency permit by `fraction` of [`FIELD_WATCH_COOLDOWN`]. Small
/// replays release it immediately.
fn release_after_cooldown(permit: OwnedSemaphorePermit, fraction: f64) {
    if fraction > 1.0 / IN_MEMORY_HISTORY_DIVISOR as f64 {
        tokio::spawn(async move {
            tokio::time::sleep(FIELD_WATCH_COOLDOWN.mul_f64(fraction)).await;
            drop(permit);
        });
    }
}
