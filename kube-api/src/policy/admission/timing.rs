//! Latency metrics for admission plugins. Every write records them, so each plugin caches its histograms
//! instead of looking them up by label.

use std::sync::{Arc, OnceLock};

use kube_api_schema::error::Result;
use kube_api_storage::metrics::histogram::AtomicHistogram;
use tokio::time::Instant;

use super::matching::OperationName;
use super::{Admission, AdmissionMetrics};

const OPERATIONS: [&str; 4] = ["CREATE", "UPDATE", "DELETE", "CONNECT"];
const REJECTED: [&str; 2] = ["false", "true"];

/// A pass over all admission plugins: mutating or validating.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdmissionPhase {
    Admit,
    Validate,
}

/// The cached histograms of one plugin or of a whole phase, indexed by phase, operation and whether the
/// request was rejected.
type CachedLatencyHistograms = [OnceLock<Arc<AtomicHistogram>>; 2 * OPERATIONS.len() * REJECTED.len()];

/// The metrics of an admission chain, with cached latency histograms.
#[derive(Debug, Default)]
pub(crate) struct AdmissionTimings {
    pub(crate) metrics: AdmissionMetrics,
    phases: CachedLatencyHistograms,
    /// The name and histograms of each plugin, by its index in the chain.
    plugins: Vec<(String, CachedLatencyHistograms)>,
}

impl AdmissionTimings {
    /// Registers the chain's final list of plugins.
    pub(super) fn register_plugins(&mut self, plugins: &[Arc<dyn Admission>]) {
        self.plugins = plugins
            .iter()
            .map(|plugin| (plugin.name().to_owned(), CachedLatencyHistograms::default()))
            .collect();
    }

    pub(super) fn start_phase(
        &self,
        phase: AdmissionPhase,
        operation: OperationName,
    ) -> AdmissionPhaseTimer<'_> {
        let operation = OPERATIONS.iter().position(|name| *name == operation.0).unwrap_or_default();
        let started = Instant::now();
        AdmissionPhaseTimer { timings: self, phase, operation, started, last: started }
    }
}

/// Times each plugin from the end of the previous one, because reading the clock costs about as much as most
/// plugins do.
pub(super) struct AdmissionPhaseTimer<'r> {
    timings: &'r AdmissionTimings,
    phase: AdmissionPhase,
    operation: usize,
    started: Instant,
    last: Instant,
}

impl AdmissionPhaseTimer<'_> {
    /// Records the duration of the plugin at `index` and returns its result. An error also ends the phase.
    pub(super) fn record_plugin(&mut self, index: usize, outcome: Result<()>) -> Result<()> {
        let now = Instant::now();
        let rejected = usize::from(outcome.is_err());
        if let Some((name, slots)) = self.timings.plugins.get(index) {
            let histogram = || {
                let [ty, operation, rejected] = self.labels(rejected);
                self.timings.metrics.plugins.per_plugin.with_label_values([name, ty, operation, rejected])
            };
            let histogram = slots[self.slot_index(rejected)].get_or_init(histogram);
            histogram.observe((now - self.last).as_secs_f64());
        }
        self.last = now;
        if outcome.is_err() {
            self.record_phase(rejected);
        }
        outcome
    }

    /// Records a phase in which no plugin rejected the request.
    pub(super) fn finish(self) {
        self.record_phase(0);
    }

    fn record_phase(&self, rejected: usize) {
        let histogram = || self.timings.metrics.plugins.phases.with_label_values(self.labels(rejected));
        let histogram = self.timings.phases[self.slot_index(rejected)].get_or_init(histogram);
        histogram.observe((self.last - self.started).as_secs_f64());
    }

    fn slot_index(&self, rejected: usize) -> usize {
        (usize::from(self.phase == AdmissionPhase::Validate) * OPERATIONS.len() + self.operation)
            * REJECTED.len()
            + rejected
    }

    fn labels(&self, rejected: usize) -> [&'static str; 3] {
        let ty = if self.phase == AdmissionPhase::Admit { "admit" } else { "validate" };
        [ty, OPERATIONS[self.operation], REJECTED[rejected]]
    }
}
