//! Fans out one store watch to all clients with the same watch parameters.
//!
//! A feed encodes each event once and keeps the newest events in a ring buffer. Clients pull from their own
//! position, so a slow client blocks no others. A client that the ring overtakes moves to a private feed with
//! backpressure, which batches many revisions per response, as etcd does.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::encode::FeedEntry;
use crate::{
    Error, Event, EventFilter, KeyRange, Revision, Store, WatchProgress, WatchRequest, WatchResponse,
    WatchStream,
};

/// The ring buffer limits of a shared feed: bytes of encoded events, and number of entries.
const SHARED_LIMITS: FeedLimits = FeedLimits { bytes: 4 << 20, entries: 4096 };
/// The ring buffer limits of a private feed, which pauses until its client has read the entries.
const PRIVATE_LIMITS: FeedLimits = FeedLimits { bytes: 1 << 20, entries: 256 };
/// The limits of one catch-up response, in bytes of keys and values and in revisions. The revision limit is
/// etcd's, which has no byte limit. A single revision may exceed the byte limit.
const CATCH_UP_BATCH_LIMITS: FeedLimits = FeedLimits { bytes: 16 << 20, entries: 1000 };

/// The watch parameters that must match for a feed to be shared: all but the start revision.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct WatchParams {
    range: KeyRange,
    filter: EventFilter,
    prev_kv: bool,
    pub(super) progress_notify: bool,
}

impl WatchParams {
    pub(super) fn from_request(request: &WatchRequest) -> Self {
        let WatchRequest { range, filter, prev_kv, progress_notify, start_revision: _ } = request.clone();
        Self { range, filter, prev_kv, progress_notify }
    }

    fn to_request(&self, start_revision: Option<Revision>) -> WatchRequest {
        let Self { range, filter, prev_kv, progress_notify } = self.clone();
        WatchRequest { range, filter, prev_kv, progress_notify, start_revision }
    }
}

#[derive(Debug, Clone, Copy)]
struct FeedLimits {
    bytes: usize,
    entries: usize,
}

/// A shared feed makes one entry per revision.
const SINGLE_REVISION: FeedLimits = FeedLimits { bytes: 0, entries: 1 };

/// The registry of shared feeds, by watch parameters.
#[derive(Debug, Default)]
pub(in super::super) struct SharedFeeds(Mutex<HashMap<WatchParams, Weak<WatchFeed>>>);

impl SharedFeeds {
    /// Returns the shared feed for these watch parameters, unless it has ended.
    pub(super) fn find(&self, params: &WatchParams) -> Option<Arc<WatchFeed>> {
        let feed = self.0.lock().get(params)?.upgrade()?;
        let ended = feed.state.lock().ended.is_some();
        (!ended).then_some(feed)
    }

    /// Registers a shared feed, and prunes dropped feeds when the map is full.
    fn insert(&self, params: WatchParams, feed: &Arc<WatchFeed>) {
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, feed| feed.strong_count() > 0);
        }
        all.insert(params, Arc::downgrade(feed));
    }
}

/// Buffers the events of one store watch for one or more readers.
#[derive(Debug)]
pub(super) struct WatchFeed {
    state: Mutex<FeedState>,
    /// Notified when a private feed has room again.
    room: Arc<Notify>,
    limits: FeedLimits,
    is_shared: bool,
    /// Whether the store has events that the feed has not read yet.
    is_behind: AtomicBool,
    progress: WatchProgress,
    read_task: Mutex<Option<AbortOnDropHandle<()>>>,
}

#[derive(Debug)]
struct FeedState {
    ring: VecDeque<Arc<FeedEntry>>,
    bytes: usize,
    /// The ring holds all entries after this revision.
    floor: Revision,
    /// The revision up to which events have been added to the ring.
    position: Revision,
    /// The number of progress notifications received.
    progress_count: u64,
    ended: Option<Error>,
    readers: HashMap<u64, FeedReader>,
    next_reader: u64,
}

#[derive(Debug)]
struct FeedReader {
    wake: Arc<SessionWaker>,
    /// The ID of the reader's subscription within its session.
    key: u64,
    /// Whether the reader has been woken and has not caught up since.
    woken: bool,
}

/// Wakes a watch session and records which of its subscriptions have new data.
#[derive(Debug, Default)]
pub(super) struct SessionWaker {
    notify: Notify,
    keys: Mutex<Vec<u64>>,
}

impl SessionWaker {
    pub(super) fn wake(&self, key: u64) {
        self.keys.lock().push(key);
        self.notify.notify_one();
    }

    pub(super) async fn notified(&self) {
        self.notify.notified().await;
    }

    pub(super) fn take(&self) -> Vec<u64> {
        std::mem::take(&mut *self.keys.lock())
    }
}

/// The result of reading from a feed.
#[derive(Debug)]
pub(super) enum FeedRead {
    /// The next entry after the reader's position.
    Entry(Arc<FeedEntry>),
    /// The reader has caught up to this revision. The second field is the number of progress notifications
    /// received.
    CaughtUp(Revision, u64),
    /// The next entry has already been evicted from the ring.
    Evicted,
    /// The store watch has ended with this error.
    Ended(Error),
}

impl WatchFeed {
    /// Opens and registers a shared feed that starts at the current revision.
    pub(super) async fn shared(
        feeds: &SharedFeeds,
        store: &dyn Store,
        params: WatchParams,
    ) -> crate::Result<Arc<Self>> {
        let stream = store.watch(params.to_request(None)).await?;
        let position = stream.revision();
        let feed = Self::start(stream, position, SHARED_LIMITS, true);
        feeds.insert(params, &feed);
        Ok(feed)
    }

    /// Opens a private feed that starts at revision `from`. Also returns the store's current revision.
    pub(super) async fn private(
        store: &dyn Store,
        params: &WatchParams,
        from: Revision,
    ) -> crate::Result<(Arc<Self>, Revision)> {
        let stream = store.watch(params.to_request(Some(from))).await?;
        let now = stream.revision();
        Ok((Self::start(stream, from - 1, PRIVATE_LIMITS, false), now))
    }

    fn start(stream: WatchStream, position: Revision, limits: FeedLimits, is_shared: bool) -> Arc<Self> {
        let feed = Arc::new(Self {
            state: Mutex::new(FeedState::new(position)),
            room: Arc::default(),
            limits,
            is_shared,
            // A private feed that starts at a future revision clears this flag on its first poll.
            is_behind: AtomicBool::new(!is_shared),
            progress: stream.progress(),
            read_task: Mutex::default(),
        });
        let reading = tokio::spawn(run_feed(Arc::downgrade(&feed), stream));
        *feed.read_task.lock() = Some(AbortOnDropHandle::new(reading));
        feed
    }

    /// Whether a private feed must pause for its client. If so, marks the feed as behind.
    fn is_full(&self) -> bool {
        let is_full = !self.is_shared && self.state.lock().exceeds(self.limits);
        if is_full {
            self.is_behind.store(true, Ordering::Relaxed);
        }
        is_full
    }

    /// Records that the store has no more events for the moment.
    fn mark_caught_up(&self) {
        if self.is_behind.swap(false, Ordering::Relaxed) {
            self.state.lock().wake_readers();
        }
    }

    /// Adds a batch to the ring and wakes the readers. Returns whether the watch has ended.
    fn push_batch(&self, batch: WatchBatch) -> bool {
        let WatchBatch { responses, end } = batch;
        let entry = match (self.is_shared, responses.len()) {
            (_, 0) => None,
            (true, _) => responses.into_iter().next().map(FeedEntry::encoded),
            (false, _) => Some(FeedEntry::merged(responses)),
        };
        let mut state = self.state.lock();
        entry.into_iter().for_each(|entry| state.push(entry));
        match &end {
            BatchEnd::Drained | BatchEnd::LimitReached => {}
            // Count every progress notification, even if it does not advance the position.
            BatchEnd::Progress(revision) => {
                state.progress_count += 1;
                state.position = state.position.max(*revision);
            }
            BatchEnd::Closed(error) => state.ended = Some(error.clone()),
        }
        while self.is_shared && state.exceeds(self.limits) {
            state.drop_first();
        }
        state.wake_readers();
        matches!(end, BatchEnd::Closed(_))
    }

    pub(super) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Whether the feed's client is still catching up. Always false for a shared feed.
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Returns the revision up to which the store's events have been read.
    pub(super) fn position(&self) -> Revision {
        self.state.lock().position
    }

    /// Whether a reader at `revision` can continue on this feed without missing or repeating events.
    pub(super) fn can_resume_at(&self, revision: Revision) -> bool {
        let state = self.state.lock();
        (state.floor..=state.position).contains(&revision)
    }

    /// Requests a progress notification. Returns the notification count that will include it.
    pub(super) fn request_progress(&self) -> u64 {
        let awaited = self.state.lock().progress_count + 1;
        self.progress.request();
        awaited
    }

    /// Registers a reader that is woken with `key` when there is new data, and returns its ID.
    pub(super) fn add_reader(&self, wake: Arc<SessionWaker>, key: u64) -> u64 {
        let mut state = self.state.lock();
        let id = state.next_reader;
        state.next_reader += 1;
        state.readers.insert(id, FeedReader { wake, key, woken: false });
        id
    }

    pub(super) fn remove_reader(&self, id: u64) {
        self.state.lock().readers.remove(&id);
    }

    /// Returns what follows revision `position` for a reader.
    pub(super) fn read_after(&self, reader: u64, position: Revision) -> FeedRead {
        let mut state = self.state.lock();
        if position < state.floor {
            return FeedRead::Evicted;
        }
        if !self.is_shared {
            state.drop_to(position);
            self.room.notify_one();
        }
        // Revisions in the ring are strictly increasing, because progress notifications are not stored.
        let at = state.ring.partition_point(|entry| entry.revision <= position);
        if let Some(entry) = state.ring.get(at) {
            return FeedRead::Entry(entry.clone());
        }
        if let Some(error) = &state.ended {
            return FeedRead::Ended(error.clone());
        }
        if let Some(reader) = state.readers.get_mut(&reader) {
            reader.woken = false;
        }
        FeedRead::CaughtUp(state.position, state.progress_count)
    }
}

impl FeedState {
    fn new(position: Revision) -> Self {
        Self {
            ring: VecDeque::new(),
            bytes: 0,
            floor: position,
            position,
            progress_count: 0,
            ended: None,
            readers: HashMap::new(),
            next_reader: 0,
        }
    }

    fn push(&mut self, entry: FeedEntry) {
        self.position = entry.revision;
        self.bytes += entry.size_bytes();
        self.ring.push_back(Arc::new(entry));
    }

    fn exceeds(&self, limits: FeedLimits) -> bool {
        self.bytes > limits.bytes || self.ring.len() > limits.entries
    }

    fn drop_first(&mut self) {
        if let Some(first) = self.ring.pop_front() {
            self.bytes -= first.size_bytes();
            self.floor = first.revision;
        }
    }

    fn drop_to(&mut self, revision: Revision) {
        while self.ring.front().is_some_and(|first| first.revision <= revision) {
            self.drop_first();
        }
    }

    fn wake_readers(&mut self) {
        for reader in self.readers.values_mut().filter(|reader| !reader.woken) {
            reader.woken = true;
            reader.wake.wake(reader.key);
        }
    }
}

/// The responses read from the store watch without waiting.
#[derive(Debug)]
struct WatchBatch {
    responses: Vec<WatchResponse>,
    end: BatchEnd,
}

/// The reason why a batch ended.
#[derive(Debug)]
enum BatchEnd {
    /// The store has no more events for the moment.
    Drained,
    /// A batch limit was reached, so more events may be ready.
    LimitReached,
    /// A progress notification for this revision arrived.
    Progress(Revision),
    /// The store watch ended with this error.
    Closed(Error),
}

impl WatchBatch {
    /// Collects `first` and the responses that are immediately ready after it, up to `limits`.
    fn take(
        stream: &mut WatchStream,
        first: Option<crate::Result<WatchResponse>>,
        limits: FeedLimits,
    ) -> Self {
        let (mut responses, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        let end = loop {
            match next {
                None => break BatchEnd::Drained,
                Some(Some(Ok(report))) if report.events.is_empty() => {
                    break BatchEnd::Progress(report.revision);
                }
                Some(Some(Ok(response))) => {
                    bytes += response.events.iter().map(event_size).sum::<usize>();
                    responses.push(response);
                }
                Some(Some(Err(error))) => break BatchEnd::Closed(error),
                Some(None) => break BatchEnd::Closed(Error::closed()),
            }
            if bytes >= limits.bytes || responses.len() >= limits.entries {
                break BatchEnd::LimitReached;
            }
            next = stream.next().now_or_never();
        };
        Self { responses, end }
    }
}

fn event_size(event: &Event) -> usize {
    event.kv.bytes() + event.prev.as_ref().map_or(0, |kv| kv.bytes())
}

/// Reads a store watch into a feed until the feed is dropped or the watch ends.
async fn run_feed(feed: Weak<WatchFeed>, mut stream: WatchStream) {
    loop {
        let first = match stream.next().now_or_never() {
            Some(first) => first,
            None => {
                let Some(feed) = feed.upgrade() else { return };
                feed.mark_caught_up();
                drop(feed);
                stream.next().await
            }
        };
        let Some(feed) = feed.upgrade() else { return };
        let batch = WatchBatch::take(
            &mut stream,
            first,
            if feed.is_shared { SINGLE_REVISION } else { CATCH_UP_BATCH_LIMITS },
        );
        if feed.push_batch(batch) {
            return;
        }
        // Hold only a weak reference while waiting for room, so that the feed can be dropped meanwhile.
        let (room, weak) = (feed.room.clone(), Arc::downgrade(&feed));
        drop(feed);
        while weak.upgrade().is_some_and(|feed| feed.is_full()) {
            room.notified().await;
        }
    }
}
