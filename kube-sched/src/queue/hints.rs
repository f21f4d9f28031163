//! Samples the latency of queueing hints.

use std::sync::atomic::{AtomicU32, Ordering};

use tokio::time::Instant;

use crate::framework::{ClusterEvent, Hint};
#[cfg(feature = "driver")]
use crate::metrics::Metrics;

/// One out of this many hints is timed: most cost less than two clock reads.
const HINT_SAMPLE_INTERVAL: u32 = 10;

/// Times queueing hints, if metrics are configured.
#[derive(Debug, Default)]
pub(super) struct QueueingHintTimer {
    #[cfg(feature = "driver")]
    metrics: Option<Metrics>,
    calls: AtomicU32,
}

impl QueueingHintTimer {
    #[cfg(feature = "driver")]
    pub(super) fn new(metrics: Metrics) -> Self {
        Self { metrics: Some(metrics), calls: AtomicU32::default() }
    }

    /// Runs a plugin's queueing hint for an event, and records its latency if it is sampled.
    #[cfg(feature = "driver")]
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
        metrics.record_queueing_hint(plugin, event.label(), result, start.elapsed());
        result
    }

    #[cfg(not(feature = "driver"))]
    pub(super) fn time(&self, _: &'static str, _: &ClusterEvent, hint: impl FnOnce() -> Hint) -> Hint {
        hint()
    }
}
