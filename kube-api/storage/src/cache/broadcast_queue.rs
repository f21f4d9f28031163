//! A queue shared by all watchers with the same filter. Each change is enqueued once, and removed when the
//! last watcher has read it.

use std::collections::{BTreeMap, VecDeque};

use super::watcher::WatchMessage;

/// The number of bytes after which a watcher stops taking messages from the queue in one read.
const MAX_READ_BYTES: usize = 64 * 1024;

/// The limits on the number and total size of messages queued for one watcher.
#[derive(Debug, Clone, Copy)]
pub(super) struct WatchQueueLimits {
    pub(super) changes: usize,
    pub(super) bytes: usize,
}

/// A reader's position: the sequence number of the next message that it receives.
pub(super) type QueueReadCursor = u64;

/// A bounded multi-reader queue of watch messages that terminates readers that fall behind.
#[derive(Debug, Default)]
pub(super) struct BroadcastQueue {
    /// Queued messages, each with the number of readers that have not read it yet.
    unread: VecDeque<(WatchMessage, usize)>,
    first: QueueReadCursor,
    bytes: usize,
    readers: usize,
    /// The readers that were terminated for falling behind, grouped by cursor. Each group has its reader
    /// count and the messages that its readers still receive.
    terminated: BTreeMap<QueueReadCursor, (usize, Vec<WatchMessage>)>,
    is_closed: bool,
}

impl BroadcastQueue {
    /// Adds a reader that starts at the next message, and returns its cursor.
    pub(super) fn join(&mut self) -> QueueReadCursor {
        self.readers += 1;
        self.first + self.unread.len() as QueueReadCursor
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
    pub(super) fn push(&mut self, message: WatchMessage, limits: WatchQueueLimits) -> usize {
        let before = self.readers;
        while !self.unread.is_empty() && (self.unread.len() >= limits.changes || self.bytes > limits.bytes) {
            self.terminate_slowest();
        }
        if self.readers > 0 {
            self.bytes += message.size();
            self.unread.push_back((message, self.readers));
        }
        before - self.readers
    }

    /// Terminates the slowest readers. They still receive all queued messages, so that they can resume from a
    /// recent resourceVersion.
    fn terminate_slowest(&mut self) {
        let slowest = self.unread.front().map_or(0, |(_, readers)| *readers);
        let rest = self.unread.iter().map(|(message, _)| message.clone()).collect();
        self.terminated.insert(self.first, (slowest, rest));
        self.remove_readers(0, slowest);
    }

    /// Moves a batch of a reader's unread messages to `into`. Returns its next cursor, or `None` if this was
    /// its last batch and it has been removed.
    pub(super) fn read(
        &mut self,
        cursor: QueueReadCursor,
        into: &mut VecDeque<WatchMessage>,
    ) -> Option<QueueReadCursor> {
        let Some(skipped) = self.offset(cursor) else {
            into.extend(self.terminated.get(&cursor).into_iter().flat_map(|(_, rest)| rest).cloned());
            self.leave(cursor);
            return None;
        };
        let mut next = cursor;
        let mut bytes = 0;
        for (message, readers) in self.unread.range_mut(skipped..) {
            next += 1;
            bytes += message.size();
            *readers -= 1;
            into.push_back(message.clone());
            if bytes >= MAX_READ_BYTES {
                break;
            }
        }
        self.trim();
        if next == cursor && self.is_closed {
            self.leave(cursor);
            return None;
        }
        Some(next)
    }

    /// Removes a reader.
    pub(super) fn leave(&mut self, cursor: QueueReadCursor) {
        if let Some(skipped) = self.offset(cursor) {
            return self.remove_readers(skipped, 1);
        }
        match self.terminated.get_mut(&cursor) {
            Some((readers @ 2.., _)) => *readers -= 1,
            _ => _ = self.terminated.remove(&cursor),
        }
    }

    /// Converts a cursor to a queue index, or returns `None` if its reader was terminated.
    fn offset(&self, cursor: QueueReadCursor) -> Option<usize> {
        usize::try_from(cursor.checked_sub(self.first)?).ok()
    }

    /// Removes `count` readers from the queue, each of which has read the first `skipped` queued messages.
    fn remove_readers(&mut self, skipped: usize, count: usize) {
        self.readers -= count;
        self.unread.range_mut(skipped..).for_each(|(_, readers)| *readers -= count);
        self.trim();
    }

    fn trim(&mut self) {
        while let Some((message, 0)) = self.unread.front() {
            self.first += 1;
            self.bytes -= message.size();
            self.unread.pop_front();
        }
        if self.unread.is_empty() {
            self.unread.shrink_to(16);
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
                        assert_eq!(queue.push(WatchMessage::Bookmark(revision), limits), cut, "seed {seed}");
                    }
                }
            }
            readers.iter().for_each(|(cursor, ..)| queue.leave(*cursor));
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
        queue.push(WatchMessage::Bookmark(1), WatchQueueLimits { changes: 1, bytes: 0 });
        queue.close();
        let cursor = queue.read(cursor, &mut got).unwrap();
        assert_eq!((got.len(), queue.read(cursor, &mut got), queue.readers()), (1, None, 0));
    }
}
