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
pub(crate) use resource_managers::{Alignment, CpuPools, ResourceCounter};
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

/// Describes how a [`KubeletMetric`] is exposed.
struct MetricDesc {
    metric: KubeletMetric,
    name: &'static str,
    label: Option<&'static str>,
    help: &'static str,
    /// The bucket bounds of a histogram. A counter has none.
    buckets: &'static [f64],
}

const METRIC_DESCS: [MetricDesc; 11] = [
    MetricDesc {
        metric: KubeletMetric::CgroupManager,
        name: "kubelet_cgroup_manager_duration_seconds",
        label: Some(OPERATION_LABEL),
        help: "Time of cgroup operations",
        buckets: DEFAULT_BUCKETS,
    },
    MetricDesc {
        metric: KubeletMetric::Evictions,
        name: "kubelet_evictions",
        label: Some("eviction_signal"),
        help: "Pods evicted",
        buckets: &[],
    },
    MetricDesc {
        metric: KubeletMetric::PodStart,
        name: "kubelet_pod_start_duration_seconds",
        label: None,
        help: "Time from first seeing a pod until it runs",
        buckets: SLOW_BUCKETS,
    },
    MetricDesc {
        metric: KubeletMetric::PodWorker,
        name: "kubelet_pod_worker_duration_seconds",
        label: Some(OPERATION_LABEL),
        help: "Time of one sync of a pod",
        buckets: DEFAULT_BUCKETS,
    },
    MetricDesc {
        metric: KubeletMetric::Relist,
        name: "kubelet_pleg_relist_duration_seconds",
        label: None,
        help: "Time of relisting the runtime",
        buckets: DEFAULT_BUCKETS,
    },
    MetricDesc {
        metric: KubeletMetric::RelistInterval,
        name: "kubelet_pleg_relist_interval_seconds",
        label: None,
        help: "Time between two relists",
        buckets: SLOW_BUCKETS,
    },
    MetricDesc {
        metric: KubeletMetric::Operations,
        name: "kubelet_runtime_operations_total",
        label: Some(OPERATION_LABEL),
        help: "Runtime operations",
        buckets: &[],
    },
    MetricDesc {
        metric: KubeletMetric::OperationErrors,
        name: "kubelet_runtime_operations_errors_total",
        label: Some(OPERATION_LABEL),
        help: "Runtime operations that failed",
        buckets: &[],
    },
    MetricDesc {
        metric: KubeletMetric::OperationDuration,
        name: "kubelet_runtime_operations_duration_seconds",
        label: Some(OPERATION_LABEL),
        help: "Time of runtime operations",
        buckets: SLOW_BUCKETS,
    },
    MetricDesc {
        metric: KubeletMetric::UserNamespaced,
        name: "kubelet_started_user_namespaced_pods_total",
        label: None,
        help: "Pods with a user namespace that were started",
        buckets: &[],
    },
    MetricDesc {
        metric: KubeletMetric::UserNamespacedErrors,
        name: "kubelet_started_user_namespaced_pods_errors_total",
        label: None,
        help: "Errors in starting them",
        buckets: &[],
    },
];

/// The labels by which container exits are counted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TerminationLabels {
    container_type: &'static str,
    exit_code: i32,
    reason: &'static str,
}

#[derive(Debug, Default)]
struct MetricsState {
    /// The series by metric and label value. A counter is stored as a histogram without buckets.
    series: BTreeMap<(KubeletMetric, &'static str), Histogram>,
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
    /// Returns a series, which is created on first use.
    fn series(&mut self, metric: KubeletMetric, label: &'static str) -> &Histogram {
        self.series.entry((metric, label)).or_insert_with(|| {
            let desc = METRIC_DESCS.iter().find(|desc| desc.metric == metric);
            Histogram::new(desc.map_or_default(|desc| desc.buckets))
        })
    }

    fn render_family(&self, text: &mut TextEncoder, desc: &MetricDesc) {
        let kind = if desc.buckets.is_empty() { MetricType::Counter } else { MetricType::Histogram };
        text.family(desc.name, kind, &format!("[ALPHA] {}", desc.help));

        for ((_, value), series) in self.series.iter().filter(|((metric, _), _)| *metric == desc.metric) {
            let label = desc.label.map(|name| (name, *value));
            match kind {
                MetricType::Histogram => text.histogram(label.as_slice(), series),
                _ => text.sample(label.as_slice(), series.count()),
            }
        }
    }
}

impl KubeletMetrics {
    pub(crate) fn volumes(&self) -> VolumeMetrics {
        self.volumes.clone()
    }

    /// Records one observation of this duration. `label` is empty for a metric without a label.
    pub(crate) fn observe(&self, metric: KubeletMetric, label: &'static str, duration: Duration) {
        self.state.lock().series(metric, label).observe_duration(duration);
    }

    /// Initializes a series to 0, so that its first observation shows up as an increase.
    pub(crate) fn declare(&self, metric: KubeletMetric, label: &'static str) {
        self.state.lock().series(metric, label);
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
        state.series(KubeletMetric::Operations, name).observe_duration(duration);
        state.series(KubeletMetric::OperationDuration, name).observe_duration(duration);
        // The error series is created on success too, so that the first error shows up as an increase.
        let errors = state.series(KubeletMetric::OperationErrors, name);
        if result.is_err() {
            errors.observe_duration(duration);
        }
        result
    }

    /// Records a relist that started at `started_at`, and drops the probe metrics of pods that no longer exist.
    pub(crate) fn record_relist(&self, started_at: Instant, exists: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        state.series(KubeletMetric::Relist, "").observe_duration(started_at.elapsed());

        let previous = state.last_relist.replace(started_at);
        let intervals = state.series(KubeletMetric::RelistInterval, "");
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
        for desc in &METRIC_DESCS {
            state.render_family(text, desc);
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
