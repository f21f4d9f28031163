//! Non-blocking event recording with a background writer.

use super::correlator::CorrelatedEvent;
use super::{EventLog, EventRecord};
use crate::Clock;
use futures::{StreamExt, stream};
use kube::Client;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The largest capacity of the event queue. Further events are dropped, since events are best-effort and must never
/// block work. The loss of a third of 5,000 nodes causes this many at once.
const MAX_CAPACITY: usize = 50_000;
/// The machine's memory for each queued event, which takes up to 2 KiB. Every controller has its own queue.
const MEMORY_PER_EVENT: u64 = 128 << 10;
/// The maximum length of a queued message, in bytes. Longer messages are truncated.
const MAX_MESSAGE: usize = 16 << 10;
/// Once one in this many slots is taken, messages are truncated to [`MAX_MESSAGE_IN_LONG_QUEUE`], to bound the
/// queue's memory.
const LONG_QUEUE_DIVISOR: usize = 50;
const MAX_MESSAGE_IN_LONG_QUEUE: usize = 1 << 10;
/// The queue length from which events are written in batches. Until then, all keep their order.
const MIN_BATCH: usize = 64;
const MAX_BATCH: usize = 512;
/// The number of objects in a batch whose events are written concurrently.
const CONCURRENCY: usize = 32;
/// The time allowed for flushing queued events at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// An event recorder. Recording never blocks. Cheap to clone.
#[doc(alias = "EventRecorder")]
#[derive(Clone, Debug)]
pub struct Recorder {
    /// Events are boxed because a channel preallocates 32 slots, and every node has a recorder.
    sender: mpsc::Sender<Box<EventRecord>>,
}

/// Writes a [`Recorder`]'s events to the API server. The caller must run it.
///
/// The events about one object are written in order. With a backlog, those about different objects are written
/// concurrently, and consecutive repeats of an event share one update of its count.
#[derive(Debug)]
pub struct EventWriter {
    log: EventLog,
    receiver: mpsc::Receiver<Box<EventRecord>>,
    /// Whether the current backlog has filled the queue, which is logged once.
    has_overflowed: bool,
}

struct PendingWrite {
    event: Box<EventRecord>,
    entry: CorrelatedEvent,
}

impl Recorder {
    /// Creates a recorder and the writer that must run to send its events, as core `v1` events like
    /// [`EventLog::counted`].
    pub fn new(client: Client, clock: Clock) -> (Self, EventWriter) {
        let (sender, receiver) = mpsc::channel(queue_capacity(kube_shared_base::memory_limit()));
        (
            Self { sender },
            EventWriter { log: EventLog::counted(client, clock), receiver, has_overflowed: false },
        )
    }

    /// Queues an event for writing, or drops it if the queue is full.
    pub fn record(&self, mut event: EventRecord) {
        event.at.get_or_insert_with(Instant::now);

        let capacity = self.sender.max_capacity();
        let is_long = capacity - self.sender.capacity() >= capacity / LONG_QUEUE_DIVISOR;
        let max_message = if is_long { MAX_MESSAGE_IN_LONG_QUEUE } else { MAX_MESSAGE };
        event.message.truncate(event.message.floor_char_boundary(max_message));
        event.message.shrink_to(max_message);

        if let Err(error) = self.sender.try_send(Box::new(event)) {
            tracing::debug!(%error, "failed to queue event, dropping it");
        }
    }
}

impl EventWriter {
    /// Writes events until `shutdown`. Events still queued then get one attempt each, for at most five
    /// seconds in total.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let flush_deadline = async {
            shutdown.cancelled().await;
            tokio::time::sleep(FLUSH_TIMEOUT).await;
        };
        tokio::select! {
            () = self.write_all(&shutdown) => {}
            () = flush_deadline => tracing::debug!("event flush timed out at shutdown, dropping queued events"),
        }
    }

    async fn write_all(&mut self, shutdown: &CancellationToken) {
        loop {
            let next = tokio::select! {
                biased;
                next = self.receiver.recv() => next,
                () = shutdown.cancelled() => return,
            };
            let Some(first) = next else { return };

            let batch = self.take_batch(first);
            stream::iter(batch)
                .for_each_concurrent(CONCURRENCY, |writes| self.write_in_order(writes, shutdown))
                .await;
        }
    }

    /// Returns the writes for `first` and for a part of the backlog, if there is one, grouped by object.
    fn take_batch(&mut self, first: Box<EventRecord>) -> Vec<Vec<PendingWrite>> {
        let queued = self.receiver.len() + 1;
        if queued >= self.receiver.max_capacity() && !self.has_overflowed {
            tracing::warn!(component = %first.component, "event queue is full, dropping new events");
            self.has_overflowed = true;
        }
        if queued < MIN_BATCH {
            self.has_overflowed = false;
        }

        let size = if queued < MIN_BATCH { 1 } else { MAX_BATCH };
        let backlog = std::iter::from_fn(|| self.receiver.try_recv().ok());
        let mut by_object = BTreeMap::<_, Vec<PendingWrite>>::new();
        for event in std::iter::once(first).chain(backlog).take(size) {
            let Some(entry) = self.log.correlate(&event) else { continue };
            let object = (event.about.namespace.clone(), event.about.name.clone());
            let writes = by_object.entry(object).or_default();

            // An update sets every field that the one before it would.
            writes.pop_if(|last| last.entry.name == entry.name && last.entry.count > 1);
            writes.push(PendingWrite { event, entry });
        }
        by_object.into_values().collect()
    }

    async fn write_in_order(&self, writes: Vec<PendingWrite>, shutdown: &CancellationToken) {
        for PendingWrite { event, entry } in writes {
            self.log.send_with_retries(&event, &entry, shutdown).await;
        }
    }
}

/// Returns the capacity of an event queue on a machine with `memory` bytes.
pub(super) fn queue_capacity(memory: u64) -> usize {
    usize::try_from(memory / MEMORY_PER_EVENT).unwrap_or(MAX_CAPACITY).clamp(MAX_BATCH, MAX_CAPACITY)
}
