//! Buffers audit events and sends them in batches.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::backend::AuditBackend;
use super::dropped::DroppedEventCounters;
use super::{AuditDeliveryConfig, Throttle};

/// The upper bound on the batch wait and the throttle interval, whatever the settings.
const MAX_WAIT: Duration = Duration::from_secs(3600);

/// An audit event queue with a size limit in bytes, which also counts the batches in flight.
#[derive(Debug)]
pub(super) struct AuditBatchQueue {
    sender: mpsc::Sender<AuditQueueItem>,
    budget: Arc<Semaphore>,
    /// The queue's size limit, in bytes.
    capacity_bytes: usize,
}

#[derive(Debug)]
enum AuditQueueItem {
    Event(QueuedEvent),
    /// A marker that is acknowledged once all earlier events have been sent.
    Flush(oneshot::Sender<()>),
}

#[derive(Debug)]
struct QueuedEvent {
    bytes: Bytes,
    /// The event's share of the queue's byte budget.
    _permit: OwnedSemaphorePermit,
}

/// The queue has no room for an event.
#[derive(Debug, thiserror::Error)]
#[error("audit buffer queue blocked")]
pub(super) struct QueueFull;

impl AuditBatchQueue {
    /// Spawns the worker, which sends batches until the queue is dropped and drained.
    pub(super) fn start(
        backend: Arc<dyn AuditBackend>,
        delivery: &AuditDeliveryConfig,
        dropped: Arc<DroppedEventCounters>,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(delivery.buffer_events.max(1));
        let size = delivery.buffer_bytes.min(Semaphore::MAX_PERMITS);
        let budget = Arc::new(Semaphore::new(size));
        let max_in_flight = backend.max_in_flight();
        let in_flight = Arc::new(Semaphore::new(max_in_flight));
        let rate_limiter = delivery.throttle.map(BatchRateLimiter::new);
        let worker = AuditBatchWorker {
            receiver,
            backend,
            delivery: delivery.clone(),
            dropped,
            in_flight,
            max_in_flight,
            rate_limiter,
        };
        tokio::spawn(worker.run());
        Self { sender, budget, capacity_bytes: size }
    }

    /// Enqueues an event without waiting. Fails if the buffer is full.
    pub(super) fn push(&self, bytes: Bytes) -> Result<(), QueueFull> {
        let size = u32::try_from(bytes.len()).map_err(|_| QueueFull)?;
        let permit = Arc::clone(&self.budget).try_acquire_many_owned(size).map_err(|_| QueueFull)?;
        let event = QueuedEvent { bytes, _permit: permit };
        self.sender.try_send(AuditQueueItem::Event(event)).map_err(|_| QueueFull)
    }

    /// Returns the size of the queued and in-flight events, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.capacity_bytes.saturating_sub(self.budget.available_permits())
    }

    /// Resolves if the worker has ended, which it does not do on its own while the queue exists.
    pub(super) async fn failed(&self) {
        self.sender.closed().await;
    }

    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.sender.send(AuditQueueItem::Flush(done)).await.is_ok() {
            // An error means that the runtime is shutting down.
            let _ = flushed.await;
        }
    }
}

struct AuditBatchWorker {
    receiver: mpsc::Receiver<AuditQueueItem>,
    backend: Arc<dyn AuditBackend>,
    delivery: AuditDeliveryConfig,
    dropped: Arc<DroppedEventCounters>,
    /// One permit for each batch that may be in flight.
    in_flight: Arc<Semaphore>,
    max_in_flight: usize,
    rate_limiter: Option<BatchRateLimiter>,
}

impl AuditBatchWorker {
    async fn run(mut self) {
        while let Some(first) = self.receiver.recv().await {
            let (batch, flush_done) = self.collect_batch(first).await;
            for part in self.split_batch(batch) {
                self.send(part).await;
            }

            if let Some(flush_done) = flush_done {
                // All permits are free once no batch is in flight. The semaphore is never closed.
                let all = u32::try_from(self.max_in_flight).unwrap_or(u32::MAX);
                let _ = self.in_flight.acquire_many(all).await;
                // The caller may have stopped waiting.
                let _ = flush_done.send(());
            }
        }
    }

    /// Collects a batch that starts with `first`. Also returns the flush request that ended the batch, if any.
    async fn collect_batch(
        &mut self,
        first: AuditQueueItem,
    ) -> (Vec<QueuedEvent>, Option<oneshot::Sender<()>>) {
        let deadline = Instant::now() + self.delivery.batch_wait.min(MAX_WAIT);
        let mut batch = Vec::new();
        let mut next = Some(first);
        while let Some(item) = next {
            match item {
                AuditQueueItem::Event(line) => batch.push(line),
                AuditQueueItem::Flush(flush_done) => return (batch, Some(flush_done)),
            }
            if batch.len() >= self.delivery.batch_events {
                break;
            }
            // The batch also ends at the deadline, or when the queue is dropped.
            next = timeout_at(deadline, self.receiver.recv()).await.ok().flatten();
        }
        (batch, None)
    }

    /// Splits a batch so that each part fits the batch size limit.
    fn split_batch(&self, batch: Vec<QueuedEvent>) -> Vec<Vec<QueuedEvent>> {
        let limit = self.delivery.truncation.map_or(usize::MAX, |limits| limits.batch_bytes);
        let mut parts = Vec::new();
        let mut part = Vec::new();
        let mut part_bytes = 0;
        for event in batch {
            // An event that exceeds the limit by itself still gets a part of its own.
            if !part.is_empty() && part_bytes + event.bytes.len() > limit {
                parts.push(std::mem::take(&mut part));
                part_bytes = 0;
            }
            part_bytes += event.bytes.len();
            part.push(event);
        }

        if !part.is_empty() {
            parts.push(part);
        }
        parts
    }

    async fn send(&mut self, batch: Vec<QueuedEvent>) {
        if let Some(rate_limiter) = &mut self.rate_limiter {
            rate_limiter.wait().await;
        }
        let Ok(permit) = Arc::clone(&self.in_flight).acquire_owned().await else { return };
        let backend = Arc::clone(&self.backend);
        let dropped = Arc::clone(&self.dropped);
        let delivery = async move {
            let lines: Vec<Bytes> = batch.iter().map(|line| line.bytes.clone()).collect();
            if let Err(reason) = backend.deliver(&lines).await {
                dropped.add(backend.name(), lines.len(), &reason);
            }
            // The events count against the byte budget until their delivery has ended.
            drop(batch);
            drop(permit);
        };

        if self.max_in_flight == 1 {
            delivery.await;
        } else {
            tokio::spawn(delivery);
        }
    }
}

/// A rate limiter that spaces out batches and allows bursts.
struct BatchRateLimiter {
    interval: Duration,
    /// The burst allowance: the time by which a batch may be ahead of schedule.
    burst_allowance: Duration,
    /// The scheduled time of the next batch.
    next_at: Instant,
}

impl BatchRateLimiter {
    fn new(throttle: Throttle) -> Self {
        let interval =
            Duration::try_from_secs_f64(1.0 / throttle.per_second).unwrap_or(MAX_WAIT).min(MAX_WAIT);
        let burst_allowance = interval.saturating_mul(throttle.burst.saturating_sub(1));
        Self { interval, burst_allowance, next_at: Instant::now() }
    }

    async fn wait(&mut self) {
        self.next_at = self.next_at.max(Instant::now());
        if let Some(early) = self.next_at.checked_sub(self.burst_allowance) {
            sleep_until(early).await;
        }
        self.next_at += self.interval;
    }
}
