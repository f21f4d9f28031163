//! Spreads the periodic bookmarks over time.
//!
//! Each bookmark costs a TLS record and a system call. 5,000 kubelets have tens of thousands of watches, and sending
//! to all of them at once would delay every request for seconds.

use std::sync::Arc;
use std::time::Duration;

use kube_store::Revision;
use tokio::time::Instant;

use super::broadcast_queue::{QueuedMessage, WatchQueueLimits};
use super::watcher::WatchChannel;

/// The number of batches in which a round of bookmarks is sent at most. A round takes up to half of the bookmark
/// interval.
const MAX_BATCHES: u32 = 300;
/// The number of channels that one batch serves at least. Watchers with the same filter share a channel.
const MIN_BATCH_SIZE: usize = 64;

/// The watchers that have not received their bookmark of the current interval yet.
#[derive(Debug, Default)]
pub(super) struct BookmarkRound {
    pending: Vec<(Arc<WatchChannel>, WatchQueueLimits)>,
    batch_size: usize,
}

impl BookmarkRound {
    pub(super) fn new(pending: Vec<(Arc<WatchChannel>, WatchQueueLimits)>) -> Self {
        Self { batch_size: pending.len().div_ceil(MAX_BATCHES as usize).max(MIN_BATCH_SIZE), pending }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// Sends the next batch of bookmarks, and returns the number of watchers that were terminated because their
    /// queue was full. All changes up to `revision` must have been dispatched.
    pub(super) fn send_batch(&mut self, revision: Revision) -> usize {
        // The batch is taken from the end, so that the remaining channels need not move.
        let batch_start = self.pending.len().saturating_sub(self.batch_size);
        let mut terminated = 0;
        for (channel, limits) in self.pending.drain(batch_start..) {
            terminated += channel.queue.lock().push(QueuedMessage::bookmark(revision), limits);
            channel.notify.notify_waiters();
        }
        terminated
    }
}

/// Times the batches of a round of bookmarks.
#[derive(Debug)]
pub(super) struct BookmarkBatchTimer {
    pause: Duration,
    /// The time at which the next batch is due, or `None` between two rounds.
    next: Option<Instant>,
}

impl BookmarkBatchTimer {
    pub(super) fn new(bookmark_interval: Duration) -> Self {
        let longest_round = bookmark_interval / 2;
        Self { pause: longest_round / MAX_BATCHES, next: None }
    }

    /// Schedules another batch, unless the round is complete.
    pub(super) fn after_batch(&mut self, is_complete: bool) {
        self.next = if is_complete { None } else { Some(Instant::now() + self.pause) };
    }

    /// Waits until a batch is due. Cancel safe.
    pub(super) async fn due(&self) {
        match self.next {
            Some(next) => tokio::time::sleep_until(next).await,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use kube_api_http::config::Config;
    use kube_api_kinds::kinds::Kinds;
    use kube_api_values::selector::{FieldSelector, LabelSelector};
    use kube_store::{MemoryStore, StoreExt};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::cache::{ObjectFilter, WatchCache, WatchMessage, WatchStart};

    #[tokio::test(start_paused = true)]
    async fn bookmarks_for_many_watchers_are_spread_over_time() {
        let store = Arc::new(MemoryStore::new());
        let kind = Kinds::builtin().find("", "v1", "secrets").unwrap().clone();
        let config = Config::default();
        let stop = CancellationToken::new();
        let cache =
            WatchCache::start(kind.clone(), "/x/".into(), store.clone(), &config, &<_>::default(), stop);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let watch = |number| {
            let fields = FieldSelector::parse(&format!("metadata.name={number}")).unwrap();
            let kind = kind.clone();
            let labels = LabelSelector::default();
            cache
                .watch(ObjectFilter { kind, prefix: "/x/".into(), labels, fields }, WatchStart::Now, true)
                .unwrap()
        };
        let watchers: Vec<_> = (0..10 * MIN_BATCH_SIZE).map(watch).collect();
        store.put("/other", "").await.unwrap();
        let started = Instant::now();
        let arrivals = watchers.into_iter().map(async |mut watcher| {
            assert!(matches!(watcher.next().await, Some(WatchMessage::Bookmark(_))));
            started.elapsed()
        });
        let all = tokio::time::timeout(config.bookmark_interval * 3 / 2, futures::future::join_all(arrivals));
        let mut arrivals = all.await.unwrap();
        arrivals.sort_unstable();
        let largest_batch = arrivals.chunk_by(PartialEq::eq).map(<[_]>::len).max();
        assert_eq!(largest_batch, Some(MIN_BATCH_SIZE));
    }
}
