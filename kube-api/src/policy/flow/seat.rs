//! RAII guards for executing and queued requests.

use std::sync::Arc;

use tokio::time::Instant;

use super::metrics::RequestKind;
use super::plan::CompiledFlowSchema;
use super::queues::ExecutingRequest;

/// Holds the seats of an executing request and releases them on drop.
#[derive(Debug)]
pub(super) struct SeatGuard {
    schema: Arc<CompiledFlowSchema>,
    ticket: ExecutingRequest,
    kind: RequestKind,
    started_at: Instant,
}

impl SeatGuard {
    pub(super) fn new(schema: Arc<CompiledFlowSchema>, ticket: ExecutingRequest, kind: RequestKind) -> Self {
        schema.metrics.record_dispatch(kind, ticket.seats);
        Self { schema, ticket, kind, started_at: Instant::now() }
    }
}

impl Drop for SeatGuard {
    fn drop(&mut self) {
        self.schema.metrics.record_finish(self.kind, self.ticket.seats, self.started_at.elapsed());
        self.schema.level.finish(self.ticket);
    }
}

/// Holds a request's position in a queue and removes the request on drop.
#[derive(Debug)]
pub(super) struct QueueGuard {
    schema: Arc<CompiledFlowSchema>,
    /// The index of the queue, and the request's ID in it.
    queue: usize,
    id: u64,
    kind: RequestKind,
    enqueued_at: Instant,
}

impl QueueGuard {
    pub(super) fn new(schema: &Arc<CompiledFlowSchema>, queue: usize, id: u64, kind: RequestKind) -> Self {
        schema.metrics.record_enqueue(kind);
        Self { schema: Arc::clone(schema), queue, id, kind, enqueued_at: Instant::now() }
    }

    /// Records the queue wait time and whether the request got its seats.
    pub(super) fn finish(self, is_served: bool) {
        self.schema.metrics.record_wait(is_served, self.enqueued_at.elapsed());
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.schema.metrics.record_dequeue(self.kind);
        self.schema.level.cancel(self.queue, self.id);
    }
}
