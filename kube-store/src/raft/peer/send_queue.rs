//! The queue of frames waiting to be sent to one peer.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The maximum size of a batch of frames, unless a single frame is larger.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// A bounded frame queue that drops its oldest frames when full and never blocks the sender.
#[derive(Debug)]
pub(super) struct SendQueue {
    queued: Mutex<QueuedFrames>,
    not_empty: Notify,
    max_bytes: usize,
}

#[derive(Debug, Default)]
struct QueuedFrames {
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl SendQueue {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { queued: Mutex::default(), not_empty: Notify::new(), max_bytes }
    }

    pub(super) fn push(&self, frame: Bytes) {
        let mut queued = self.queued.lock();
        queued.bytes += frame.len();
        queued.frames.push_back(frame);
        while queued.bytes > self.max_bytes
            && let Some(oldest) = queued.frames.pop_front()
        {
            queued.bytes -= oldest.len();
        }
        drop(queued);
        self.not_empty.notify_one();
    }

    /// Drops all queued frames. Used when the peer is unreachable.
    pub(super) fn clear(&self) {
        *self.queued.lock() = QueuedFrames::default();
    }

    /// Waits until the queue is not empty.
    pub(super) async fn wait(&self) {
        while self.queued.lock().frames.is_empty() {
            self.not_empty.notified().await;
        }
    }

    /// Waits for and returns the next non-empty batch of frames. Only one task may call this.
    pub(super) async fn next_batch(&self) -> Vec<Bytes> {
        loop {
            self.wait().await;
            let batch = self.queued.lock().pop_batch();
            if !batch.is_empty() {
                return batch;
            }
        }
    }
}

impl QueuedFrames {
    fn pop_batch(&mut self) -> Vec<Bytes> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(frame) =
            self.frames.pop_front_if(|frame| batch.is_empty() || bytes + frame.len() <= MAX_BATCH_BYTES)
        {
            bytes += frame.len();
            batch.push(frame);
        }
        self.bytes -= bytes;
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn send_queue_drops_oldest_frames_and_bounds_batches() {
        let queue = SendQueue::new(2 * MAX_BATCH_BYTES);
        (0..5u8).for_each(|n| queue.push(vec![n; MAX_BATCH_BYTES / 2].into()));
        let firsts = |frames: Vec<Bytes>| frames.iter().map(|frame| frame[0]).collect::<Vec<_>>();
        assert_eq!(firsts(queue.next_batch().await), [1, 2]);
        assert_eq!(firsts(queue.next_batch().await), [3, 4]);
        queue.push(vec![5; MAX_BATCH_BYTES + 1].into());
        queue.push(vec![6; 1].into());
        assert_eq!(firsts(queue.next_batch().await), [5], "one that is larger than a batch goes alone");
        queue.clear();
        queue.push(vec![7; 1].into());
        assert_eq!(firsts(queue.next_batch().await), [7]);
    }
}
