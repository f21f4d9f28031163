//! Fans out one store watch to all clients with the same watch parameters.
//!
//! A shared event buffer (`feed` in the code) encodes each event once and keeps the newest events in a ring.
//! Each client reads from its own revision, so a slow client blocks no others. A client whose next events
//! were evicted moves to a private event buffer with backpressure, which batches many revisions per response,
//! as etcd does.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::encode::WatchEventBatch;
use crate::{
    Error, Event, EventFilter, KeyRange, Revision, Store, WatchProgress, WatchRequest, WatchResponse,
    WatchStream,
};

/// The limits of an event buffer that several clients share: bytes of encoded events, and number of entries.
const SHARED_LIMITS: EventBufferLimits = EventBufferLimits { bytes: 4 << 20, entries: 4096 };
/// The limits of the events that a shared buffer keeps once all its clients have read them, so that a client that
/// is catching up can join. A server has a buffer for each resource, and even a quiet one would reach
/// [`SHARED_LIMITS`] in time.
const DELIVERED_LIMITS: EventBufferLimits = EventBufferLimits { bytes: 64 << 10, entries: 256 };
/// The limits of a single client's event buffer. When it is full, reading from the store pauses until the
/// client has read the entries.
const PRIVATE_LIMITS: EventBufferLimits = EventBufferLimits { bytes: 1 << 20, entries: 256 };
/// The limits of one catch-up response, in bytes of keys and values and in revisions. The revision limit is
/// etcd's, which has no byte limit. A single revision may exceed the byte limit.
const CATCH_UP_BATCH_LIMITS: EventBufferLimits = EventBufferLimits { bytes: 16 << 20, entries: 1000 };

/// The watch parameters that must match for clients to share one store watch: all but the start revision.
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
struct EventBufferLimits {
    bytes: usize,
    entries: usize,
}

/// The batch limits that yield one entry per revision, as a shared event buffer uses.
const SINGLE_REVISION: EventBufferLimits = EventBufferLimits { bytes: 0, entries: 1 };

/// The registry of the event buffers that clients share, by watch parameters.
#[derive(Debug, Default)]
pub(in super::super) struct SharedEventBuffers(Mutex<HashMap<WatchParams, Weak<WatchEventBuffer>>>);

impl SharedEventBuffers {
    /// Returns the shared event buffer for these watch parameters, unless its store watch has ended.
    pub(super) fn find(&self, params: &WatchParams) -> Option<Arc<WatchEventBuffer>> {
        let feed = self.0.lock().get(params)?.upgrade()?;
        if feed.state.lock().ended.is_some() {
            return None;
        }
        Some(feed)
    }

    /// Registers a shared event buffer, and prunes dropped buffers when the map is full.
    fn insert(&self, params: WatchParams, feed: &Arc<WatchEventBuffer>) {
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, feed| feed.strong_count() > 0);
        }
        all.insert(params, Arc::downgrade(feed));
    }
}

/// The readers of an event buffer, which decide what happens when it is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EventBufferKind {
    /// Any number of clients read it. It evicts its oldest events, so that a slow client blocks no others.
    Shared,
    /// One client reads it. It pauses the store watch until that client has made room.
    Private,
}

/// Buffers the events of one store watch for one or more readers.
#[derive(Debug)]
pub(super) struct WatchEventBuffer {
    state: Mutex<EventBufferState>,
    /// Notified when a single client's event buffer has room again.
    room: Arc<Notify>,
    kind: EventBufferKind,
    /// Whether the store has events that have not been read into this buffer yet.
    is_behind: AtomicBool,
    progress: WatchProgress,
    read_task: Mutex<Option<AbortOnDropHandle<()>>>,
}

#[derive(Debug)]
struct EventBufferState {
    ring: VecDeque<Arc<WatchEventBatch>>,
    bytes: usize,
    /// The ring buffer holds all events after this revision.
    floor: Revision,
    /// The revision up to which events have been added to the ring buffer.
    position: Revision,
    /// The number of progress notifications received.
    progress_count: u64,
    ended: Option<Error>,
    readers: HashMap<u64, EventBufferReader>,
    next_reader: u64,
}

#[derive(Debug)]
struct EventBufferReader {
    wake: Arc<WatchSessionWaker>,
    /// The ID of the reader's subscription within its session.
    key: u64,
    /// Whether the reader has been woken and has not caught up since.
    woken: bool,
}

/// Wakes a watch session and records which of its subscriptions have new data.
#[derive(Debug, Default)]
pub(super) struct WatchSessionWaker {
    notify: Notify,
    keys: Mutex<Vec<u64>>,
}

impl WatchSessionWaker {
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

/// The result of reading from a watch event buffer.
#[derive(Debug)]
pub(super) enum EventBufferReadResult {
    /// The next batch of events after the reader's revision.
    Entry(Arc<WatchEventBatch>),
    /// The reader has caught up to the revision `position`.
    CaughtUp {
        position: Revision,
        /// The number of progress notifications received.
        progress_count: u64,
    },
    /// The reader's next events have already been evicted from the ring buffer.
    Evicted,
    /// The store watch has ended with this error.
    Ended(Error),
}

impl WatchEventBuffer {
    /// Opens a store watch at the current revision, and registers its event buffer for clients to share.
    pub(super) async fn shared(
        feeds: &SharedEventBuffers,
        store: &dyn Store,
        params: WatchParams,
    ) -> crate::Result<Arc<Self>> {
        let stream = store.watch(params.to_request(None)).await?;
        let position = stream.revision();
        let feed = Self::start(stream, position, EventBufferKind::Shared);
        feeds.insert(params, &feed);
        Ok(feed)
    }

    /// Opens a store watch from revision `from`, with an event buffer for a single client. Also returns the
    /// store's current revision.
    pub(super) async fn private(
        store: &dyn Store,
        params: &WatchParams,
        from: Revision,
    ) -> crate::Result<(Arc<Self>, Revision)> {
        let stream = store.watch(params.to_request(Some(from))).await?;
        let now = stream.revision();
        Ok((Self::start(stream, from - 1, EventBufferKind::Private), now))
    }

    fn start(stream: WatchStream, position: Revision, kind: EventBufferKind) -> Arc<Self> {
        let feed = Arc::new(Self {
            state: Mutex::new(EventBufferState::new(position)),
            room: Arc::default(),
            kind,
            // A single client's event buffer starts as lagging behind the store. If its watch starts at a
            // future revision, the first poll clears the flag.
            is_behind: AtomicBool::new(kind == EventBufferKind::Private),
            progress: stream.progress(),
            read_task: Mutex::default(),
        });
        let reading = tokio::spawn(run_feed(Arc::downgrade(&feed), stream));
        *feed.read_task.lock() = Some(AbortOnDropHandle::new(reading));
        feed
    }

    /// Whether a single client's event buffer is full, so that reading from the store must pause. If so,
    /// marks the buffer as lagging behind the store.
    fn is_full(&self) -> bool {
        let is_full = !self.is_shared() && self.state.lock().exceeds(PRIVATE_LIMITS);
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

    /// Adds a batch of watch responses to the ring buffer and wakes the readers. Returns whether the watch
    /// has ended.
    fn push_batch(&self, batch: WatchResponseBatch) -> bool {
        let WatchResponseBatch { responses, end } = batch;
        let entry = if responses.is_empty() {
            None
        } else if self.is_shared() {
            // A shared buffer reads one revision at a time, so this is the only response.
            responses.into_iter().next().map(WatchEventBatch::encoded)
        } else {
            Some(WatchEventBatch::merged(responses))
        };

        let mut state = self.state.lock();
        if self.is_shared() && state.is_delivered() {
            state.truncate(DELIVERED_LIMITS);
        }

        if let Some(entry) = entry {
            state.push(entry);
        }
        match &end {
            WatchBatchEndReason::Drained | WatchBatchEndReason::LimitReached => {}
            // Count every progress notification, even if it does not advance the revision.
            WatchBatchEndReason::Progress(revision) => {
                state.progress_count += 1;
                state.position = state.position.max(*revision);
            }
            WatchBatchEndReason::Closed(error) => state.ended = Some(error.clone()),
        }
        if self.is_shared() {
            state.truncate(SHARED_LIMITS);
        }
        state.wake_readers();
        matches!(end, WatchBatchEndReason::Closed(_))
    }

    pub(super) fn is_shared(&self) -> bool {
        self.kind == EventBufferKind::Shared
    }

    /// Whether the client of this event buffer is still catching up with the store. Always false for a shared
    /// buffer.
    pub(super) fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Returns the revision up to which the store's events have been read.
    pub(super) fn position(&self) -> Revision {
        self.state.lock().position
    }

    /// Whether a reader at `revision` can continue on this event buffer without missing or repeating events.
    pub(super) fn can_resume_at(&self, revision: Revision) -> bool {
        let state = self.state.lock();
        (state.floor..=state.position).contains(&revision)
    }

    /// Requests a progress notification. Returns the value that the notification counter reaches when the
    /// next notification arrives.
    pub(super) fn request_progress(&self) -> u64 {
        let awaited = self.state.lock().progress_count + 1;
        self.progress.request();
        awaited
    }

    /// Registers a reader that is woken with `key` when there is new data, and returns its ID.
    pub(super) fn add_reader(&self, wake: Arc<WatchSessionWaker>, key: u64) -> u64 {
        let mut state = self.state.lock();
        let id = state.next_reader;
        state.next_reader += 1;
        state.readers.insert(id, EventBufferReader { wake, key, woken: false });
        id
    }

    pub(super) fn remove_reader(&self, id: u64) {
        self.state.lock().readers.remove(&id);
    }

    /// Returns a reader's next events after revision `position`, or the reason why there are none.
    pub(super) fn read_after(&self, reader: u64, position: Revision) -> EventBufferReadResult {
        let mut state = self.state.lock();
        if position < state.floor {
            return EventBufferReadResult::Evicted;
        }
        // A private buffer has no other reader, so the events that this one has read can make room.
        if !self.is_shared() {
            state.drop_to(position);
            self.room.notify_one();
        }
        // Revisions in the ring are strictly increasing, because progress notifications are not stored.
        let at = state.ring.partition_point(|entry| entry.revision <= position);
        if let Some(entry) = state.ring.get(at) {
            return EventBufferReadResult::Entry(entry.clone());
        }
        if let Some(error) = &state.ended {
            return EventBufferReadResult::Ended(error.clone());
        }
        if let Some(reader) = state.readers.get_mut(&reader) {
            reader.woken = false;
        }
        EventBufferReadResult::CaughtUp { position: state.position, progress_count: state.progress_count }
    }
}

impl EventBufferState {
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

    fn push(&mut self, entry: WatchEventBatch) {
        self.position = entry.revision;
        self.bytes += entry.size_bytes();
        self.ring.push_back(Arc::new(entry));
    }

    fn exceeds(&self, limits: EventBufferLimits) -> bool {
        self.bytes > limits.bytes || self.ring.len() > limits.entries
    }

    /// Whether every reader has caught up since it was last woken.
    fn is_delivered(&self) -> bool {
        self.readers.values().all(|reader| !reader.woken)
    }

    fn truncate(&mut self, limits: EventBufferLimits) {
        while self.exceeds(limits) {
            self.drop_first();
        }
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
struct WatchResponseBatch {
    responses: Vec<WatchResponse>,
    end: WatchBatchEndReason,
}

/// The reason why a batch ended.
#[derive(Debug)]
enum WatchBatchEndReason {
    /// The store has no more events for the moment.
    Drained,
    /// A batch limit was reached, so more events may be ready.
    LimitReached,
    /// A progress notification for this revision arrived.
    Progress(Revision),
    /// The store watch ended with this error.
    Closed(Error),
}

impl WatchResponseBatch {
    /// Collects `first` and the responses that are immediately ready after it, up to `limits`.
    fn take(
        stream: &mut WatchStream,
        first: Option<crate::Result<WatchResponse>>,
        limits: EventBufferLimits,
    ) -> Self {
        let mut responses = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        let end = loop {
            let response = match next {
                Some(Ok(response)) => response,
                Some(Err(error)) => break WatchBatchEndReason::Closed(error),
                None => break WatchBatchEndReason::Closed(Error::closed()),
            };
            if response.events.is_empty() {
                break WatchBatchEndReason::Progress(response.revision);
            }

            bytes += response.events.iter().map(event_size).sum::<usize>();
            responses.push(response);
            if bytes >= limits.bytes || responses.len() >= limits.entries {
                break WatchBatchEndReason::LimitReached;
            }

            let Some(ready) = stream.next().now_or_never() else { break WatchBatchEndReason::Drained };
            next = ready;
        };
        Self { responses, end }
    }
}

fn event_size(event: &Event) -> usize {
    event.kv.bytes() + event.prev.as_ref().map_or(0, |kv| kv.bytes())
}

/// Reads a store watch into an event buffer until the buffer is dropped or the watch ends.
async fn run_feed(feed: Weak<WatchEventBuffer>, mut stream: WatchStream) {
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
        let limits = match feed.kind {
            EventBufferKind::Shared => SINGLE_REVISION,
            EventBufferKind::Private => CATCH_UP_BATCH_LIMITS,
        };
        let batch = WatchResponseBatch::take(&mut stream, first, limits);
        let has_ended = feed.push_batch(batch);
        if has_ended {
            return;
        }

        // Hold only a weak reference while waiting for room in the event buffer, so that the buffer can be
        // dropped meanwhile.
        let room = feed.room.clone();
        let weak = Arc::downgrade(&feed);
        drop(feed);
        while weak.upgrade().is_some_and(|feed| feed.is_full()) {
            room.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventKind, KeyValue, MemoryStore};

    const VALUE_BYTES: usize = 2000;

    fn push(buffer: &WatchEventBuffer, revision: Revision) {
        let kv =
            KeyValue { value: vec![7; VALUE_BYTES].into(), mod_revision: revision, ..KeyValue::default() };
        let events = vec![Event { kind: EventKind::Put, kv, prev: None }];
        let responses = vec![WatchResponse { revision, events }];
        buffer.push_batch(WatchResponseBatch { responses, end: WatchBatchEndReason::Drained });
    }

    /// Reads until the reader has caught up, and returns the number of revisions.
    fn read_all(buffer: &WatchEventBuffer, reader: u64, mut position: Revision) -> usize {
        let mut count = 0;
        while let EventBufferReadResult::Entry(entry) = buffer.read_after(reader, position) {
            position = entry.revision;
            count += 1;
        }
        count
    }

    #[tokio::test]
    async fn shared_event_buffer_keeps_events_only_while_a_reader_needs_them() {
        let store = MemoryStore::new();
        let params = WatchParams::from_request(&WatchRequest::prefix("/"));
        let buffer = WatchEventBuffer::shared(&SharedEventBuffers::default(), &store, params).await.unwrap();
        let fast = buffer.add_reader(Arc::default(), 0);
        let slow = buffer.add_reader(Arc::default(), 1);

        for revision in 2..=1001 {
            push(&buffer, revision);
            assert_eq!(read_all(&buffer, fast, revision - 1), 1);
        }
        assert_eq!(read_all(&buffer, slow, 1), 1000);

        push(&buffer, 1002);
        assert!(buffer.state.lock().bytes < DELIVERED_LIMITS.bytes + 2 * VALUE_BYTES);
        assert!(buffer.can_resume_at(990));
        assert_eq!(read_all(&buffer, slow, 1001), 1);
    }
}
