//! The kubelet's own metrics for `/metrics` and `/metrics/probes`, with upstream's names.

mod families;
mod probes;
mod resource_managers;
mod selinux;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kube_shared_telemetry::prometheus::{Histogram, MetricType, TextEncoder};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use families::{CounterMetric, DurationMetric};
use families::{FAMILIES, Metric, MetricFamily};
pub(crate) use probes::ProbeLabels;
pub(crate) use resource_managers::{Alignment, CpuPools, ResourceCounter};
pub(crate) use selinux::{SeLinuxMetric, SeLinuxProblem, SeLinuxVolume};
pub(crate) use volumes::VolumeMetrics;

/// The value of a metric's label, or `None` for a metric without a label.
type LabelValue = Option<&'static str>;

/// The labels by which container exits are counted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TerminationLabels {
    container_type: &'static str,
    exit_code: i32,
    reason: &'static str,
}

#[derive(Debug, Default)]
struct MetricsState {
    counters: BTreeMap<(CounterMetric, LabelValue), u64>,
    histograms: BTreeMap<(DurationMetric, LabelValue), Histogram>,
    probes: probes::ProbeMetrics,
    resource_managers: resource_managers::ResourceManagerMetrics,
    terminations: BTreeMap<TerminationLabels, u64>,
    last_relist: Option<Instant>,
}

/// The metrics registry of one kubelet. Clones share the same metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct KubeletMetrics {
    state: Arc<Mutex<MetricsState>>,
    volumes: VolumeMetrics,
}

impl MetricsState {
    /// Returns a counter, which is created on first use.
    fn counter(&mut self, metric: CounterMetric, label: LabelValue) -> &mut u64 {
        self.counters.entry((metric, label)).or_default()
    }

    /// Returns a histogram, which is created on first use.
    fn histogram(&mut self, metric: DurationMetric, label: LabelValue) -> &Histogram {
        self.histograms.entry((metric, label)).or_insert_with(|| Histogram::new(metric.buckets()))
    }

    fn render_family(&self, text: &mut TextEncoder, family: &MetricFamily) {
        let help = format!("[ALPHA] {}", family.help);
        match family.metric {
            Metric::Counter(wanted) => {
                text.family(family.name, MetricType::Counter, &help);
                for (&(metric, value), count) in &self.counters {
                    if metric == wanted {
                        text.sample(family.label.zip(value).as_slice(), count);
                    }
                }
            }
            Metric::Duration(wanted) => {
                text.family(family.name, MetricType::Histogram, &help);
                for (&(metric, value), histogram) in &self.histograms {
                    if metric == wanted {
                        text.histogram(family.label.zip(value).as_slice(), histogram);
                    }
                }
            }
        }
    }
}

impl KubeletMetrics {
    pub(crate) fn volumes(&self) -> VolumeMetrics {
        self.volumes.clone()
    }

    /// Records one observation of this duration.
    pub(crate) fn observe(&self, metric: DurationMetric, label: LabelValue, duration: Duration) {
        self.state.lock().histogram(metric, label).observe_duration(duration);
    }

    pub(crate) fn increment(&self, metric: CounterMetric, label: LabelValue) {
        *self.state.lock().counter(metric, label) += 1;
    }

    /// Initializes a counter to 0, so that its first increment shows up as an increase.
    pub(crate) fn declare(&self, metric: CounterMetric, label: LabelValue) {
        self.state.lock().counter(metric, label);
    }

    /// Runs a runtime operation, and records its count, duration and errors.
    pub(crate) async fn instrument_operation<T, E>(
        &self,
        name: &'static str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let started_at = Instant::now();
        let result = call.await;
        let duration = started_at.elapsed();

        let mut state = self.state.lock();
        *state.counter(CounterMetric::Operations, Some(name)) += 1;
        state.histogram(DurationMetric::Operation, Some(name)).observe_duration(duration);
        // The error series is created on success too, so that the first error shows up as an increase.
        let errors = state.counter(CounterMetric::OperationErrors, Some(name));
        if result.is_err() {
            *errors += 1;
        }
        result
    }

    /// Records a relist that started at `started_at`, and drops the probe metrics of pods that no longer exist.
    pub(crate) fn record_relist(&self, started_at: Instant, exists: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        state.histogram(DurationMetric::Relist, None).observe_duration(started_at.elapsed());

        let previous = state.last_relist.replace(started_at);
        let intervals = state.histogram(DurationMetric::RelistInterval, None);
        if let Some(previous) = previous {
            intervals.observe_duration(started_at - previous);
        }

        state.probes.retain(exists);
    }

    /// Records the result and duration of one probe attempt.
    pub(crate) fn record_probe(&self, probe: &ProbeLabels, success: bool, duration: Duration) {
        self.state.lock().probes.record(probe, success, duration);
    }

    /// Counts the exit of a container.
    pub(crate) fn record_termination(
        &self,
        container_type: &'static str,
        exit_code: i32,
        reason: &'static str,
    ) {
        let labels = TerminationLabels { container_type, exit_code, reason };
        *self.state.lock().terminations.entry(labels).or_default() += 1;
    }

    /// Renders the body of `/metrics/probes`.
    pub(crate) fn render_probes(&self, text: &mut TextEncoder) {
        self.state.lock().probes.render(text);
    }

    /// Renders these metrics for `/metrics`.
    pub(crate) fn render(&self, text: &mut TextEncoder) {
        let state = self.state.lock();
        for family in FAMILIES {
            state.render_family(text, family);
        }

        text.family("kubelet_terminated_containers_total", MetricType::Counter, "[ALPHA] Container exits");
        for (termination, count) in &state.terminations {
            let exit_code = termination.exit_code.to_string();
            let labels = [
                ("container_type", termination.container_type),
                ("exit_code", exit_code.as_str()),
                ("reason", termination.reason),
            ];
            text.sample(&labels, count);
        }

        state.resource_managers.render(text);

        // The configuration error metric is always 0, because a kubelet with an invalid configuration does
        // not start.
        let help = "[ALPHA] 1 if the configuration is invalid";
        text.single("kubelet_node_config_error", MetricType::Gauge, help, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn runtime_operation_metrics_record_count_duration_and_errors() {
        let metrics = KubeletMetrics::default();
        let slow = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            Ok::<_, ()>(())
        };
        metrics.instrument_operation("pull_image", slow).await.unwrap();
        metrics
            .instrument_operation("pull_image", async { Err::<(), _>(crate::Error::Unsupported("x")) })
            .await
            .unwrap_err();
        let page = TextEncoder::render(|text| metrics.render(text))
            .replace("operation_type=\"pull_image\"", "…")
            .replace("kubelet_runtime_", "");
        for line in [
            "operations_total{…} 2",
            "operations_errors_total{…} 1",
            "operations_duration_seconds_bucket{…,le=\"0.1\"} 1",
            "operations_duration_seconds_bucket{…,le=\"0.5\"} 2",
            "operations_duration_seconds_bucket{…,le=\"+Inf\"} 2",
            "operations_duration_seconds_sum{…} 0.3",
        ] {
            assert!(page.lines().any(|found| found == line), "{line} in {page}");
        }
    }
}
