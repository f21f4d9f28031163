//! Groups the watches of one gRPC stream that read the same event buffer at the same revision.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::encode::{self, EventSendCursor, WatchEventBatch};
use super::event_buffer::{
    EventBufferReadResult, SharedEventBuffers, WatchEventBuffer, WatchParams, WatchSessionWaker,
};
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::etcd::server::group::ClusterMembership;
use crate::etcd::server::metrics::EtcdServerMetrics;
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

/// A read cursor in a watch event buffer, shared by one or more watches of a gRPC stream.
#[derive(Debug)]
pub(super) struct WatchSubscription {
    params: WatchParams,
    feed: Arc<WatchEventBuffer>,
    reader: u64,
    wake: Arc<WatchSessionWaker>,
    key: u64,
    pub(super) watches: Vec<SubscribedWatch>,
    /// All events up to this revision have been sent.
    pub(super) position: Revision,
    /// The batch of events that is being sent.
    current: Option<PartiallySentEventBatch>,
    /// The numbers of events and responses encoded but not yet added to the metrics.
    pub(super) events: u64,
    pub(super) responses: u64,
    metrics: Arc<EtcdServerMetrics>,
    /// The number of this subscription's watches in the slow watcher gauge.
    slow: i64,
    /// The number of progress notifications that the store watch had received at the last read; `None` before
    /// the first read.
    progress_count: Option<u64>,
}

/// A batch of events that is being sent to each watch of a subscription in turn.
#[derive(Debug)]
struct PartiallySentEventBatch {
    entry: Arc<WatchEventBatch>,
    header: Bytes,
    /// The number of watches that have received the whole batch of events.
    done: usize,
    /// The position within the batch of events for the watch being served, once sending to that watch has started.
    cursor: Option<EventSendCursor>,
}

/// The reason why a subscription stopped encoding responses.
#[derive(Debug)]
pub(super) enum SendStopReason {
    /// The buffer is full at a response boundary.
    BufferFull,
    /// The buffer is full in the middle of a response, so only that response's remainder may follow.
    MidResponse,
    /// All events were sent. The field is the number of progress notifications that the store watch has received.
    CaughtUp(u64),
    /// The next events have already been evicted from the shared event buffer.
    Evicted,
    /// The store watch has ended with this error.
    Ended(Error),
}

impl WatchSubscription {
    pub(super) fn new(
        params: WatchParams,
        feed: Arc<WatchEventBuffer>,
        position: Revision,
        wake: Arc<WatchSessionWaker>,
        key: u64,
        metrics: Arc<EtcdServerMetrics>,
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

    /// Updates the slow watcher gauge: the watches count as slow while they are catching up with the store.
    fn update_slow_gauge(&mut self) {
        let members = i64::try_from(self.watches.len()).unwrap_or(i64::MAX);
        let slow = if self.feed.is_behind() { members } else { 0 };
        self.metrics.slow_watchers.add(slow - self.slow);
        self.slow = slow;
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

    pub(super) fn feed(&self) -> &Arc<WatchEventBuffer> {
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
    ) -> SendStopReason {
        loop {
            if let Some(full) = self.send_entry(buffer, buffer_limit) {
                return full;
            }
            let found = self.feed.read_after(self.reader, self.position);
            if self.slow > 0 || !self.feed.is_shared() {
                self.update_slow_gauge();
            }
            match found {
                EventBufferReadResult::Entry(entry) => {
                    let header = encode::header(group.header_fields(), entry.revision);
                    self.current = Some(PartiallySentEventBatch { entry, header, done: 0, cursor: None });
                }
                EventBufferReadResult::CaughtUp { position, progress_count } => {
                    let has_new_progress = self.progress_count.is_some_and(|seen| seen != progress_count);
                    self.position = position;
                    self.progress_count = Some(progress_count);
                    if has_new_progress && !progress_pending && self.params.progress_notify {
                        self.notify_progress(group, buffer);
                    }
                    return SendStopReason::CaughtUp(progress_count);
                }
                EventBufferReadResult::Evicted => return SendStopReason::Evicted,
                EventBufferReadResult::Ended(error) => return SendStopReason::Ended(error),
            }
        }
    }

    /// Continues sending the current batch of events. Returns the reason for stopping if the output buffer
    /// fills up first.
    fn send_entry(&mut self, buffer: &mut BytesMut, buffer_limit: usize) -> Option<SendStopReason> {
        let PartiallySentEventBatch { entry, header, done, cursor } = self.current.as_mut()?;
        while let Some(watch) = self.watches.get(*done) {
            if buffer.len() >= buffer_limit && cursor.is_none() {
                return Some(SendStopReason::BufferFull);
            }
            let watch_cursor = cursor.get_or_insert_with(|| EventSendCursor::new(entry, watch.from));
            let left = watch_cursor.remaining(entry);
            let finished =
                watch_cursor.encode(entry, header, watch, buffer, buffer_limit, || self.responses += 1);
            self.events += left - watch_cursor.remaining(entry);
            if !finished {
                return Some(if watch_cursor.is_mid_response() {
                    SendStopReason::MidResponse
                } else {
                    SendStopReason::BufferFull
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

    /// Opens a store watch for this subscription alone, after the shared event buffer has evicted its next events.
    pub(super) async fn move_to_private_feed(&mut self, store: &dyn Store) -> crate::Result<()> {
        let (feed, _) = WatchEventBuffer::private(store, &self.params, self.position + 1).await?;
        self.move_to(feed);
        Ok(())
    }

    /// Switches back to the shared event buffer once that buffer covers this subscription's revision.
    pub(super) fn rejoin_shared_feed(&mut self, feeds: &SharedEventBuffers) {
        if !self.feed.is_shared()
            && let Some(feed) = feeds.find(&self.params)
            && feed.can_resume_at(self.position)
        {
            self.move_to(feed);
        }
    }

    fn move_to(&mut self, feed: Arc<WatchEventBuffer>) {
        self.feed.remove_reader(self.reader);
        self.reader = feed.add_reader(self.wake.clone(), self.key);
        self.feed = feed;
        self.progress_count = None;
        self.update_slow_gauge();
        // Wake the watch session, because the new event buffer does not signal events that it already holds.
        self.wake.wake(self.key);
    }
}

impl Drop for WatchSubscription {
    fn drop(&mut self) {
        self.feed.remove_reader(self.reader);
        self.metrics.slow_watchers.add(-self.slow);
    }
}
