//! Non-blocking event recording with a background writer.

use super::{EventLog, EventRecord};
use crate::{Clock, seed_for};
use kube::Client;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The capacity of the event queue. Further events are dropped, since events are best-effort and must never
/// block work.
const QUEUE_CAPACITY: usize = 1000;
/// The maximum length of a queued message, in bytes. Longer messages are truncated.
const MAX_MESSAGE: usize = 16 << 10;
/// The maximum number of attempts to send an event while the API server is unreachable.
const MAX_ATTEMPTS: u32 = 12;
/// The delay between attempts. The first delay is a random fraction of it.
const RETRY_DELAY: Duration = Duration::from_secs(10);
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
#[derive(Debug)]
pub struct EventWriter {
    log: EventLog,
    receiver: mpsc::Receiver<Box<EventRecord>>,
}

impl Recorder {
    /// Creates a recorder and the writer that must run to send its events, as core `v1` events like
    /// [`EventLog::counted`].
    pub fn new(client: Client, clock: Clock) -> (Self, EventWriter) {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { sender }, EventWriter { log: EventLog::counted(client, clock), receiver })
    }

    /// Queues an event for writing, or drops it if the queue is full.
    pub fn record(&self, mut event: EventRecord) {
        event.at.get_or_insert_with(Instant::now);
        event.message.truncate(event.message.floor_char_boundary(MAX_MESSAGE));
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
            let Some(event) = next else { return };
            self.write(&event, shutdown).await;
        }
    }

    async fn write(&self, event: &EventRecord, shutdown: &CancellationToken) {
        let Some(entry) = self.log.correlate(event) else { return };
        let mut delay = RETRY_DELAY.mul_f64(fastrand::Rng::with_seed(seed_for(&entry.name)).f64());
        for _ in 0..MAX_ATTEMPTS {
            let Err(error) = self.log.send(event, &entry).await else { return };
            tracing::debug!(%error, reason = %event.reason, "failed to write event");
            // Do not retry a request that the API server has rejected.
            let is_rejected = matches!(error, kube::Error::Api(_) | kube::Error::BuildRequest(_));
            if is_rejected || shutdown.run_until_cancelled(tokio::time::sleep(delay)).await.is_none() {
                return;
            }
            delay = RETRY_DELAY;
        }
    }
}
