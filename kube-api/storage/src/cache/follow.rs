//! The task that keeps the cache in sync by listing and watching the store, like upstream's reflector.

#[cfg(test)]
mod tests;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::{FutureExt, StreamExt, TryFutureExt};
use kube_api_schema::error::{Error, Result};
use kube_shared_base::Outage;
use kube_store::{
    KeyValue, RangeContent, RangeRequest, RangeResponse, Revision, WatchRequest, WatchResponse, WatchStream,
};
use tokio::time::Instant;

use super::bookmarks::BookmarkBatchTimer;
use super::change::ObjectChange;
use super::entry::CacheEntry;
use super::fill::{PACK_BATCH_SIZE, pack_timer};
use super::handle::{MIN_READY_REVISION, NOT_LISTED, WatchCacheInner};

/// The initial and maximum backoff before reconnecting to the store.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

impl WatchCacheInner {
    pub(super) async fn run_reflector(&self) {
        let mut backoff = INITIAL_BACKOFF;
        // A cache that has not listed yet has nothing to resume.
        let mut relist_at = NOT_LISTED;
        let mut outage = Outage::default();
        loop {
            let result = match catch_panic(self.list_and_watch(&mut relist_at, &mut outage)).await {
                Ok(result) => result,
                Err(panic) => {
                    // A change may be half applied, so the watch must not resume.
                    relist_at = self.state.lock().revision;
                    Err(panic)
                }
            };

            let was_connected = self.state.lock().mark_disconnected();
            if was_connected {
                backoff = INITIAL_BACKOFF;
            }
            if let Err(error) = result {
                self.report_error(error, &mut outage);
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Logs an error, and passes it to waiting readers if a retry will not help.
    fn report_error(&self, error: Error, outage: &mut Outage) {
        if matches!(error, Error::Unreadable(_)) {
            outage.failed(&format!("read the stored {} objects", self.kind.kind), &error);
            self.last_error.send_replace(Some(error));
        } else {
            outage.unreachable("watch the store", &error);
        }
    }

    /// Resumes the store watch or relists, and then watches until the stream ends. A cache that is at the
    /// revision `relist_at` relists without trying to resume.
    async fn list_and_watch(&self, relist_at: &mut Revision, outage: &mut Outage) -> Result<()> {
        let revision = self.state.lock().revision;
        let resumed = if revision == *relist_at { None } else { self.resume(revision).await? };
        // The watch is resumed only once from each revision, because the same error might recur.
        *relist_at = revision;

        let (stream, start_revision) = match resumed {
            Some(stream) => (stream, revision),
            None => self.timed_relist().await?,
        };
        outage.recovered();
        *self.progress.lock() = Some(stream.progress());
        let revision = self.state.lock().revision;
        self.revision.send_replace(revision);
        self.process_watch(stream, start_revision).await
    }

    fn watch_request(&self) -> WatchRequest {
        WatchRequest {
            prev_kv: self.is_history_only,
            ..WatchRequest::prefix(self.prefix.clone()).with_progress()
        }
    }

    /// Reads a key range from the store. A store revision older than this server's writes means that the
    /// store was restored from a backup, so the writes that the watch has not delivered are discarded.
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let written = self.state.lock().pending_writes.newest_revision();
        let range = self.store.range(request).await?;
        if range.revision < written {
            self.state.lock().pending_writes.discard_all(range.revision);
        }
        Ok(range)
    }

    /// Resumes the watch where the last one ended, so that clients need not relist. Returns `None` if the
    /// store has compacted that revision or held different objects at it, as after a restore from backup.
    async fn resume(&self, revision: Revision) -> Result<Option<WatchStream>> {
        let all = RangeRequest::prefix(self.prefix.clone());
        let then = RangeRequest { revision: Some(revision), content: RangeContent::KeysOnly, ..all };
        match self.range(then).await {
            Ok(then) if self.state.lock().matches_exactly(&then.kvs) => {
                let stream = self.store.watch(self.watch_request().from_revision(revision + 1)).await?;
                self.state.lock().mark_connected();
                Ok(Some(stream))
            }
            Ok(_) => {
                tracing::debug!(kind = %self.kind.kind, revision, "the store's objects differ, so the watch cache relists");
                Ok(None)
            }
            // The watch may still resume once the store is reachable.
            Err(error @ Error::Unavailable(_)) => Err(error),
            Err(error) => {
                tracing::debug!(kind = %self.kind.kind, revision, %error, "failed to resume, so the watch cache relists");
                Ok(None)
            }
        }
    }

    async fn timed_relist(&self) -> Result<(WatchStream, Revision)> {
        let started = Instant::now();
        let result = self.relist().await;
        if result.is_ok() {
            self.activity.initializations.observe(started.elapsed().as_secs_f64());
        } else {
            self.activity.initialization_errors.fetch_add(1, Relaxed);
        }
        result
    }

    /// Relists all objects, and returns a new watch and the revision of the list.
    async fn relist(&self) -> Result<(WatchStream, Revision)> {
        // List and watch concurrently, because startup waits for many caches. Events that the list already
        // covers are skipped.
        let list = self.range(RangeRequest::prefix(self.prefix.clone()));
        let watch = self.store.watch(self.watch_request());
        let (range, mut stream) = tokio::try_join!(list, watch.map_err(Error::from))?;
        if range.revision < stream.revision() {
            stream = self.store.watch(self.watch_request().from_revision(range.revision + 1)).await?;
        }
        // Some stores report revision 0 when empty, which would mean that the cache is not ready.
        self.fill(range.revision.max(MIN_READY_REVISION), range.kvs).await?;
        Ok((stream, range.revision))
    }

    async fn process_watch(&self, mut stream: WatchStream, listed: Revision) -> Result<()> {
        let mut bookmarks = tokio::time::interval(self.bookmark_interval);
        let progress = stream.progress();
        let mut is_bookmark_due = false;
        let mut batches = BookmarkBatchTimer::new(self.bookmark_interval);
        let mut packing = pack_timer();
        let mut is_packed = self.state.lock().pack_listed(PACK_BATCH_SIZE);
        loop {
            tokio::select! {
                response = stream.next() => {
                    let Some(response) = response.transpose()? else { return Ok(()) };
                    // The watch began beside the list, which may already cover its first events.
                    if response.revision <= listed && !response.events.is_empty() {
                        continue;
                    }

                    self.apply_response(response)?;
                    if is_bookmark_due {
                        is_bookmark_due = false;
                        batches.after_batch(self.state.lock().start_bookmarks());
                    }
                }
                _ = packing.tick(), if !is_packed => is_packed = self.state.lock().pack_listed(PACK_BATCH_SIZE),
                () = batches.due() => batches.after_batch(self.state.lock().continue_bookmarks()),
                _ = bookmarks.tick() => {
                    is_bookmark_due = true;
                    self.state.lock().evict_old_changes(Instant::now());
                    progress.request();
                }
            }
        }
    }

    fn apply_response(&self, response: WatchResponse) -> Result<()> {
        let received = Instant::now();
        let events = response.events.len();
        let mut state = self.state.lock();
        for event in response.events {
            self.undecodable.lock().remove(&event.kv.key);
            let change = if self.is_history_only {
                ObjectChange::from_event_with_prev(event, response.revision, |kv| self.decode_entry(kv))?
            } else {
                let previous = state.get(&event.kv.key).cloned();
                ObjectChange::from_event(event, response.revision, previous, |kv| self.decode_entry(kv))
            };
            if let Some(change) = change {
                state.apply(change, self.history_bytes);
            }
        }
        state.advance_to(response.revision);
        let revision = state.revision;

        // Enforcing the budget may lock any cache, including this one.
        drop(state);
        self.budget.enforce();
        self.publish_revision(revision);

        let elapsed = received.elapsed().as_secs_f64();
        for _ in 0..events {
            self.activity.dispatches.observe(elapsed);
        }
        if events == 0 {
            self.activity.bookmarks.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    pub(super) fn decode_entry(
        &self,
        KeyValue { key, value, mod_revision, .. }: KeyValue,
    ) -> Option<Arc<CacheEntry>> {
        match CacheEntry::new(&self.kind, key.clone(), value, mod_revision) {
            Ok(entry) => Some(Arc::new(entry)),
            Err(error) => {
                tracing::error!(?key, %error, "failed to decode stored object, so lists and watches omit it");
                self.undecodable.lock().insert(key);
                self.activity.decode_errors.fetch_add(1, Relaxed);
                None
            }
        }
    }
}

/// Turns a panic into an error, after which a cache lists again. Without its task, it would be stale for good.
pub(super) async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|_| Error::internal("the watch cache has panicked"))
}
