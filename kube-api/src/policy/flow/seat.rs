//! RAII guards for executing and queued requests.

use std::sync::Arc;

use tokio::time::Instant;

use super::plan::CompiledFlowSchema;
use super::queues::ExecutingRequest;

/// Holds the seats of an executing request and releases them on drop.
#[derive(Debug)]
pub(super) struct SeatGuard {
    schema: Arc<CompiledFlowSchema>,
    ticket: ExecutingRequest,
    is_mutating: bool,
    started_at: Instant,
}

impl SeatGuard {
    pub(super) fn new(schema: Arc<CompiledFlowSchema>, ticket: ExecutingRequest, is_mutating: bool) -> Self {
        schema.metrics.record_dispatch(is_mutating, ticket.seats);
        Self { schema, ticket, is_mutating, started_at: Instant::now() }
    }
}

impl Drop for SeatGuard {
    fn drop(&mut self) {
        self.schema.metrics.record_finish(self.is_mutating, self.ticket.seats, self.started_at.elapsed());
        self.schema.level.finish(self.ticket);
    }
}

/// Holds a request's position in a queue and removes the request on drop.
#[derive(Debug)]
pub(super) struct QueueGuard {
    schema: Arc<CompiledFlowSchema>,
    position: (usize, u64),
    is_mutating: bool,
    enqueued_at: Instant,
}

impl QueueGuard {
    pub(super) fn new(schema: &Arc<CompiledFlowSchema>, position: (usize, u64), is_mutating: bool) -> Self {
        schema.metrics.waits(is_mutating, 1);
        Self { schema: Arc::clone(schema), position, is_mutating, enqueued_at: Instant::now() }
    }

    /// Records the queue wait time and whether the request got its seats.
    pub(super) fn finish(self, is_served: bool) {
        self.schema.metrics.record_wait(is_served, self.enqueued_at.elapsed());
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.schema.metrics.waits(self.is_mutating, -1);
        self.schema.level.cancel(self.position);
    }
}
