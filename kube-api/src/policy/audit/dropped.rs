//! Counts dropped audit events, and logs them at a limited rate.

use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The minimum interval between two log lines about events dropped by the same audit component.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The number of events that a sink has dropped, by the component that dropped them.
#[derive(Debug, Default)]
pub(super) struct DroppedEventCounters(Mutex<Vec<DroppedEventCount>>);

#[derive(Debug)]
struct DroppedEventCount {
    component: &'static str,
    events: u64,
    /// The time of the last log line about this component.
    last_logged: Option<Instant>,
}

impl DroppedEventCounters {
    /// Counts events that `component` has dropped, and logs the reason unless it has logged one recently.
    pub(super) fn add(&self, component: &'static str, events: usize, reason: &dyn Display) {
        let mut counts = self.0.lock();
        let count = match counts.iter().position(|count| count.component == component) {
            Some(index) => &mut counts[index],
            None => counts.push_mut(DroppedEventCount { component, events: 0, last_logged: None }),
        };
        count.events += events as u64;

        if count.last_logged.is_some_and(|last_logged| last_logged.elapsed() < LOG_INTERVAL) {
            return;
        }
        count.last_logged = Some(Instant::now());
        let total = count.events;

        // Other requests must not wait for the lock while the line is written.
        drop(counts);
        tracing::error!(part = component, total, error = %reason, "dropping audit events");
    }

    pub(super) fn totals(&self) -> Vec<(&'static str, u64)> {
        self.0.lock().iter().map(|count| (count.component, count.events)).collect()
    }
}
