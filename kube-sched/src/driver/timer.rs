//! Latency metrics for the extension points and plugins of a scheduling cycle.

use tokio::time::Instant;

use super::metric_handles::ProfileEvaluationCounters;
use crate::framework::{Code, CycleExtensionPoint, Observer};
use crate::metrics::{Metrics, status_label};

/// Plugins are timed in one out of this many cycles: two clock reads per node would cost more than some plugins do.
const PLUGIN_SAMPLE_INTERVAL: u64 = 10;

/// Chooses the scheduling cycles in which individual plugins are timed.
#[derive(Debug, Default)]
pub(super) struct MetricsSampler {
    decisions: u64,
}

impl MetricsSampler {
    /// Returns the timer for the next scheduling cycle.
    pub(super) fn timer<'a>(
        &mut self,
        metrics: &'a Metrics,
        profile: &'a str,
        evaluations: &'a ProfileEvaluationCounters,
    ) -> CycleTimer<'a> {
        let times_plugins = self.decisions.is_multiple_of(PLUGIN_SAMPLE_INTERVAL);
        self.decisions += 1;
        let now = Instant::now();
        CycleTimer { metrics, profile, evaluations, times_plugins, point_start: now, plugin_start: now }
    }
}

/// Times one scheduling cycle.
#[derive(Debug)]
pub(super) struct CycleTimer<'a> {
    metrics: &'a Metrics,
    profile: &'a str,
    evaluations: &'a ProfileEvaluationCounters,
    times_plugins: bool,
    /// The start time of the current extension point.
    point_start: Instant,
    /// The start time of the current plugin.
    plugin_start: Instant,
}

impl Observer for CycleTimer<'_> {
    fn observes_plugins(&self) -> bool {
        self.times_plugins
    }

    fn point_begins(&mut self, _: CycleExtensionPoint) {
        self.point_start = Instant::now();
    }

    fn point_ends(&mut self, point: CycleExtensionPoint, verdict: Option<Code>) {
        let duration = self.point_start.elapsed();
        self.metrics.record_extension_point(point.as_str(), status_label(verdict), self.profile, duration);
    }

    fn evaluated(&mut self, point: CycleExtensionPoint, index: usize, times: usize) {
        self.evaluations.count(point, index, times);
    }

    fn plugin_begins(&mut self, _: CycleExtensionPoint, _: &'static str) {
        self.plugin_start = Instant::now();
    }

    fn plugin_ends(&mut self, point: CycleExtensionPoint, plugin: &'static str, verdict: Option<Code>) {
        let duration = self.plugin_start.elapsed();
        self.metrics.record_plugin(plugin, point.as_str(), status_label(verdict), duration);
    }
}
