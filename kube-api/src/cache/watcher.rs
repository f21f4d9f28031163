//! One watcher's end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kube_store::Revision;
use tokio::sync::mpsc::{self, error::TryRecvError};

use super::entry::{ChangeKind, Entry};

/// What a watcher gets.
#[derive(Debug, Clone)]
pub(crate) enum Delivery {
    /// An object came, changed or went.
    Change(ChangeKind, Arc<Entry>),
    /// Nothing up to this revision is missing.
    Bookmark(Revision),
}

/// A queue of deliveries: first what there is, then what comes.
#[derive(Debug)]
pub(crate) struct Watcher {
    /// Revision of the initial deliveries.
    pub(crate) revision: Revision,
    initial: VecDeque<Delivery>,
    receiver: mpsc::Receiver<Delivery>,
    /// Bytes in the queue.
    waiting: Arc<AtomicUsize>,
    /// How many watchers got the last change.
    crowd: Arc<AtomicUsize>,
}

impl Watcher {
    pub(super) fn new(
        revision: Revision,
        initial: VecDeque<Delivery>,
        receiver: mpsc::Receiver<Delivery>,
        waiting: Arc<AtomicUsize>,
        crowd: Arc<AtomicUsize>,
    ) -> Self {
        Self { revision, initial, receiver, waiting, crowd }
    }

    /// The next of the initial deliveries.
    pub(crate) fn initial(&mut self) -> Option<Delivery> {
        self.initial.pop_front()
    }

    /// What has come already.
    pub(crate) fn waiting(&mut self) -> Result<Delivery, TryRecvError> {
        let delivery = self.receiver.try_recv()?;
        self.count(&delivery);
        Ok(delivery)
    }

    /// How long to let changes gather after some were sent. Each sending is a system call for each watcher, so thousands of them would
    /// leave writers no time; a few dozen never rest, and nobody does before the first change after a quiet time.
    pub(crate) fn rest(&self) -> Option<Duration> {
        let crowd = self.crowd.load(Ordering::Relaxed).min(10_000);
        (crowd >= 100).then(|| Duration::from_micros(20 * crowd as u64))
    }

    fn count(&self, delivery: &Delivery) {
        if let Delivery::Change(_, entry) = delivery {
            self.waiting.fetch_sub(entry.size(), Ordering::Relaxed);
        }
    }

    /// What comes next; `None` when the watcher was cut.
    pub(crate) async fn next(&mut self) -> Option<Delivery> {
        if let Some(delivery) = self.initial.pop_front() {
            return Some(delivery);
        }
        let delivery = self.receiver.recv().await?;
        self.count(&delivery);
        Some(delivery)
    }
}
