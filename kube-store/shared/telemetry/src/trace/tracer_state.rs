//! The state that a tracer shares with its spans: the sampler, the source of IDs, the clock and the exporter.

use std::sync::Arc;

use kube_shared_base::Clock;
use parking_lot::Mutex;

use crate::trace::config::ALWAYS;
use crate::trace::context::TraceContext;
use crate::trace::exporter::Exporter;

#[derive(Debug)]
pub(crate) struct TracerState {
    pub(crate) sampling_rate: i32,
    pub(crate) rng: Mutex<fastrand::Rng>,
    pub(crate) clock: Clock,
    pub(crate) exporter: Arc<Exporter>,
}

impl TracerState {
    /// Chooses the ID of a new trace, and decides whether it is recorded.
    pub(crate) fn new_trace(&self) -> TraceContext {
        let mut rng = self.rng.lock();
        // An ID of zero is invalid, for traces as for spans.
        let id = rng.u128(1..);
        let is_sampled = rng.i32(0..ALWAYS) < self.sampling_rate;
        TraceContext { id, is_sampled, state: None, baggage: None }
    }

    pub(crate) fn new_span_id(&self) -> u64 {
        self.rng.lock().u64(1..)
    }

    pub(crate) fn unix_nanos(&self, at: tokio::time::Instant) -> u64 {
        u64::try_from(self.clock.at(at).as_nanosecond()).unwrap_or_default()
    }
}
