//! Cached metric handles for event handling latency and plugin evaluation counts.
//!
//! These metrics are updated for every event or plugin, where a lookup by labels would cost more than the update.

use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::framework::{CycleExtensionPoint, EnabledPlugin, Profile};
use crate::metrics::Metrics;

/// Event handling histograms, by event label. There are few labels, so a linear search suffices.
#[derive(Debug, Default)]
pub(super) struct EventLatencies(Vec<(&'static str, Histogram)>);

impl EventLatencies {
    /// Records the time spent handling an event since `start`.
    pub(super) fn observe(&mut self, metrics: &Metrics, event: &'static str, start: Instant) {
        let seconds = start.elapsed().as_secs_f64();
        match self.0.iter().find(|(name, _)| *name == event) {
            Some((_, histogram)) => histogram.observe(seconds),
            None => {
                let histogram = metrics.event_handling_histogram(event);
                histogram.observe(seconds);
                self.0.push((event, histogram));
            }
        }
    }
}

/// The evaluation counters of a profile's plugins, by plugin index.
#[derive(Debug)]
pub(super) struct ProfileEvaluationCounters(Vec<PluginEvaluationCounters>);

impl ProfileEvaluationCounters {
    pub(super) fn new(metrics: &Metrics, profile: &Profile) -> Self {
        let counters = profile
            .plugins
            .iter()
            .map(|enabled| PluginEvaluationCounters::new(metrics, enabled, &profile.scheduler_name));
        Self(counters.collect())
    }

    /// Counts that the plugin at `index` was evaluated `times` times at an extension point.
    pub(super) fn count(&self, point: CycleExtensionPoint, index: usize, times: usize) {
        if let Some(counters) = self.0.get(index)
            && let Some(counter) = counters.at(point)
        {
            counter.inc_by(times as u64);
        }
    }
}

/// The counters of one plugin. Creating a counter exports it, so there is none for a point at which the plugin never runs.
#[derive(Debug, Default)]
struct PluginEvaluationCounters {
    pre_filter: Option<Counter>,
    filter: Option<Counter>,
    pre_score: Option<Counter>,
    score: Option<Counter>,
}

impl PluginEvaluationCounters {
    fn new(metrics: &Metrics, enabled: &EnabledPlugin, profile: &str) -> Self {
        let plugin = &enabled.plugin;
        let counter = |point| metrics.evaluation_counter(plugin.name(), point, profile);
        let mut counters = Self::default();

        // Compiling a plugin's filter counts as PreFilter, and compiling its scorer as PreScore.
        if plugin.as_filter().is_some() || plugin.as_pre_filter().is_some() {
            counters.pre_filter = Some(counter(CycleExtensionPoint::PreFilter));
        }
        if plugin.as_filter().is_some() {
            counters.filter = Some(counter(CycleExtensionPoint::Filter));
        }
        if plugin.as_score().is_some() && enabled.weight != 0 {
            counters.pre_score = Some(counter(CycleExtensionPoint::PreScore));
            counters.score = Some(counter(CycleExtensionPoint::Score));
        }
        counters
    }

    fn at(&self, point: CycleExtensionPoint) -> Option<&Counter> {
        match point {
            CycleExtensionPoint::PreFilter => self.pre_filter.as_ref(),
            CycleExtensionPoint::Filter => self.filter.as_ref(),
            CycleExtensionPoint::PreScore => self.pre_score.as_ref(),
            CycleExtensionPoint::Score => self.score.as_ref(),
            CycleExtensionPoint::PostFilter | CycleExtensionPoint::NormalizeScore => None,
        }
    }
}
