//! Cached metric handles for event handling latency and plugin evaluation counts.

use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::framework::{CycleExtensionPoint, Profile};
use crate::metrics::Metrics;

/// Event handling histograms, by event label. There are few, and a lookup in the metrics registry costs more
/// than the observation.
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

#[derive(Debug)]
struct PluginEvaluationCounters {
    pre_filter: Option<Counter>,
    filter: Option<Counter>,
    pre_score: Option<Counter>,
    score: Option<Counter>,
}

impl ProfileEvaluationCounters {
    pub(super) fn new(metrics: &Metrics, profile: &Profile) -> Self {
        let counters = profile.plugins.iter().map(|enabled| {
            let plugin = &enabled.plugin;
            let counter = |is_enabled: bool, point| {
                is_enabled.then(|| metrics.evaluation_counter(plugin.name(), point, &profile.scheduler_name))
            };
            let filters = plugin.as_filter().is_some();
            let scores = plugin.as_score().is_some() && enabled.weight != 0;
            PluginEvaluationCounters {
                pre_filter: counter(
                    filters || plugin.as_pre_filter().is_some(),
                    CycleExtensionPoint::PreFilter,
                ),
                filter: counter(filters, CycleExtensionPoint::Filter),
                pre_score: counter(scores, CycleExtensionPoint::PreScore),
                score: counter(scores, CycleExtensionPoint::Score),
            }
        });
        Self(counters.collect())
    }

    pub(super) fn count(&self, point: CycleExtensionPoint, index: usize, times: usize) {
        let counters = self.0.get(index);
        let counter = counters.and_then(|counters| match point {
            CycleExtensionPoint::PreFilter => counters.pre_filter.as_ref(),
            CycleExtensionPoint::Filter => counters.filter.as_ref(),
            CycleExtensionPoint::PreScore => counters.pre_score.as_ref(),
            CycleExtensionPoint::Score => counters.score.as_ref(),
            CycleExtensionPoint::PostFilter | CycleExtensionPoint::NormalizeScore => None,
        });
        if let Some(counter) = counter {
            counter.inc_by(times as u64);
        }
    }
}
