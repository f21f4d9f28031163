//! Replays changes from the store, for a watch that starts before the cache's in-memory history.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube_api_schema::error::{Error, Result};
use kube_store::{RangeRequest, Revision, WatchRequest};
use tokio::sync::OwnedSemaphorePermit;

use super::change::ObjectChange;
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

impl WatchCache {
    /// Starts a watch after a revision, replaying from the store any changes that the cache no longer holds.
    pub async fn watch_after(
        &self,
        filter: ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Result<CacheWatcher> {
        let expired = match self.watch(filter.clone(), WatchStart::After(after), bookmarks) {
            Err(expired @ Error::Expired(_)) if self.0.replay_bytes > 0 => expired,
            other => return other,
        };
        if let Some(watcher) = self.watch_if_unchanged(&filter, after, bookmarks).await {
            return Ok(watcher);
        }
        let Some((budget, permit)) = self.replay_budget(&filter) else { return Err(expired) };
        let mut watcher = self.watch(filter.clone(), WatchStart::Now, bookmarks)?;
        // Replay only up to the revision of the last cached change, because the store's watch reports no
        // other revision unless asked. The watcher receives later changes from the cache.
        let last = self.0.state.lock().history.last_revision();
        let Some(last) = last.filter(|last| *last > after) else { return Err(expired) };
        let mut remaining = budget;
        let replayed =
            tokio::time::timeout(READY_TIMEOUT, self.replay(&filter, after, last, &mut remaining)).await;
        if let Some(permit) = permit {
            let scanned = ((last - after) as f64 / FULL_COOLDOWN_REVISIONS).min(1.0);
            release_after_cooldown(permit, scanned.max(1.0 - remaining as f64 / budget as f64));
        }
        let mut missed = replayed.ok().flatten().ok_or(expired)?;
        missed.retain(|delivery| delivery.revision() <= watcher.revision);
        watcher.set_initial(missed);
        Ok(watcher)
    }

    /// Starts a watch on a single object if it has not changed since `after`. This covers most kubelet
    /// watches after a restart.
    async fn watch_if_unchanged(
        &self,
        filter: &ObjectFilter,
        after: Revision,
        bookmarks: bool,
    ) -> Option<CacheWatcher> {
        let (_, name) =
            filter.exact_field().filter(|(field, name)| *field == "metadata.name" && !name.contains('/'))?;
        let key = [&filter.prefix, name.as_bytes()].concat();
        let watcher = self.watch(filter.clone(), WatchStart::Now, bookmarks).ok()?;
        self.entry(&key).filter(|entry| entry.revision() <= after)?;
        // Check that the start revision is not compacted. After a restore from backup, the store compacts the
        // revisions at which the client may have seen different data.
        self.0.store.range(RangeRequest::key(key).at_revision(after).count_only()).await.ok()?;
        Some(watcher)
    }

    /// Returns the byte limit for replaying changes from the store, with a concurrency permit if one is
    /// needed, or `None` if a relist is cheaper.
    fn replay_budget(&self, filter: &ObjectFilter) -> Option<(usize, Option<OwnedSemaphorePermit>)> {
        let (held, history_bytes) = {
            let state = self.0.state.lock();
            (state.cached_bytes(), state.history.bytes)
        };
        if held == 0 || filter.exact_field().is_none() {
            return Some((self.0.replay_bytes.max(held), None));
        }
        // A replay from the store reads more bytes than the in-memory history holds, so it cannot succeed
        // with a smaller limit.
        let budget = Some(self.0.replay_bytes).filter(|budget| *budget > history_bytes)?;
        Some((budget, Some(Arc::clone(&self.0.field_watch_replays).try_acquire_owned().ok()?)))
    }

    /// Reads the changes after `after` up to `last` from the store. Returns `None` if they are
    /// compacted or exceed `budget` bytes. If they fit, they also extend the in-memory history, because after a
    /// restart thousands of watches resume from about the same revision.
    async fn replay(
        &self,
        filter: &ObjectFilter,
        after: Revision,
        last: Revision,
        budget: &mut usize,
    ) -> Option<VecDeque<WatchMessage>> {
        let (lists, history_budget) = {
            let state = self.0.state.lock();
            (state.list_count(), state.history_budget(self.0.history_bytes))
        };
        let request = WatchRequest::prefix(self.0.prefix.clone()).from_revision(after + 1).with_prev();
        let mut stream = self.0.store.watch(request).await.ok()?;
        let mut missed = VecDeque::new();
        let mut revision = after;
        let mut all = Some(Vec::new());
        let mut all_bytes = 0;
        while revision < last {
            // A built-in store always has its history ready, so nothing else would yield during a long replay.
            tokio::task::coop::consume_budget().await;
            let response = stream.next().await?.ok()?;
            revision = response.revision;
            for event in response.events {
                *budget = budget
                    .checked_sub(event.prev.as_ref().unwrap_or(&event.kv).bytes().max(event.kv.bytes()))?;
                let change =
                    ObjectChange::from_event_with_prev(event, revision, |kv| self.intern_entry(kv)).ok()?;
                let Some(change) = change else { continue };
                let watch_event = filter.event_type(&change).map(|view| change.to_watch_event(view));
                missed.extend(watch_event.map(WatchMessage::Change));
                all_bytes += change.entry.size();
                match &mut all {
                    Some(all) if all_bytes <= history_budget => all.push(change),
                    _ => all = None,
                }
            }
        }
        let mut state = self.0.state.lock();
        // After a relist, the store may be a restored one.
        if let Some(all) = all.filter(|_| state.list_count() == lists) {
            state.history.backfill(after, all, history_budget);
        }
        Some(missed)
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
