//! An endless stream of one kind's changes from its watch cache, like a reflector.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, stream};
use kube_api_schema::error::Result;
use kube_api_storage::cache::{
    CacheEntry, CacheWatcher, ObjectFilter, WatchCache, WatchEventType, WatchMessage, WatchStart,
};

/// A change to the set of watched objects.
#[derive(Debug)]
pub(crate) enum ReflectorEvent {
    /// The complete list of objects, which replaces all earlier state.
    Replace(Vec<Arc<CacheEntry>>),
    /// An object was added or modified.
    Upsert(Arc<CacheEntry>),
    /// The object with this key was deleted.
    Delete(Bytes),
}

/// The delay before retrying a watch that failed to start.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Streams the objects that match `filter`, starting with a full list. Relists whenever events may have been
/// missed.
pub(crate) fn follow(
    cache: WatchCache,
    filter: ObjectFilter,
) -> impl Stream<Item = ReflectorEvent> + Send + 'static {
    stream::unfold((cache, filter, None::<CacheWatcher>), |(cache, filter, mut watcher)| async move {
        while let Some(current) = &mut watcher {
            let event = match current.next().await {
                Some(WatchMessage::Change(change)) if change.kind == WatchEventType::Deleted => {
                    ReflectorEvent::Delete(change.entry.key.clone())
                }
                Some(WatchMessage::Change(change)) => ReflectorEvent::Upsert(Arc::clone(&change.entry)),
                Some(WatchMessage::Bookmark(_)) => continue,
                None => break,
            };
            return Some((event, (cache, filter, watcher)));
        }
        let (all, new_watcher) = list_and_watch(&cache, &filter).await;
        Some((ReflectorEvent::Replace(all), (cache, filter, Some(new_watcher))))
    })
}

/// Returns the current objects and a watch of their changes, retrying for as long as the cache is unavailable.
async fn list_and_watch(cache: &WatchCache, filter: &ObjectFilter) -> (Vec<Arc<CacheEntry>>, CacheWatcher) {
    let mut watcher = loop {
        match start_watch(cache, filter).await {
            Ok(watcher) => break watcher,
            Err(error) => tracing::debug!(%error, "failed to start an internal watch, will retry"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };

    let mut entries = Vec::new();
    while let Some(message) = watcher.next_initial() {
        if let WatchMessage::Change(change) = message {
            entries.push(Arc::clone(&change.entry));
        }
    }
    (entries, watcher)
}

async fn start_watch(cache: &WatchCache, filter: &ObjectFilter) -> Result<CacheWatcher> {
    cache.wait_ready().await?;
    let bookmarks = false;
    cache.watch(filter.clone(), WatchStart::Current, bookmarks)
}
