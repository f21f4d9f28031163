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
    pub(super) fn add(&self, part: &'static str, events: usize, why: &dyn Display) {
        let (total, should_log) = {
            let mut counts = self.0.lock();
            let at = counts.iter().position(|count| count.component == part).unwrap_or(counts.len());
            if at == counts.len() {
                counts.push(DroppedEventCount { component: part, events: 0, last_logged: None });
            }
            let Some(count) = counts.get_mut(at) else { return };
            count.events += events as u64;
            let should_log =
                count.last_logged.is_none_or(|last_logged| last_logged.elapsed() >= LOG_INTERVAL);
            if should_log {
                count.last_logged = Some(Instant::now());
            }
            (count.events, should_log)
        };
        if should_log {
            tracing::error!(part, total, error = %why, "dropping audit events");
        }
    }

    pub(super) fn totals(&self) -> Vec<(&'static str, u64)> {
        self.0.lock().iter().map(|count| (count.component, count.events)).collect()
    }
}
