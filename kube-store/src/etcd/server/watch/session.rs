//! The state of all watches on one gRPC Watch stream.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tonic::Status;

use super::super::auth::{KeyAccess, StreamCredentials};
use super::super::convert;
use super::super::etcd_server::EtcdServer;
use super::super::group::ResponseHeaderFields;
use super::super::metrics::MessageCounters;
use super::encode;
use super::event_buffer::{WatchEventBuffer, WatchParams, WatchSessionWaker};
use super::subscription::{SendStopReason, SubscribedWatch, WatchSubscription};
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::metric_types::Gauge;
use crate::{Error, RangeRequest, Revision, Store, WatchRequest};

/// The method path under which watch messages are counted in the metrics.
const WATCH_PATH: &str = "/etcdserverpb.Watch/Watch";

/// The watch ID of a response that concerns no watch, or all watches of the stream.
const NO_WATCH: i64 = -1;

/// The number of bytes to encode before sending.
const BUFFER_LIMIT: usize = 64 << 10;

/// The watches of one stream and its buffer of encoded responses.
pub(super) struct WatchSession<'a> {
    server: &'a EtcdServer,
    guard: StreamCredentials,
    pub(super) buffer: BytesMut,
    pub(super) wake: Arc<WatchSessionWaker>,
    /// The subscription of each watch ID, or `None` for a watch that has ended. Its ID stays taken until the
    /// client cancels it.
    watches: HashMap<i64, Option<u64>>,
    watcher_gauge: WatcherGauge<'a>,
    /// The gRPC message counters of the Watch method.
    messages: Arc<MessageCounters>,
    subscriptions: HashMap<u64, WatchSubscription>,
    /// The subscriptions that may have new events.
    dirty: VecDeque<u64>,
    next_id: i64,
    next_subscription: u64,
    pending_progress: Option<PendingProgressRequest>,
}

/// A progress request that is waiting for the stream's subscriptions. Its single response states that all
/// watches of the stream have delivered everything up to its revision.
#[derive(Debug)]
struct PendingProgressRequest {
    /// The progress notification count that each subscription has to reach.
    waiting: HashMap<u64, u64>,
    /// The store's revision at the time of the request. A notification that was already in flight may be older.
    requested_at: Revision,
    /// The lowest revision reported so far.
    revision: Revision,
}

/// Tracks one stream's share of the server's gauge of active watchers.
struct WatcherGauge<'a> {
    total: &'a Gauge,
    own: i64,
}

impl WatcherGauge<'_> {
    fn add(&mut self, amount: i64) {
        self.own += amount;
        self.total.add(amount);
    }
}

impl Drop for WatcherGauge<'_> {
    fn drop(&mut self) {
        self.total.add(-self.own);
    }
}

/// The event buffer and the revision from which a new watch starts reading.
struct WatchStartPosition {
    feed: Arc<WatchEventBuffer>,
    /// The revision after which the watch reads from its event buffer.
    position: Revision,
    /// The watch's start revision.
    from: Revision,
    /// The store's current revision.
    now: Revision,
}

impl WatchStartPosition {
    /// Opens an event buffer for a single watch that starts at revision `from`.
    async fn private(store: &dyn Store, params: &WatchParams, from: Revision) -> crate::Result<Self> {
        let (feed, now) = WatchEventBuffer::private(store, params, from).await?;
        Ok(Self { feed, position: from - 1, from, now })
    }
}

impl<'a> WatchSession<'a> {
    pub(super) fn new(server: &'a EtcdServer, guard: StreamCredentials) -> Self {
        Self {
            server,
            guard,
            buffer: BytesMut::new(),
            wake: Arc::default(),
            watches: HashMap::new(),
            watcher_gauge: WatcherGauge { total: &server.metrics.watchers, own: 0 },
            messages: server.metrics.calls.message_counters(WATCH_PATH).unwrap_or_default(),
            subscriptions: HashMap::new(),
            dirty: VecDeque::new(),
            next_id: 0,
            next_subscription: 0,
            pending_progress: None,
        }
    }

    /// Encodes pending events into the buffer. Returns whether all of them fit.
    pub(super) async fn collect(&mut self) -> bool {
        self.dirty.extend(self.wake.take());
        while let Some(key) = self.dirty.pop_front() {
            let Some(subscription) = self.subscriptions.get_mut(&key) else { continue };
            let pending =
                self.pending_progress.as_ref().is_some_and(|pending| pending.waiting.contains_key(&key));
            let sent = subscription.send(&self.server.group, pending, &mut self.buffer, BUFFER_LIMIT);
            self.server.metrics.events.add(std::mem::take(&mut subscription.events));
            self.messages.sent.add(std::mem::take(&mut subscription.responses));
            match sent {
                SendStopReason::BufferFull => {
                    // Requeue the subscription at the back, so that the stream's other subscriptions get
                    // their turn.
                    self.dirty.push_back(key);
                    return false;
                }
                SendStopReason::MidResponse => {
                    self.dirty.push_front(key);
                    return false;
                }
                SendStopReason::CaughtUp(progress_count) => {
                    let revision = subscription.position;
                    self.record_progress(key, revision, progress_count);
                    self.rejoin_shared_feed(key);
                }
                SendStopReason::Evicted => self.move_to_private_feed(key).await,
                SendStopReason::Ended(error) => self.end_subscription(key, &error),
            }
        }
        true
    }

    /// Moves a subscription back to the event buffer shared with other clients, if possible and no progress
    /// request is pending.
    fn rejoin_shared_feed(&mut self, key: u64) {
        if self.pending_progress.is_none()
            && let Some(subscription) = self.subscriptions.get_mut(&key)
        {
            subscription.rejoin_shared_feed(&self.server.feeds);
        }
    }

    /// Gives a subscription its own store watch, after the shared event buffer has evicted events that the
    /// subscription needs.
    async fn move_to_private_feed(&mut self, key: u64) {
        let Some(subscription) = self.subscriptions.get_mut(&key) else { return };
        if let Err(error) = subscription.move_to_private_feed(&*self.server.store).await {
            return self.end_subscription(key, &error);
        }
        if let Some(awaited) =
            self.pending_progress.as_mut().and_then(|pending| pending.waiting.get_mut(&key))
        {
            *awaited = subscription.feed().request_progress();
        }
    }

    /// Handles a create, cancel or progress request.
    pub(super) async fn handle(&mut self, request: pb::WatchRequest) {
        self.messages.received.add(1);
        use pb::watch_request::RequestUnion;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await,
            Some(RequestUnion::ProgressRequest(_)) => self.handle_progress_request().await,
            None => {}
        }
    }

    async fn create(&mut self, mut create: pb::WatchCreateRequest) {
        if create.key.is_empty() {
            create.key = Bytes::from_static(&[0]);
        }
        if let Err(status) = self.authorize(&create).await {
            // Format the status as etcd and grpc-go print it.
            let reason = format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
            return self.reject_watch(create.watch_id, &reason).await;
        }
        if let Some(reason) = rejection_reason(&create, &self.watches) {
            return self.reject_watch(NO_WATCH, reason).await;
        }

        let id = if create.watch_id == 0 { self.next_free_id() } else { create.watch_id };
        let max_bytes = if create.fragment { self.server.config.max_message_bytes() } else { usize::MAX };
        let request = convert::watch_request(create);
        let start = self.select_feed(&request).await;

        // As in etcd, a watch from a compacted revision is first confirmed and then cancelled. Any other watch
        // that cannot start is treated the same.
        let now = match &start {
            Ok(start) => start.now,
            Err(_) => self.revision().await,
        };
        let header = self.header_fields().header(now);
        self.push_response(&pb::WatchResponse { created: true, watch_id: id, header, ..Default::default() });
        match start {
            Ok(start) => {
                let watch = SubscribedWatch { id, from: start.from, max_bytes };
                let key = self.subscribe(WatchParams::from_request(&request), start, watch);
                self.watches.insert(id, Some(key));
                self.watcher_gauge.add(1);
            }
            Err(error) => {
                self.watches.insert(id, None);
                self.push_response(&canceled_response(self.header_fields(), id, Some(&error)));
            }
        }
    }

    /// Authorizes a watch. Each one is checked separately, because permissions may change during a long-lived
    /// stream.
    async fn authorize(&self, create: &pb::WatchCreateRequest) -> Result<(), Status> {
        self.guard.caller().await?.require(KeyAccess::Read, &create.key, &create.range_end)
    }

    /// Selects the event buffer for a new watch. A watch from a past revision gets its own buffer until it
    /// catches up. So does a watch from a future revision, which must not see a shared buffer's earlier
    /// progress notifications.
    async fn select_feed(&self, request: &WatchRequest) -> crate::Result<WatchStartPosition> {
        let store = &*self.server.store;
        let params = WatchParams::from_request(request);
        let found = self.server.feeds.find(&params);
        let Some(from) = request.start_revision.filter(|revision| *revision > 0) else {
            return self.start_at_current_revision(found, params).await;
        };

        // A watch with a start revision uses this member's local revision, so it works without a leader.
        let now = store.status().await?.revision;
        if from != now + 1 {
            return WatchStartPosition::private(store, &params, from).await;
        }

        let feed = match found {
            Some(feed) => feed,
            None => WatchEventBuffer::shared(&self.server.feeds, store, params.clone()).await?,
        };
        let position = feed.position();
        if position >= from {
            // The shared buffer has moved on since the revision was read, so the watch starts in the past.
            return WatchStartPosition::private(store, &params, from).await;
        }
        Ok(WatchStartPosition { feed, position, from, now })
    }

    /// Starts a watch without a start revision on the shared event buffer, which is opened if none was `found`.
    async fn start_at_current_revision(
        &self,
        found: Option<Arc<WatchEventBuffer>>,
        params: WatchParams,
    ) -> crate::Result<WatchStartPosition> {
        let store = &*self.server.store;
        let Some(feed) = found else {
            // A new store watch reports the current revision, so that needs no read of its own.
            let feed = WatchEventBuffer::shared(&self.server.feeds, store, params).await?;
            let now = feed.position();
            return Ok(WatchStartPosition { feed, position: now, from: now + 1, now });
        };

        let current = store.range(RangeRequest::key(&b"\0"[..]).count_only()).await?.revision;
        // The revision that the shared event buffer has reached is already visible to all clients, so the new
        // watch may report it as current.
        let position = feed.position();
        let now = current.max(position);
        Ok(WatchStartPosition { feed, position, from: now + 1, now })
    }

    /// Adds a watch to a compatible subscription on the same event buffer, or creates a subscription. Returns
    /// the subscription's key.
    fn subscribe(&mut self, params: WatchParams, start: WatchStartPosition, watch: SubscribedWatch) -> u64 {
        let WatchStartPosition { feed, position, .. } = start;
        let same = self.subscriptions.iter_mut().find(|(_, subscription)| {
            Arc::ptr_eq(subscription.feed(), &feed) && subscription.position < watch.from
        });
        if let Some((key, subscription)) = same {
            subscription.add(watch);
            return *key;
        }
        let key = self.next_subscription;
        self.next_subscription += 1;
        let metrics = self.server.metrics.clone();
        let mut subscription =
            WatchSubscription::new(params, feed, position, self.wake.clone(), key, metrics);
        subscription.add(watch);
        self.subscriptions.insert(key, subscription);
        self.dirty.push_back(key);
        key
    }

    async fn reject_watch(&mut self, watch_id: i64, reason: &str) {
        let header = self.header_fields().header(self.revision().await);
        let cancel_reason = reason.to_owned();
        let closed = canceled_response(self.header_fields(), watch_id, None);
        self.push_response(&pb::WatchResponse { created: true, header, cancel_reason, ..closed });
    }

    async fn cancel(&mut self, id: i64) {
        let Some(key) = self.watches.remove(&id) else { return };
        // A watch that has already ended left the gauge at that point.
        if key.is_some() {
            self.watcher_gauge.add(-1);
        }

        let revision = self.revision().await;
        let header = self.header_fields().header(revision);
        self.push_response(&pb::WatchResponse {
            header,
            ..canceled_response(self.header_fields(), id, None)
        });

        let Some(key) = key else { return };
        let Some(subscription) = self.subscriptions.get_mut(&key) else { return };
        let is_empty = subscription.remove(id);
        if is_empty {
            self.subscriptions.remove(&key);
            // A pending progress request must not go on waiting for this subscription.
            self.stop_awaiting_progress(key, revision);
        }
    }

    async fn handle_progress_request(&mut self) {
        let requested_at = self.revision().await;

        // Subscriptions that read the same store watch share one progress request.
        let mut feeds = HashMap::new();
        let mut waiting = HashMap::new();
        for (key, subscription) in &self.subscriptions {
            let feed = subscription.feed();
            let awaited = *feeds.entry(Arc::as_ptr(feed)).or_insert_with(|| feed.request_progress());
            waiting.insert(*key, awaited);
        }

        if waiting.is_empty() {
            return self.push_response(&stream_progress_response(self.header_fields(), requested_at));
        }
        self.pending_progress =
            Some(PendingProgressRequest { waiting, requested_at, revision: Revision::MAX });
    }

    /// Records that a subscription has sent everything up to `revision`, and that its store watch has received
    /// `progress_count` progress notifications.
    fn record_progress(&mut self, key: u64, revision: Revision, progress_count: u64) {
        let Some(pending) = &self.pending_progress else { return };
        let Some(awaited) = pending.waiting.get(&key) else { return };

        // The count is not enough, because a notification that was already in flight may be older than the request.
        if progress_count >= *awaited && revision >= pending.requested_at {
            self.stop_awaiting_progress(key, revision);
        }
    }

    /// Stops the pending progress request from waiting for a subscription, which has reported or ended at
    /// `revision`. Answers the request if that subscription was the last.
    fn stop_awaiting_progress(&mut self, key: u64, revision: Revision) {
        let Some(pending) = &mut self.pending_progress else { return };
        if pending.waiting.remove(&key).is_none() {
            return;
        }

        pending.revision = pending.revision.min(revision);
        if pending.waiting.is_empty() {
            let revision = pending.revision;
            self.pending_progress = None;
            self.push_response(&stream_progress_response(self.header_fields(), revision));
        }
    }

    /// Cancels all watches of a subscription with `error`.
    fn end_subscription(&mut self, key: u64, error: &Error) {
        let Some(subscription) = self.subscriptions.remove(&key) else { return };
        for watch in &subscription.watches {
            self.watcher_gauge.add(-1);
            self.watches.insert(watch.id, None);
            self.push_response(&canceled_response(self.header_fields(), watch.id, Some(error)));
        }
        self.stop_awaiting_progress(key, subscription.position);
    }

    /// Returns this member's revision for a response header, or 0 if the store cannot report it.
    async fn revision(&self) -> Revision {
        match self.server.store.status().await {
            Ok(status) => status.revision,
            Err(error) => {
                tracing::debug!(%error, "failed to read the store's revision, so a watch response has none");
                0
            }
        }
    }

    fn header_fields(&self) -> ResponseHeaderFields {
        self.server.group.header_fields()
    }

    fn next_free_id(&mut self) -> i64 {
        loop {
            let id = self.next_id;
            self.next_id += 1;
            if !self.watches.contains_key(&id) {
                return id;
            }
        }
    }

    fn push_response(&mut self, response: &pb::WatchResponse) {
        self.messages.sent.add(1);
        encode::put(&mut self.buffer, response);
    }
}

/// Returns the reason for rejecting a create request that has an empty range or a duplicate watch ID.
fn rejection_reason(
    create: &pb::WatchCreateRequest,
    watches: &HashMap<i64, Option<u64>>,
) -> Option<&'static str> {
    let key = create.key.as_ref();
    let end = create.range_end.as_ref();
    if !matches!(end, [] | [0]) && key >= end {
        return Some("mvcc: watcher range is empty");
    }
    // A watch ID of 0 asks the server to choose one.
    if create.watch_id != 0 && watches.contains_key(&create.watch_id) {
        return Some("mvcc: duplicate watch ID provided on the WatchStream");
    }
    None
}

/// Builds a progress notification for all watches of a stream.
fn stream_progress_response(header_fields: ResponseHeaderFields, revision: Revision) -> pb::WatchResponse {
    pb::WatchResponse { header: header_fields.header(revision), watch_id: NO_WATCH, ..Default::default() }
}

/// Builds the final response of a cancelled watch.
fn canceled_response(
    header_fields: ResponseHeaderFields,
    watch_id: i64,
    cause: Option<&Error>,
) -> pb::WatchResponse {
    let mut response = pb::WatchResponse { watch_id, canceled: true, ..Default::default() };
    match cause {
        // For a compacted watch, etcd sends only `compact_revision`, without a header revision or a reason.
        Some(Error::Compacted { compacted }) => {
            response.header = header_fields.header(0);
            response.compact_revision = *compacted;
        }
        Some(error) => {
            response.header = header_fields.header(0);
            response.cancel_reason = convert::status(error.clone()).message().to_owned();
        }
        None => {}
    }
    response
}
