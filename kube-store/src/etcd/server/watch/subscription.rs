//! Groups the watches of one stream that read the same feed at the same position.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::encode::{self, FeedEntry, SendCursor};
use super::feed::{FeedRead, SessionWaker, SharedFeeds, WatchFeed, WatchParams};
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::etcd::server::group::ClusterMembership;
use crate::etcd::server::metrics::Metrics;
use crate::{Error, Revision, Store};

/// One watch within a subscription.
#[derive(Debug)]
pub(super) struct SubscribedWatch {
    pub(super) id: i64,
    /// The watch's start revision.
    pub(super) from: Revision,
    /// The response size in bytes above which responses are fragmented.
    pub(super) max_bytes: usize,
}

/// A cursor in a feed, shared by one or more watches of a stream.
#[derive(Debug)]
pub(super) struct Subscription {
    params: WatchParams,
    feed: Arc<WatchFeed>,
    reader: u64,
    wake: Arc<SessionWaker>,
    key: u64,
    pub(super) watches: Vec<SubscribedWatch>,
    /// All events up to this revision have been sent.
    pub(super) position: Revision,
    /// The feed entry that is being sent.
    current: Option<EntryInProgress>,
    /// The numbers of events and responses encoded but not yet added to the metrics.
    pub(super) events: u64,
    pub(super) responses: u64,
    metrics: Arc<Metrics>,
    /// The number of this subscription's watches in the slow watcher gauge.
    slow: i64,
    /// The feed's progress notification count when last read; `None` before the first read.
    progress_count: Option<u64>,
}

/// A feed entry that is being sent to each watch in turn.
#[derive(Debug)]
struct EntryInProgress {
    entry: Arc<FeedEntry>,
    header: Bytes,
    /// The number of watches that have received the whole entry.
    done: usize,
    /// The progress for the next watch, once sending to it has started.
    cursor: Option<SendCursor>,
}

/// The reason why a subscription stopped encoding responses.
#[derive(Debug)]
pub(super) enum SendOutcome {
    /// The buffer is full at a response boundary.
    BufferFull,
    /// The buffer is full in the middle of a response, so only that response's remainder may follow.
    MidResponse,
    /// All events were sent. The field is the feed's progress notification count.
    CaughtUp(u64),
    /// The feed has already evicted the next events.
    Evicted,
    /// The store watch has ended with this error.
    Ended(Error),
}

impl Subscription {
    pub(super) fn new(
        params: WatchParams,
        feed: Arc<WatchFeed>,
        position: Revision,
        wake: Arc<SessionWaker>,
        key: u64,
        metrics: Arc<Metrics>,
    ) -> Self {
        let reader = feed.add_reader(wake.clone(), key);
        Self {
            params,
            feed,
            reader,
            wake,
            key,
            watches: Vec::new(),
            position,
            current: None,
            events: 0,
            responses: 0,
            metrics,
            slow: 0,
            progress_count: None,
        }
    }

    pub(super) fn add(&mut self, watch: SubscribedWatch) {
        self.watches.push(watch);
        self.update_slow_gauge();
    }

    /// Updates the slow watcher gauge: the watches count as slow while their feed is behind.
    fn update_slow_gauge(&mut self) {
        let members = i64::try_from(self.watches.len()).unwrap_or(i64::MAX);
        let slow = if self.feed.is_behind() { members } else { 0 };
        self.metrics.slow_watchers.add(slow - std::mem::replace(&mut self.slow, slow));
    }

    /// Removes a watch and returns whether the subscription is empty.
    pub(super) fn remove(&mut self, id: i64) -> bool {
        if let Some(at) = self.watches.iter().position(|watch| watch.id == id) {
            self.watches.remove(at);
            if let Some(current) = &mut self.current
                && at < current.done
            {
                current.done -= 1;
            }
        }
        self.update_slow_gauge();
        self.watches.is_empty()
    }

    pub(super) fn feed(&self) -> &Arc<WatchFeed> {
        &self.feed
    }

    /// Encodes pending events for all watches until the buffer reaches its limit. While a stream-wide
    /// progress request is pending, progress notifications answer it instead of going to each watch.
    pub(super) fn send(
        &mut self,
        group: &ClusterMembership,
        progress_pending: bool,
        buffer: &mut BytesMut,
        buffer_limit: usize,
    ) -> SendOutcome {
        loop {
            if let Some(full) = self.send_entry(buffer, buffer_limit) {
                return full;
            }
            let found = self.feed.read_after(self.reader, self.position);
            if self.slow > 0 || !self.feed.is_shared() {
                self.update_slow_gauge();
            }
            match found {
                FeedRead::Entry(entry) => {
                    let header = encode::header(group.header_fields(), entry.revision);
                    self.current = Some(EntryInProgress { entry, header, done: 0, cursor: None });
                }
                FeedRead::CaughtUp(position, reports) => {
                    self.position = position;
                    let has_new_progress =
                        self.progress_count.replace(reports).is_some_and(|seen| seen != reports);
                    if has_new_progress && !progress_pending && self.params.progress_notify {
                        self.notify_progress(group, buffer);
                    }
                    return SendOutcome::CaughtUp(reports);
                }
                FeedRead::Evicted => return SendOutcome::Evicted,
                FeedRead::Ended(error) => return SendOutcome::Ended(error),
            }
        }
    }

    /// Continues sending the current entry. Returns the reason if the buffer fills up first.
    fn send_entry(&mut self, buffer: &mut BytesMut, buffer_limit: usize) -> Option<SendOutcome> {
        let EntryInProgress { entry, header, done, cursor } = self.current.as_mut()?;
        while let Some(watch) = self.watches.get(*done) {
            if buffer.len() >= buffer_limit && cursor.is_none() {
                return Some(SendOutcome::BufferFull);
            }
            let watch_cursor = cursor.get_or_insert_with(|| SendCursor::new(entry, watch.from));
            let left = watch_cursor.remaining(entry);
            let finished =
                watch_cursor.encode(entry, header, watch, (buffer, buffer_limit), || self.responses += 1);
            self.events += left - watch_cursor.remaining(entry);
            if !finished {
                return Some(if watch_cursor.is_mid_response() {
                    SendOutcome::MidResponse
                } else {
                    SendOutcome::BufferFull
                });
            }
            *done += 1;
            *cursor = None;
        }
        self.position = entry.revision;
        self.current = None;
        None
    }

    /// Sends a progress notification to each watch.
    fn notify_progress(&mut self, group: &ClusterMembership, buffer: &mut BytesMut) {
        let header = group.header_fields().header(self.position);
        self.responses += self.watches.len() as u64;
        for watch in &self.watches {
            encode::put(buffer, &pb::WatchResponse { header, watch_id: watch.id, ..Default::default() });
        }
    }

    /// Switches to a private feed after the current feed has evicted the next events.
    pub(super) async fn move_to_private_feed(&mut self, store: &dyn Store) -> crate::Result<()> {
        let (feed, _) = WatchFeed::private(store, &self.params, self.position + 1).await?;
        self.move_to(feed);
        Ok(())
    }

    /// Switches back to the shared feed once it covers this subscription's position.
    pub(super) fn rejoin_shared_feed(&mut self, feeds: &SharedFeeds) {
        if !self.feed.is_shared()
            && let Some(feed) = feeds.find(&self.params)
            && feed.can_resume_at(self.position)
        {
            self.move_to(feed);
        }
    }

    fn move_to(&mut self, feed: Arc<WatchFeed>) {
        self.feed.remove_reader(self.reader);
        self.reader = feed.add_reader(self.wake.clone(), self.key);
        self.feed = feed;
        self.progress_count = None;
        self.update_slow_gauge();
        // Wake the session, because the new feed does not signal entries that it already holds.
        self.wake.wake(self.key);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.remove_reader(self.reader);
        self.metrics.slow_watchers.add(-self.slow);
    }
}
