//! Recording without waiting.

use super::{EventLog, Happening};
use crate::{Clock, seed_for};
use kube::Client;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Events waiting to be written; more are dropped, as events are advice and must never hold up work.
const WAITING: usize = 1000;
/// Longest message that may wait, in bytes; the rest of a longer one is cut off.
const MAX_MESSAGE: usize = 16 << 10;
/// How often an event is tried that does not reach the server.
const TRIES: u32 = 12;
/// The pause between tries; the first is shorter, as chance has it.
const PAUSE: Duration = Duration::from_secs(10);
/// How long events are still written after the shutdown.
const LAST: Duration = Duration::from_secs(5);

/// An event recorder. Recording never blocks. Cheap to clone.
#[doc(alias = "EventRecorder")]
#[derive(Clone, Debug)]
pub struct Recorder {
    /// A channel has room for 32 from the start, and every node has one.
    sender: mpsc::Sender<Box<Happening>>,
}

/// Writes a [`Recorder`]'s events to the API server. The caller must run it.
#[derive(Debug)]
pub struct EventWriter {
    log: EventLog,
    receiver: mpsc::Receiver<Box<Happening>>,
}

impl Recorder {
    /// A recorder and the writer that must run for its events to be written, in the form of [`EventLog::counted`].
    pub fn new(client: Client, clock: Clock) -> (Self, EventWriter) {
        let (sender, receiver) = mpsc::channel(WAITING);
        (Self { sender }, EventWriter { log: EventLog::counted(client, clock), receiver })
    }

    /// Records an event.
    pub fn record(&self, mut happening: Happening) {
        happening.at.get_or_insert_with(Instant::now);
        happening.message.truncate(happening.message.floor_char_boundary(MAX_MESSAGE));
        if let Err(error) = self.sender.try_send(Box::new(happening)) {
            tracing::debug!(%error, "failed to queue event, dropping it");
        }
    }
}

impl EventWriter {
    /// Writes events until `shutdown`; those waiting then are still tried once, for five seconds in all.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let over = async {
            shutdown.cancelled().await;
            tokio::time::sleep(LAST).await;
        };
        tokio::select! {
            () = self.write_all(&shutdown) => {}
            () = over => tracing::debug!("event flush timed out at shutdown, dropping queued events"),
        }
    }

    async fn write_all(&mut self, shutdown: &CancellationToken) {
        loop {
            let next = tokio::select! {
                biased;
                next = self.receiver.recv() => next,
                () = shutdown.cancelled() => return,
            };
            let Some(happening) = next else { return };
            self.write(&happening, shutdown).await;
        }
    }

    async fn write(&self, happening: &Happening, shutdown: &CancellationToken) {
        let Some(entry) = self.log.note(happening) else { return };
        let mut pause = PAUSE.mul_f64(fastrand::Rng::with_seed(seed_for(&entry.name)).f64());
        for _ in 0..TRIES {
            let Err(error) = self.log.send(happening, &entry).await else { return };
            tracing::debug!(%error, reason = %happening.reason, "failed to write event");
            // What a server has refused it will refuse again.
            let is_refused = matches!(error, kube::Error::Api(_) | kube::Error::BuildRequest(_));
            if is_refused || shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
            pause = PAUSE;
        }
    }
}
