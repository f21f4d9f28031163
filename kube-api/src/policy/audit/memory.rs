//! Events in memory.

use std::collections::VecDeque;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::{AuditError, AuditSink, Event};

/// How many events are kept.
const KEPT: usize = 1_000;

/// Keeps the last 1,000 events, for tests.
#[derive(Debug, Default)]
pub struct MemorySink(Mutex<VecDeque<Event>>);

impl MemorySink {
    /// The events since this was last asked, in the order that they came in.
    pub fn take(&self) -> Vec<Event> {
        self.0.lock().drain(..).collect()
    }
}

#[async_trait]
impl AuditSink for MemorySink {
    async fn record(&self, event: &Event) -> Result<(), AuditError> {
        let mut events = self.0.lock();
        if events.len() == KEPT {
            events.pop_front();
        }
        events.push_back(event.clone());
        Ok(())
    }
}
