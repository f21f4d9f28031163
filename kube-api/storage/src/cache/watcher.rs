//! The receiving end of a watch on the cache.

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

use super::broadcast_queue::{BroadcastQueue, QueueReadCursor};
use super::change::{SharedWatchEvent, WatchEventType};
use super::entry::CacheEntry;

/// The estimated time to send one batch to one watcher.
const SEND_COST_PER_WATCHER: Duration = Duration::from_micros(20);
/// The additional batching delay while changes keep arriving, as a multiple of the time needed to send to all
/// watchers once.
const BUSY_DELAY_ROUNDS: u32 = 3;
/// The number of watchers of a change below which there is no batching delay, and above which it stops growing.
const MIN_BATCHED_FANOUT: usize = 100;
const MAX_BATCHED_FANOUT: usize = 10_000;

/// A message to a watcher: a watch event or a bookmark.
#[derive(Debug, Clone)]
pub enum WatchMessage {
    /// An object was added, modified or deleted.
    Change(Arc<SharedWatchEvent>),
    /// All changes up to this revision have been delivered.
    Bookmark(Revision),
}

impl WatchMessage {
    /// Creates the synthetic `ADDED` event for an object that exists when a watch starts.
    pub fn added(entry: Arc<CacheEntry>) -> Self {
        Self::Change(Arc::new(SharedWatchEvent::new(WatchEventType::Added, entry)))
    }

    pub(super) fn revision(&self) -> Revision {
        match self {
            Self::Change(event) => event.entry.revision(),
            Self::Bookmark(revision) => *revision,
        }
    }

    /// Estimates the memory that this message keeps alive, in bytes.
    pub fn size(&self) -> usize {
        if let Self::Change(event) = self { event.entry.size() } else { size_of::<Self>() }
    }
}

/// The queue and wakeup signal that the cache shares with all watchers of one filter.
#[derive(Debug, Default)]
pub(super) struct WatchChannel {
    pub(super) queue: Mutex<BroadcastQueue>,
    pub(super) notify: Notify,
}

/// A watch on the cache, which yields its initial events and then later changes.
#[derive(Debug)]
pub struct CacheWatcher {
    /// The revision of the initial events.
    pub revision: Revision,
    initial: VecDeque<WatchMessage>,
    /// Only changes after this revision are delivered.
    after: Revision,
    channel: Arc<WatchChannel>,
    /// The position in the shared queue, or `None` once the watch has ended.
    cursor: Option<QueueReadCursor>,
    buffered: VecDeque<WatchMessage>,
    is_expired: bool,
    /// The number of watchers that received the last change.
    last_fanout: Arc<AtomicUsize>,
}

impl CacheWatcher {
    pub(super) fn new(
        revision: Revision,
        after: Revision,
        initial: VecDeque<WatchMessage>,
        channel: Arc<WatchChannel>,
        last_fanout: Arc<AtomicUsize>,
    ) -> Self {
        let cursor = Some(channel.queue.lock().join());
        Self {
            revision,
            initial,
            after,
            channel,
            cursor,
            buffered: VecDeque::new(),
            is_expired: false,
            last_fanout,
        }
    }

    /// Replaces the events that the watcher receives before any live change.
    pub fn set_initial(&mut self, initial: VecDeque<WatchMessage>) {
        self.initial = initial;
    }

    /// Estimates the memory that the remaining initial events keep alive, in bytes.
    pub fn initial_bytes(&self) -> usize {
        self.initial.iter().map(WatchMessage::size).sum()
    }

    /// Returns whether the watch has ended because its unread changes were dropped to free memory.
    pub fn is_expired(&self) -> bool {
        self.is_expired
    }

    /// Returns the next initial event, if any remain.
    pub fn next_initial(&mut self) -> Option<WatchMessage> {
        let next = self.initial.pop_front();
        if next.is_none() {
            self.initial.shrink_to_fit();
        }
        next
    }

    /// Returns the next queued message without waiting.
    pub fn try_next(&mut self) -> Result<WatchMessage, TryRecvError> {
        loop {
            match self.buffered.pop_front() {
                Some(message) if message.revision() > self.after => return Ok(message),
                Some(_) => continue,
                None => {}
            }
            let cursor = self.cursor.ok_or(TryRecvError::Disconnected)?;
            let mut queue = self.channel.queue.lock();
            self.is_expired = queue.is_expired(cursor);
            self.cursor = queue.read(cursor, &mut self.buffered);
            if self.cursor == Some(cursor) {
                return Err(TryRecvError::Empty);
            }
        }
    }

    /// Sleeps after a send so that changes are batched. Every send costs one system call per watcher, so
    /// thousands of watchers would starve writers. There is no delay with few watchers, nor before
    /// the first change after an idle period.
    pub async fn batching_delay(&self) {
        let last_fanout = self.last_fanout.load(Ordering::Relaxed).min(MAX_BATCHED_FANOUT);
        if last_fanout < MIN_BATCHED_FANOUT {
            return;
        }
        let round = SEND_COST_PER_WATCHER
            * u32::try_from(last_fanout / Handle::current().metrics().num_workers()).unwrap_or(0);
        sleep(round).await;
        // Changes are arriving faster than they can be sent to all watchers one at a time.
        if self.cursor.is_some_and(|cursor| self.channel.queue.lock().pending_count(cursor) > 1) {
            sleep(round * BUSY_DELAY_ROUNDS).await;
        }
    }

    /// Waits for the next message. Returns `None` if the watch was terminated.
    pub async fn next(&mut self) -> Option<WatchMessage> {
        tokio::task::coop::consume_budget().await;
        if let Some(message) = self.next_initial() {
            return Some(message);
        }
        let channel = Arc::clone(&self.channel);
        loop {
            // Register for notification before checking the queue, so that no wakeup is missed.
            let notified = channel.notify.notified();
            match self.try_next() {
                Err(TryRecvError::Empty) => notified.await,
                message => return message.ok(),
            }
        }
    }
}

impl Drop for CacheWatcher {
    fn drop(&mut self) {
        if let Some(cursor) = self.cursor {
            self.channel.queue.lock().leave(cursor);
        }
    }
}
