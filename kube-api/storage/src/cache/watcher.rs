//! One watcher's end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kube_store::Revision;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::sleep;

use super::change::{ChangeKind, Told};
use super::entry::Entry;
use super::feed::{Feed, Place};

/// About what it takes to send something to one watcher.
const SENDING: Duration = Duration::from_micros(20);
/// For how many rounds of sending to all of them watchers rest while changes keep coming.
const REST: u32 = 3;

/// What a watcher gets.
#[derive(Debug, Clone)]
pub enum Delivery {
    /// An object came, changed or went.
    Change(Arc<Told>),
    /// Nothing up to this revision is missing.
    Bookmark(Revision),
}

impl Delivery {
    /// An object that is there when a watch begins.
    pub fn added(entry: Arc<Entry>) -> Self {
        Self::Change(Arc::new(Told::new(ChangeKind::Added, entry)))
    }

    pub(super) fn revision(&self) -> Revision {
        match self {
            Self::Change(told) => told.entry.revision(),
            Self::Bookmark(revision) => *revision,
        }
    }

    /// About what it keeps in memory.
    pub(super) fn size(&self) -> usize {
        if let Self::Change(told) = self { told.entry.size() } else { size_of::<Self>() }
    }
}

/// What watchers of the same objects share with the cache.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) feed: Mutex<Feed>,
    pub(super) news: Notify,
}

/// A queue of deliveries: first what there is, then what comes.
#[derive(Debug)]
pub struct Watcher {
    /// Revision of the initial deliveries.
    pub revision: Revision,
    initial: VecDeque<Delivery>,
    /// What comes is told if it is later than this.
    after: Revision,
    source: Arc<Source>,
    /// `None`: nothing more comes from there.
    place: Option<Place>,
    taken: VecDeque<Delivery>,
    /// How many watchers got the last change.
    crowd: Arc<AtomicUsize>,
}

impl Watcher {
    pub(super) fn new(
        [revision, after]: [Revision; 2],
        initial: VecDeque<Delivery>,
        source: Arc<Source>,
        crowd: Arc<AtomicUsize>,
    ) -> Self {
        let place = Some(source.feed.lock().join());
        Self { revision, initial, after, source, place, taken: VecDeque::new(), crowd }
    }

    /// Puts these in the place of the initial deliveries.
    pub fn begin_with(&mut self, initial: VecDeque<Delivery>) {
        self.initial = initial;
    }

    /// The next of the initial deliveries.
    pub fn initial(&mut self) -> Option<Delivery> {
        let next = self.initial.pop_front();
        if next.is_none() {
            self.initial.shrink_to_fit();
        }
        next
    }

    /// What has come already.
    pub fn waiting(&mut self) -> Result<Delivery, TryRecvError> {
        loop {
            match self.taken.pop_front() {
                Some(delivery) if delivery.revision() > self.after => return Ok(delivery),
                Some(_) => continue,
                None => {}
            }
            let place = self.place.ok_or(TryRecvError::Disconnected)?;
            self.place = self.source.feed.lock().read(place, &mut self.taken);
            if self.place == Some(place) {
                return Err(TryRecvError::Empty);
            }
        }
    }

    /// Lets changes gather after some were sent. Each sending is a system call for each watcher, so thousands of them would leave writers
    /// no time; a few dozen never rest, and nobody does before the first change after a quiet time.
    pub async fn rest(&self) {
        let crowd = self.crowd.load(Ordering::Relaxed).min(10_000);
        if crowd < 100 {
            return;
        }
        let round = SENDING * u32::try_from(crowd / Handle::current().metrics().num_workers()).unwrap_or(0);
        sleep(round).await;
        // Changes come faster than rounds could bring them one by one.
        if self.place.is_some_and(|place| self.source.feed.lock().after(place) > 1) {
            sleep(round * REST).await;
        }
    }

    /// What comes next; `None` when the watcher was cut.
    pub async fn next(&mut self) -> Option<Delivery> {
        tokio::task::coop::consume_budget().await;
        if let Some(delivery) = self.initial() {
            return Some(delivery);
        }
        let source = Arc::clone(&self.source);
        loop {
            // Before the look, so that nothing comes in between.
            let news = source.news.notified();
            match self.waiting() {
                Err(TryRecvError::Empty) => news.await,
                delivery => return delivery.ok(),
            }
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if let Some(place) = self.place {
            self.source.feed.lock().leave(place);
        }
    }
}
