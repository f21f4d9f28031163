//! A queue shared by all watchers with the same filter. Each change is enqueued once, and removed when the
//! last watcher has read it.
//!
//! The queue only counts its readers. A reader's state follows from its cursor:
//!
//! - It is *active* while the cursor is not before the first queued message.
//! - It is *terminated* if the cursor is before that message, and the queue has kept a copy of the messages that the
//!   reader had yet to read. It receives those, and no later ones.
//! - It is *expired* if the cursor is before that message, and there is no such copy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kube_store::Revision;

use super::memory_budget::QueueCharge;
use super::watcher::WatchMessage;

/// The number of bytes after which a watcher stops taking messages from the queue in one read.
const MAX_READ_BYTES: usize = 64 * 1024;
/// The number of messages that an empty queue keeps room for.
const IDLE_CAPACITY: usize = 16;

/// The limits on the number and total size of messages queued for one watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct WatchQueueLimits {
    pub(super) changes: usize,
    pub(super) bytes: usize,
}

/// A reader's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct QueueReadCursor {
    /// The sequence number of the next message. It stops advancing when the reader is terminated.
    next: u64,
    /// The number of messages read since then.
    drained: usize,
}

/// A message, and for a change its part of the memory budget.
#[derive(Debug, Clone)]
pub(super) struct QueuedMessage {
    pub(super) message: WatchMessage,
    pub(super) _charge: Option<Arc<QueueCharge>>,
}

impl QueuedMessage {
    pub(super) fn bookmark(revision: Revision) -> Self {
        Self { message: WatchMessage::Bookmark(revision), _charge: None }
    }
}

/// A message, with the number of readers that have not read it yet.
#[derive(Debug)]
struct UnreadMessage {
    queued: QueuedMessage,
    readers: usize,
}

/// Readers that were terminated at the same position, with the messages that they still receive.
#[derive(Debug)]
struct TerminatedReaders {
    readers: usize,
    rest: Vec<QueuedMessage>,
}

/// A bounded multi-reader queue of watch messages that terminates readers that fall behind.
#[derive(Debug, Default)]
pub(super) struct BroadcastQueue {
    unread: VecDeque<UnreadMessage>,
    /// The sequence number of the first queued message.
    first: u64,
    bytes: usize,
    readers: usize,
    /// The readers that were terminated for falling behind, grouped by their next sequence number.
    terminated: BTreeMap<u64, TerminatedReaders>,
    is_closed: bool,
}

impl BroadcastQueue {
    /// Adds a reader that starts at the next message, and returns its cursor.
    pub(super) fn join(&mut self) -> QueueReadCursor {
        self.readers += 1;
        QueueReadCursor { next: self.first + self.unread.len() as u64, drained: 0 }
    }

    /// Returns the number of active readers.
    pub(super) fn readers(&self) -> usize {
        self.readers
    }

    /// Returns the number of bytes queued for the slowest reader.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of messages queued for a reader, or 0 if it was terminated.
    pub(super) fn pending_count(&self, cursor: QueueReadCursor) -> usize {
        self.offset(cursor).map_or(0, |skipped| self.unread.len() - skipped)
    }

    /// Closes the queue. Readers still receive the messages that are already queued.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Enqueues a message, and returns how many readers were terminated because their queue was full.
    pub(super) fn push(&mut self, queued: QueuedMessage, limits: WatchQueueLimits) -> usize {
        let before = self.readers;
        while !self.unread.is_empty() && (self.unread.len() >= limits.changes || self.bytes > limits.bytes) {
            self.terminate_slowest();
        }
        if self.readers > 0 {
            self.bytes += queued.message.size();
            self.unread.push_back(UnreadMessage { queued, readers: self.readers });
        }
        before - self.readers
    }

    /// Terminates the slowest readers. They still receive all queued messages, so that they can resume from a
    /// recent resourceVersion.
    fn terminate_slowest(&mut self) {
        let readers = self.slowest_readers();
        let rest = self.unread.iter().map(|unread| unread.queued.clone()).collect();
        self.terminated.insert(self.first, TerminatedReaders { readers, rest });
        self.remove_readers(0, readers);
    }

    /// Returns the number of readers that have yet to read the first queued message.
    fn slowest_readers(&self) -> usize {
        self.unread.front().map_or(0, |unread| unread.readers)
    }

    /// Returns the revision of the oldest message that any reader has yet to read.
    pub(super) fn oldest_revision(&self) -> Option<Revision> {
        let oldest = match self.terminated.first_key_value() {
            Some((_, terminated)) => terminated.rest.first(),
            None => self.unread.front().map(|unread| &unread.queued),
        };
        oldest.map(|queued| queued.message.revision())
    }

    /// Removes the readers that have yet to read a message up to `revision`, and drops their messages.
    pub(super) fn expire_through(&mut self, revision: Revision) {
        while self.oldest_revision().is_some_and(|oldest| oldest <= revision) {
            // Terminated readers are further behind than any active one, so they expire first.
            if self.terminated.is_empty() {
                self.remove_readers(0, self.slowest_readers());
            } else {
                self.terminated.pop_first();
            }
        }
    }

    /// Returns whether a reader's messages were dropped.
    pub(super) fn is_expired(&self, cursor: QueueReadCursor) -> bool {
        self.offset(cursor).is_none() && !self.terminated.contains_key(&cursor.next)
    }

    /// Moves a batch of a reader's unread messages to `into`. Returns its next cursor, or `None` if this was
    /// its last batch and it has been removed.
    pub(super) fn read(
        &mut self,
        cursor: QueueReadCursor,
        into: &mut VecDeque<WatchMessage>,
    ) -> Option<QueueReadCursor> {
        let Some(skipped) = self.offset(cursor) else { return self.read_terminated(cursor, into) };
        let mut next = cursor;
        let mut bytes = 0;
        for unread in self.unread.range_mut(skipped..) {
            next.next += 1;
            bytes += unread.queued.message.size();
            unread.readers -= 1;
            into.push_back(unread.queued.message.clone());
            if bytes >= MAX_READ_BYTES {
                break;
            }
        }
        self.trim();

        // A closed queue ends a reader only once it has nothing left to read.
        let is_caught_up = next == cursor;
        if is_caught_up && self.is_closed {
            self.leave(cursor);
            return None;
        }
        Some(next)
    }

    /// Reads in batches too, because the messages that a reader has taken no longer count against the budget.
    fn read_terminated(
        &mut self,
        mut cursor: QueueReadCursor,
        into: &mut VecDeque<WatchMessage>,
    ) -> Option<QueueReadCursor> {
        let terminated = self.terminated.get(&cursor.next)?;
        let mut bytes = 0;
        for QueuedMessage { message, .. } in &terminated.rest[cursor.drained..] {
            if bytes >= MAX_READ_BYTES {
                return Some(cursor);
            }
            cursor.drained += 1;
            bytes += message.size();
            into.push_back(message.clone());
        }
        self.leave(cursor);
        None
    }

    /// Removes a reader.
    pub(super) fn leave(&mut self, cursor: QueueReadCursor) {
        if let Some(skipped) = self.offset(cursor) {
            return self.remove_readers(skipped, 1);
        }
        if let Some(terminated) = self.terminated.get_mut(&cursor.next)
            && terminated.readers > 1
        {
            terminated.readers -= 1;
        } else {
            self.terminated.remove(&cursor.next);
        }
    }

    /// Converts a cursor to a queue index, or returns `None` if its reader was terminated.
    fn offset(&self, cursor: QueueReadCursor) -> Option<usize> {
        usize::try_from(cursor.next.checked_sub(self.first)?).ok()
    }

    /// Removes `count` readers from the queue, each of which has read the first `skipped` queued messages.
    fn remove_readers(&mut self, skipped: usize, count: usize) {
        self.readers -= count;
        for unread in self.unread.range_mut(skipped..) {
            unread.readers -= count;
        }
        self.trim();
    }

    /// Drops the messages that all readers have read.
    fn trim(&mut self) {
        while let Some(read) = self.unread.pop_front_if(|unread| unread.readers == 0) {
            self.first += 1;
            self.bytes -= read.queued.message.size();
        }
        // Most queues are idle, and must not keep the capacity of their largest burst.
        if self.unread.is_empty() {
            self.unread.shrink_to(IDLE_CAPACITY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that each reader of the shared queue receives exactly the messages that it would receive from a
    /// private queue.
    #[test]
    fn broadcast_queue_behaves_like_private_queue_per_reader() {
        let limits = WatchQueueLimits { changes: 5, bytes: usize::MAX };
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut queue = BroadcastQueue::default();
            let mut readers: Vec<(QueueReadCursor, Vec<i64>, bool)> = Vec::new();
            for revision in 0..300 {
                match (random.u8(..10), random.usize(..readers.len().max(1))) {
                    (0, _) => readers.push((queue.join(), Vec::new(), false)),
                    (1, at) if at < readers.len() && random.bool() => queue.leave(readers.swap_remove(at).0),
                    (2..=4, at) if at < readers.len() => {
                        let (cursor, due, is_cut) = readers.swap_remove(at);
                        let mut got = VecDeque::new();
                        let next = queue.read(cursor, &mut got);
                        let got: Vec<i64> = got.iter().map(WatchMessage::revision).collect();
                        assert_eq!((got, next.is_none()), (due, is_cut), "seed {seed}");
                        readers.extend(next.map(|cursor| (cursor, Vec::new(), false)));
                    }
                    _ => {
                        let mut cut = 0;
                        for (_, due, is_cut) in readers.iter_mut().filter(|(.., is_cut)| !is_cut) {
                            *is_cut = due.len() == limits.changes;
                            if *is_cut { cut += 1 } else { due.push(revision) }
                        }
                        assert_eq!(queue.push(QueuedMessage::bookmark(revision), limits), cut, "seed {seed}");
                    }
                }
            }
            for (cursor, ..) in &readers {
                queue.leave(*cursor);
            }
            assert_eq!(
                (queue.unread.len(), queue.terminated.len(), queue.bytes, queue.readers),
                (0, 0, 0, 0)
            );
        }
    }

    #[test]
    fn broadcast_queue_delivers_queued_messages_after_close() {
        let mut queue = BroadcastQueue::default();
        let mut got = VecDeque::new();
        let cursor = queue.join();
        queue.push(QueuedMessage::bookmark(1), WatchQueueLimits { changes: 1, bytes: 0 });
        queue.close();
        let cursor = queue.read(cursor, &mut got).unwrap();
        assert_eq!((got.len(), queue.read(cursor, &mut got), queue.readers()), (1, None, 0));
    }
}
