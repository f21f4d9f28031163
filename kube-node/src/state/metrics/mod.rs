//! The kubelet's own metrics for `/metrics` and `/metrics/probes`, with upstream's names.

mod probes;
mod resource_managers;
mod selinux;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kube_shared_telemetry::prometheus::{DEFAULT_BUCKETS, Histogram, MetricType, TextEncoder};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use probes::ProbeLabels;
pub(crate) use resource_managers::{CpuPools, ResourceCounter};
pub(crate) use selinux::{SeLinuxMetric, SeLinuxProblem, SeLinuxVolume};
pub(crate) use volumes::VolumeMetrics;

/// A kubelet metric. Each has at most one label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KubeletMetric {
    CgroupManager,
    Evictions,
    PodStart,
    PodWorker,
    Relist,
    RelistInterval,
    Operations,
    OperationErrors,
    OperationDuration,
    UserNamespaced,
    UserNamespacedErrors,
}

/// Bucket bounds in seconds for operations that may take minutes.
const SLOW_BUCKETS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0];
const OPERATION_LABEL: &str = "operation_type";

/// A metric's name, label name, help text and, for a histogram, its buckets.
type MetricDesc = (KubeletMetric, &'static str, &'static str, &'static str, &'static [f64]);

#[rustfmt::skip]
const METRIC_DESCS: [MetricDesc; 11] = [
    (KubeletMetric::CgroupManager, "kubelet_cgroup_manager_duration_seconds", OPERATION_LABEL, "Time of cgroup operations", DEFAULT_BUCKETS),
    (KubeletMetric::Evictions, "kubelet_evictions", "eviction_signal", "Pods evicted", &[]),
    (KubeletMetric::PodStart, "kubelet_pod_start_duration_seconds", "", "Time from first seeing a pod until it runs", SLOW_BUCKETS),
    (KubeletMetric::PodWorker, "kubelet_pod_worker_duration_seconds", OPERATION_LABEL, "Time of one sync of a pod", DEFAULT_BUCKETS),
    (KubeletMetric::Relist, "kubelet_pleg_relist_duration_seconds", "", "Time of relisting the runtime", DEFAULT_BUCKETS),
    (KubeletMetric::RelistInterval, "kubelet_pleg_relist_interval_seconds", "", "Time between two relists", SLOW_BUCKETS),
    (KubeletMetric::Operations, "kubelet_runtime_operations_total", OPERATION_LABEL, "Runtime operations", &[]),
    (KubeletMetric::OperationErrors, "kubelet_runtime_operations_errors_total", OPERATION_LABEL, "Runtime operations that failed", &[]),
    (KubeletMetric::OperationDuration, "kubelet_runtime_operations_duration_seconds", OPERATION_LABEL, "Time of runtime operations", SLOW_BUCKETS),
    (KubeletMetric::UserNamespaced, "kubelet_started_user_namespaced_pods_total", "", "Pods with a user namespace that were started", &[]),
    (KubeletMetric::UserNamespacedErrors, "kubelet_started_user_namespaced_pods_errors_total", "", "Errors in starting them", &[]),
];

#[derive(Debug, Default)]
struct MetricsState {
    /// The series by metric and label value. A counter is stored as a histogram without buckets.
    series: BTreeMap<(KubeletMetric, &'static str), Histogram>,
    probes: probes::ProbeMetrics,
    resource_managers: resource_managers::ResourceManagerMetrics,
    /// The number of container exits by container type, exit code and reason.
    terminations: BTreeMap<(&'static str, i32, &'static str), u64>,
    last_relist: Option<Instant>,
}

/// The metrics registry of one kubelet. Clones share the same metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct KubeletMetrics(Arc<Mutex<MetricsState>>, VolumeMetrics);

impl MetricsState {
    fn series(&mut self, metric: KubeletMetric, label: &'static str) -> &Histogram {
        let buckets = || METRIC_DESCS.iter().find(|row| row.0 == metric).map_or(&[][..], |row| row.4);
        self.series.entry((metric, label)).or_insert_with(|| Histogram::new(buckets()))
    }
}

impl KubeletMetrics {
    pub(crate) fn volumes(&self) -> VolumeMetrics {
        self.1.clone()
    }

    /// Records one observation of this duration. `label` is empty for a metric without a label.
    pub(crate) fn observe(&self, metric: KubeletMetric, label: &'static str, duration: Duration) {
        self.0.lock().series(metric, label).observe_duration(duration);
    }

    /// Initializes a series to 0, so that its first observation shows up as an increase.
    pub(crate) fn declare(&self, metric: KubeletMetric, label: &'static str) {
        self.0.lock().series(metric, label);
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
        let mut state = self.0.lock();
        state.series(KubeletMetric::Operations, name).observe_duration(duration);
        state.series(KubeletMetric::OperationDuration, name).observe_duration(duration);
        let errors = state.series(KubeletMetric::OperationErrors, name);
        if result.is_err() {
            errors.observe_duration(duration);
        }
        result
    }

    /// Records a relist that started at `started_at`, and drops the probe metrics of pods that no longer exist.
    pub(crate) fn record_relist(&self, started_at: Instant, exists: impl Fn(&str) -> bool) {
        let mut state = self.0.lock();
        state.series(KubeletMetric::Relist, "").observe_duration(started_at.elapsed());
        let before = state.last_relist.replace(started_at);
        let intervals = state.series(KubeletMetric::RelistInterval, "");
        before.into_iter().for_each(|before| intervals.observe_duration(started_at - before));
        state.probes.retain(exists);
    }

    /// Records the result and duration of one probe attempt.
    pub(crate) fn record_probe(&self, probe: &ProbeLabels, success: bool, duration: Duration) {
        self.0.lock().probes.record(probe, success, duration);
    }

    /// Counts the exit of a container.
    pub(crate) fn record_termination(
        &self,
        container_type: &'static str,
        exit_code: i32,
        reason: &'static str,
    ) {
        *self.0.lock().terminations.entry((container_type, exit_code, reason)).or_default() += 1;
    }

    /// Renders the body of `/metrics/probes`.
    pub(crate) fn render_probes(&self, text: &mut TextEncoder) {
        self.0.lock().probes.render(text);
    }

    /// Renders these metrics for `/metrics`.
    pub(crate) fn render(&self, text: &mut TextEncoder) {
        let state = self.0.lock();
        for (metric, name, label, help, buckets) in METRIC_DESCS {
            let kind = if buckets.is_empty() { MetricType::Counter } else { MetricType::Histogram };
            text.family(name, kind, &format!("[ALPHA] {help}"));
            for ((_, value), series) in state.series.iter().filter(|((of, _), _)| *of == metric) {
                let labels: &[_] = if label.is_empty() { &[] } else { &[(label, *value)] };
                match kind {
                    MetricType::Histogram => text.histogram(labels, series),
                    _ => text.sample(labels, series.count()),
                }
            }
        }
        text.family("kubelet_terminated_containers_total", MetricType::Counter, "[ALPHA] Container exits");
        for (&(kind, code, reason), count) in &state.terminations {
            text.sample(
                &[("container_type", kind), ("exit_code", &code.to_string()), ("reason", reason)],
                count,
            );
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
