//! Events that wait until there are enough for a batch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::losses::Losses;
use super::outlet::Outlet;
use super::{Delivery, Throttle};

/// Nothing waits longer than this, whatever the settings say.
const LONGEST: Duration = Duration::from_secs(3600);

/// A queue with a budget in bytes, which what is on its way counts against, too.
#[derive(Debug)]
pub(super) struct Queue {
    sender: mpsc::Sender<Item>,
    room: Arc<Semaphore>,
    /// All the room that there is, in bytes.
    size: usize,
}

#[derive(Debug)]
enum Item {
    Event(Line),
    /// Says when all before it is gone.
    Flush(oneshot::Sender<()>),
}

#[derive(Debug)]
struct Line {
    bytes: Bytes,
    _room: OwnedSemaphorePermit,
}

impl Queue {
    /// Begins to hand on what comes, until the queue is gone and empty.
    pub(super) fn start(outlet: Arc<dyn Outlet>, delivery: &Delivery, losses: Arc<Losses>) -> Self {
        let (sender, receiver) = mpsc::channel(delivery.buffer_events.max(1));
        let size = delivery.buffer_bytes.min(Semaphore::MAX_PERMITS);
        let room = Arc::new(Semaphore::new(size));
        let places = outlet.at_once();
        let ways = Arc::new(Semaphore::new(places));
        let pace = delivery.throttle.map(Pace::new);
        let worker = Worker { receiver, outlet, delivery: delivery.clone(), losses, ways, places, pace };
        tokio::spawn(worker.run());
        Self { sender, room, size }
    }

    /// Takes an event at once, or says why there is no room.
    pub(super) fn push(&self, bytes: Bytes) -> Result<(), &'static str> {
        let full = "audit buffer queue blocked";
        let size = u32::try_from(bytes.len()).map_err(|_| full)?;
        let room = Arc::clone(&self.room).try_acquire_many_owned(size).map_err(|_| full)?;
        self.sender.try_send(Item::Event(Line { bytes, _room: room })).map_err(|_| full)
    }

    /// Bytes that wait or are on their way.
    pub(super) fn bytes(&self) -> usize {
        self.size.saturating_sub(self.room.available_permits())
    }

    pub(super) async fn flush(&self) {
        let (done, gone) = oneshot::channel();
        if self.sender.send(Item::Flush(done)).await.is_ok() {
            // An error says that the runtime ends.
            let _ = gone.await;
        }
    }
}

struct Worker {
    receiver: mpsc::Receiver<Item>,
    outlet: Arc<dyn Outlet>,
    delivery: Delivery,
    losses: Arc<Losses>,
    /// A permit for each batch that may be on its way.
    ways: Arc<Semaphore>,
    places: usize,
    pace: Option<Pace>,
}

impl Worker {
    async fn run(mut self) {
        while let Some(first) = self.receiver.recv().await {
            let (batch, asked) = self.collect(first).await;
            for part in self.parts(batch) {
                self.send(part).await;
            }
            if let Some(asked) = asked {
                let all = u32::try_from(self.places).unwrap_or(u32::MAX);
                let _ = self.ways.acquire_many(all).await;
                let _ = asked.send(());
            }
        }
    }

    /// A batch that begins with this, and who wants to know when it is gone.
    async fn collect(&mut self, first: Item) -> (Vec<Line>, Option<oneshot::Sender<()>>) {
        let deadline = Instant::now() + self.delivery.batch_wait.min(LONGEST);
        let (mut batch, mut next) = (Vec::new(), Some(first));
        while let Some(item) = next {
            match item {
                Item::Event(line) => batch.push(line),
                Item::Flush(asked) => return (batch, Some(asked)),
            }
            if batch.len() >= self.delivery.batch_events {
                break;
            }
            next = timeout_at(deadline, self.receiver.recv()).await.ok().flatten();
        }
        (batch, None)
    }

    /// The same in batches that are not too large.
    fn parts(&self, batch: Vec<Line>) -> Vec<Vec<Line>> {
        let limit = self.delivery.truncation.map_or(usize::MAX, |limits| limits.batch_bytes);
        let (mut parts, mut size) = (Vec::<Vec<Line>>::new(), 0);
        for line in batch {
            size += line.bytes.len();
            match parts.last_mut() {
                Some(part) if size <= limit => part.push(line),
                _ => {
                    size = line.bytes.len();
                    parts.push(vec![line]);
                }
            }
        }
        parts
    }

    async fn send(&mut self, batch: Vec<Line>) {
        if let Some(pace) = &mut self.pace {
            pace.wait().await;
        }
        let Ok(way) = Arc::clone(&self.ways).acquire_owned().await else { return };
        let (outlet, losses) = (Arc::clone(&self.outlet), Arc::clone(&self.losses));
        let delivery = async move {
            let lines: Vec<Bytes> = batch.iter().map(|line| line.bytes.clone()).collect();
            if let Err(why) = outlet.deliver(&lines).await {
                losses.add(outlet.name(), lines.len(), &why);
            }
            drop((batch, way));
        };
        if self.places == 1 { delivery.await } else { drop(tokio::spawn(delivery)) }
    }
}

/// Keeps batches apart.
struct Pace {
    every: Duration,
    /// How far ahead of its time a batch may be.
    ahead: Duration,
    /// When the next one is due.
    due: Instant,
}

impl Pace {
    fn new(throttle: Throttle) -> Self {
        let every = Duration::try_from_secs_f64(1.0 / throttle.per_second).unwrap_or(LONGEST).min(LONGEST);
        let ahead = every.saturating_mul(throttle.burst.saturating_sub(1));
        Self { every, ahead, due: Instant::now() }
    }

    async fn wait(&mut self) {
        self.due = self.due.max(Instant::now());
        if let Some(early) = self.due.checked_sub(self.ahead) {
            sleep_until(early).await;
        }
        self.due += self.every;
    }
}
