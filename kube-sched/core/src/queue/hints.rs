//! Samples the latency of queueing hints.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::framework::{ClusterEvent, Hint};

/// One out of this many hints is timed: most cost less than two clock reads.
const HINT_SAMPLE_INTERVAL: u32 = 10;

/// Receives the sampled latencies.
pub trait HintMetrics: std::fmt::Debug + Send + Sync {
    /// Records how long `plugin` took to give `hint` for the event with this label.
    fn record_hint(&self, plugin: &'static str, event: &'static str, hint: Hint, duration: Duration);
}

/// Times queueing hints, if metrics are configured.
#[derive(Debug, Default)]
pub(super) struct QueueingHintTimer {
    metrics: Option<Box<dyn HintMetrics>>,
    calls: AtomicU32,
}

impl QueueingHintTimer {
    pub(super) fn new(metrics: Box<dyn HintMetrics>) -> Self {
        Self { metrics: Some(metrics), calls: AtomicU32::default() }
    }

    /// Runs a plugin's queueing hint for an event, and records its latency if it is sampled.
    pub(super) fn time(
        &self,
        plugin: &'static str,
        event: &ClusterEvent,
        hint: impl FnOnce() -> Hint,
    ) -> Hint {
        let Some(metrics) = &self.metrics else { return hint() };

        // The scheduling queue is never used concurrently, so incrementing the counter with a load and a
        // store loses no updates, and is cheaper than `fetch_add`.
        let calls = self.calls.load(Ordering::Relaxed);
        self.calls.store(calls.wrapping_add(1), Ordering::Relaxed);
        if !calls.is_multiple_of(HINT_SAMPLE_INTERVAL) {
            return hint();
        }

        let start = Instant::now();
        let result = hint();
        metrics.record_hint(plugin, event.label(), result, start.elapsed());
        result
    }
}
