//! An in-memory audit sink.

use std::collections::VecDeque;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::{AuditError, AuditSink, Event};

const MAX_EVENTS: usize = 1_000;

/// An audit sink that keeps the last 1,000 events in memory, for tests.
#[derive(Debug, Default)]
pub struct MemorySink(Mutex<VecDeque<Event>>);

impl MemorySink {
    /// Removes and returns the recorded events, oldest first.
    pub fn take(&self) -> Vec<Event> {
        self.0.lock().drain(..).collect()
    }
}

#[async_trait]
impl AuditSink for MemorySink {
    async fn record(&self, event: &Event) -> Result<(), AuditError> {
        let mut events = self.0.lock();
        if events.len() == MAX_EVENTS {
            events.pop_front();
        }
        events.push_back(event.clone());
        Ok(())
    }
}
