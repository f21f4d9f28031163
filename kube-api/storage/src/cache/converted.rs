//! A watch cache in another API version, for kinds that need a converter such as a conversion webhook.
//!
//! A task watches the source cache and converts changes in batches, in order. They become visible once
//! converted. The source cache does not wait, and terminates this watch if it falls too far behind. While the
//! converter fails, readers that wait for a revision get its error and trigger an immediate retry. Unchanged
//! objects are not converted again.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube_api_http::config::Config;
use kube_api_kinds::convert::{self, Converter};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::{nesting, object};
use kube_api_values::selector::{FieldSelector, LabelSelector};
use kube_store::Revision;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::sync::mpsc::error::TryRecvError;
use tokio_util::sync::CancellationToken;

use super::bookmarks::BookmarkBatchTimer;
use super::change::{ObjectChange, WatchEventType};
use super::entry::CacheEntry;
use super::filter::ObjectFilter;
use super::follow::catch_panic;
use super::handle::{MIN_READY_REVISION, WatchCache, WatchCacheInner};
use super::state::WatchStart;
use super::watcher::{CacheWatcher, WatchMessage};
use crate::store_lookup::StoreLookup;

/// How long a read request waits for objects to be converted to its API version. Slightly longer than a
/// converter's own timeout.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(35);
/// The initial and maximum backoff after a failed conversion, unless a reader triggers a retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The maximum number of objects that are decoded and converted in one batch.
const BATCH_SIZE: usize = 500;

/// The watch cache whose objects are converted to another API version, and the converter that does so.
#[derive(Debug)]
pub(super) struct ConversionSource {
    cache: WatchCache,
    converter: Arc<dyn Converter>,
    services: Arc<StoreLookup>,
    /// Notified by a waiting reader to retry a failed conversion immediately.
    retry: Notify,
}

/// A changed object and the type of its change.
type UnconvertedChange = (WatchEventType, Arc<CacheEntry>);

impl WatchCache {
    /// Starts a cache of the same objects in the API version of `kind`, which runs until `stop` is cancelled.
    pub fn start_converted(
        &self,
        kind: &Kind,
        converter: Arc<dyn Converter>,
        services: Arc<StoreLookup>,
        config: &Config,
        stop: CancellationToken,
    ) -> Self {
        // Use the source cache's selectable fields, so that an object that is identical in both API versions
        // can share its cache entry.
        let kind = Arc::new(Kind { fields: self.kind().fields.clone(), ..kind.clone() });
        let source = ConversionSource { cache: self.clone(), converter, services, retry: Notify::new() };
        let prefix = self.0.prefix.clone();
        let store = Arc::clone(&self.0.store);
        let shared = Arc::new_cyclic(|cache| {
            let memory = self.0.budget.open_account(cache.clone());
            WatchCacheInner::new(kind, prefix, store, config, memory, stop.clone(), Some(source))
        });
        let task = Arc::clone(&shared);
        tokio::spawn(async move {
            if let Some(source) = &task.source {
                stop.run_until_cancelled(task.follow_source(source)).await;
            }
        });
        Self(shared)
    }
}

impl ConversionSource {
    /// Waits until all changes up to `revision` are converted, or a conversion fails.
    pub(super) async fn wait_for(&self, shared: &WatchCacheInner, revision: Revision) -> Result<()> {
        // The future is boxed because the call is recursive: the converted cache waits for its source cache.
        Box::pin(async move {
            self.cache.wait_ready().await?;
            self.cache.wait_for(revision).await
        })
        .await?;
        let reached = shared.wait_for_revision(revision);
        self.retry.notify_one();
        let result = tokio::time::timeout(CONVERSION_TIMEOUT, reached).await;
        result.unwrap_or_else(|_| {
            let kind = &shared.kind;
            let reason = format!("conversion to {}, Kind={} takes too long", kind.api_version(), kind.kind);
            Err(Error::Conversion(reason))
        })
    }
}

impl WatchCacheInner {
    async fn follow_source(&self, source: &ConversionSource) {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            match catch_panic(self.list_and_convert(source)).await.flatten() {
                Ok(()) => backoff = INITIAL_BACKOFF,
                Err(error) => {
                    tracing::warn!(kind = %self.kind.kind, version = %self.kind.version, %error, "watch cache conversion failed");
                    self.last_error.send_replace(Some(error));
                    // A timeout only means that the backoff elapsed without a reader asking for a retry.
                    _ = tokio::time::timeout(backoff, source.retry.notified()).await;
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                }
            }
        }
    }

    /// Converts all current objects and then follows changes, until the source watch ends and changes may
    /// have been missed.
    async fn list_and_convert(&self, source: &ConversionSource) -> Result<()> {
        source.cache.wait_ready().await?;
        let everything = ObjectFilter {
            kind: Arc::clone(source.cache.kind()),
            prefix: self.prefix.clone(),
            labels: LabelSelector::default(),
            fields: FieldSelector::default(),
        };
        // The source's progress is read from its revision, so bookmarks would add nothing.
        let wants_bookmarks = false;
        let mut watcher = source.cache.watch(everything, WatchStart::Current, wants_bookmarks)?;
        let initial: Vec<UnconvertedChange> =
            std::iter::from_fn(|| watcher.next_initial()).filter_map(as_pending_change).collect();
        let entries = self.convert_uncached(source, initial).await?;

        let revision = watcher.revision.max(MIN_READY_REVISION);
        self.state.lock().reset(revision, entries);
        self.state.lock().pack_listed(usize::MAX);
        self.publish_revision(revision);
        self.convert_changes(source, watcher).await
    }

    /// Converts the entries that are not already cached at the same revision, and reuses the others.
    async fn convert_uncached(
        &self,
        source: &ConversionSource,
        entries: Vec<UnconvertedChange>,
    ) -> Result<Vec<Arc<CacheEntry>>> {
        let mut cached = Vec::with_capacity(entries.len());
        let mut new = Vec::new();
        for (kind, entry) in entries {
            let same = self
                .state
                .lock()
                .get(&entry.key)
                .filter(|cached| cached.revision() == entry.revision())
                .cloned();
            if same.is_none() {
                new.push((kind, entry));
            }
            cached.push(same);
        }

        // The converted entries fill the gaps, in order.
        let mut converted = self.convert(source, &new).await?.into_iter();
        Ok(cached.into_iter().filter_map(|cached| cached.or_else(|| converted.next())).collect())
    }

    async fn convert_changes(&self, source: &ConversionSource, mut watcher: CacheWatcher) -> Result<()> {
        let mut revisions = source.cache.0.revision.subscribe();
        let mut bookmarks = tokio::time::interval(self.bookmark_interval);
        let mut batches = BookmarkBatchTimer::new(self.bookmark_interval);
        let mut pending = VecDeque::new();
        let mut is_bookmark_due = false;
        loop {
            // Read the source cache's revision. All changes up to that revision are already in the watcher's queue.
            let revision = *revisions.borrow_and_update();
            let is_watching = drain_watcher(&mut watcher, &mut pending);
            if !is_watching {
                return Ok(());
            }

            // Later changes wait for the next round, because the queue may hold only part of their revision.
            let complete =
                pending.partition_point(|(_, entry): &UnconvertedChange| entry.revision() <= revision);
            let changes: Vec<UnconvertedChange> = pending.drain(..complete).collect();
            self.convert_and_apply(source, changes, revision).await?;

            if is_bookmark_due {
                is_bookmark_due = false;
                batches.after_batch(self.state.lock().start_bookmarks());
            }
            tokio::select! {
                changed = revisions.changed() => changed.map_err(Error::internal)?,
                () = batches.due() => batches.after_batch(self.state.lock().continue_bookmarks()),
                _ = bookmarks.tick() => {
                    is_bookmark_due = true;
                    self.state.lock().evict_old_changes(tokio::time::Instant::now());
                    source.cache.0.request_progress();
                }
            }
        }
    }

    /// Converts a batch of changes, and applies them together once all are converted.
    async fn convert_and_apply(
        &self,
        source: &ConversionSource,
        changes: Vec<UnconvertedChange>,
        revision: Revision,
    ) -> Result<()> {
        // A deletion reports the last converted object, so it needs no conversion.
        let new: Vec<UnconvertedChange> =
            changes.iter().filter(|(kind, _)| *kind != WatchEventType::Deleted).cloned().collect();
        let mut converted = self.convert(source, &new).await?.into_iter();

        let mut state = self.state.lock();
        for (kind, entry) in changes {
            let previous = state.get(&entry.key).cloned();
            let next = match (kind, &previous) {
                (WatchEventType::Deleted, Some(last)) => Some(Arc::new(last.with_revision(entry.revision()))),
                (WatchEventType::Deleted, None) => None,
                _ => converted.next(),
            };
            if let Some(next) = next {
                let change = ObjectChange { revision: entry.revision(), kind, entry: next, previous };
                state.apply(change, self.history_bytes);
            }
        }
        state.advance_to(revision);

        // Enforcing the budget may lock any cache, including this one.
        drop(state);
        self.budget.enforce();
        self.publish_revision(revision);
        Ok(())
    }

    async fn convert(
        &self,
        source: &ConversionSource,
        entries: &[UnconvertedChange],
    ) -> Result<Vec<Arc<CacheEntry>>> {
        let version = self.kind.api_version();
        let mut converted = Vec::with_capacity(entries.len());
        for batch in entries.chunks(BATCH_SIZE) {
            let mut objects: Vec<Value> = Vec::with_capacity(batch.len());
            for (_, entry) in batch {
                objects.push(nesting::parse(&entry.bytes()).map_err(Error::internal)?);
            }
            let objects =
                convert::convert_all(&*source.converter, objects, &version, &*source.services).await?;
            for ((_, entry), object) in batch.iter().zip(&objects) {
                converted.push(self.converted_entry(entry, object::encode(object)?)?);
            }
        }
        Ok(converted)
    }

    fn converted_entry(&self, entry: &Arc<CacheEntry>, converted: Bytes) -> Result<Arc<CacheEntry>> {
        if converted == entry.object().stored {
            return Ok(Arc::clone(entry));
        }
        CacheEntry::new(&self.kind, entry.key.clone(), converted, entry.revision()).map(Arc::new)
    }
}

fn as_pending_change(delivery: WatchMessage) -> Option<UnconvertedChange> {
    match delivery {
        WatchMessage::Change(event) => Some((event.kind, Arc::clone(&event.entry))),
        WatchMessage::Bookmark(_) => None,
    }
}

/// Moves all queued changes into `pending`. Returns false if the watch has ended, so that changes may be lost.
fn drain_watcher(watcher: &mut CacheWatcher, pending: &mut VecDeque<UnconvertedChange>) -> bool {
    loop {
        match watcher.try_next() {
            Ok(WatchMessage::Change(event)) => pending.push_back((event.kind, Arc::clone(&event.entry))),
            Ok(WatchMessage::Bookmark(_)) => {}
            Err(error) => return error == TryRecvError::Empty,
        }
    }
}
