//! What a request holds while it is served, and while it waits.

use std::sync::Arc;

use tokio::time::Instant;

use super::plan::Schema;
use super::queues::Ticket;

/// The places of a request that is served, until this is dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    schema: Arc<Schema>,
    ticket: Ticket,
    /// Whether it is one that changes something.
    changes: bool,
    since: Instant,
}

impl Seat {
    pub(super) fn new(schema: Arc<Schema>, ticket: Ticket, changes: bool) -> Self {
        schema.counts.serves(changes, ticket.seats);
        Self { schema, ticket, changes, since: Instant::now() }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.schema.counts.served(self.changes, self.ticket.seats, self.since.elapsed());
        self.schema.level.finish(self.ticket);
    }
}

/// A place in a queue, which is given up with this.
#[derive(Debug)]
pub(super) struct Waiting {
    schema: Arc<Schema>,
    place: (usize, u64),
    changes: bool,
    since: Instant,
}

impl Waiting {
    pub(super) fn new(schema: &Arc<Schema>, place: (usize, u64), changes: bool) -> Self {
        schema.counts.waits(changes, 1);
        Self { schema: Arc::clone(schema), place, changes, since: Instant::now() }
    }

    /// It is over: with a place or without one.
    pub(super) fn ended(self, is_served: bool) {
        self.schema.counts.waited(is_served, self.since.elapsed());
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.schema.counts.waits(self.changes, -1);
        self.schema.level.leave(self.place);
    }
}
