//! Latency metrics for admission plugins. Every write records them, so each plugin caches its histograms
//! instead of looking them up by label.

use std::sync::{Arc, OnceLock};

use kube_api_schema::error::Result;
use kube_api_storage::metrics::histogram::AtomicHistogram;
use tokio::time::Instant;

use super::matching::OperationName;
use super::{Admission, AdmissionMetrics};

/// A pass over all admission plugins: mutating or validating.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdmissionPhase {
    Admit,
    Validate,
}

impl AdmissionPhase {
    const COUNT: usize = 2;

    fn type_label(self) -> &'static str {
        match self {
            Self::Admit => "admit",
            Self::Validate => "validate",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Admitted,
    Rejected,
}

impl Outcome {
    const COUNT: usize = 2;

    fn rejected_label(self) -> &'static str {
        match self {
            Self::Admitted => "false",
            Self::Rejected => "true",
        }
    }
}

type HistogramSlot = OnceLock<Arc<AtomicHistogram>>;

/// The cached histograms of one plugin or of whole phases, indexed by phase, operation and outcome.
type CachedLatencyHistograms =
    [[[HistogramSlot; Outcome::COUNT]; OperationName::COUNT]; AdmissionPhase::COUNT];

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
        let started = Instant::now();
        AdmissionPhaseTimer { timings: self, phase, operation, started, last: started }
    }
}

/// Times each plugin from the end of the previous one, because reading the clock costs about as much as most
/// plugins do.
pub(super) struct AdmissionPhaseTimer<'r> {
    timings: &'r AdmissionTimings,
    phase: AdmissionPhase,
    operation: OperationName,
    started: Instant,
    /// The time at which the previous plugin ended.
    last: Instant,
}

impl AdmissionPhaseTimer<'_> {
    /// Records the duration of the plugin at `index` and returns its result. An error also ends the phase.
    pub(super) fn record_plugin(&mut self, index: usize, result: Result<()>) -> Result<()> {
        let now = Instant::now();
        let outcome = if result.is_ok() { Outcome::Admitted } else { Outcome::Rejected };

        // No plugins are registered yet during the server's bootstrap writes.
        if let Some((name, histograms)) = self.timings.plugins.get(index) {
            let histogram = self.slot(histograms, outcome).get_or_init(|| {
                let [phase, operation, rejected] = self.labels(outcome);
                self.timings.metrics.plugins.per_plugin.with_label_values([name, phase, operation, rejected])
            });
            histogram.observe((now - self.last).as_secs_f64());
        }
        self.last = now;

        if outcome == Outcome::Rejected {
            self.record_phase(outcome);
        }
        result
    }

    /// Records a phase in which no plugin rejected the request.
    pub(super) fn finish(self) {
        self.record_phase(Outcome::Admitted);
    }

    fn record_phase(&self, outcome: Outcome) {
        let histogram = self
            .slot(&self.timings.phases, outcome)
            .get_or_init(|| self.timings.metrics.plugins.phases.with_label_values(self.labels(outcome)));
        histogram.observe((self.last - self.started).as_secs_f64());
    }

    fn slot<'h>(&self, histograms: &'h CachedLatencyHistograms, outcome: Outcome) -> &'h HistogramSlot {
        &histograms[self.phase as usize][self.operation as usize][outcome as usize]
    }

    /// Returns the values of the labels `type`, `operation` and `rejected`.
    fn labels(&self, outcome: Outcome) -> [&'static str; 3] {
        [self.phase.type_label(), self.operation.as_str(), outcome.rejected_label()]
    }
}
