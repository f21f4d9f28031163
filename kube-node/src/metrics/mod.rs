//! The kubelet's own metrics, under upstream's names: for `/metrics` and `/metrics/probes`.

mod histogram;
mod probes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::stats::text::{Kind, Text};
use histogram::{DEFAULT_BUCKETS, Histogram};
pub(crate) use probes::Probed;

/// A metric with one label at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Metric {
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

/// Upper bounds in seconds, for what may take minutes.
const SLOW_BUCKETS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0];
const OPERATION: &str = "operation_type";

/// A metric's name, label, description and, for a histogram, its buckets.
type Row = (Metric, &'static str, &'static str, &'static str, &'static [f64]);

#[rustfmt::skip]
const TABLE: [Row; 11] = [
    (Metric::CgroupManager, "kubelet_cgroup_manager_duration_seconds", OPERATION, "Time of cgroup operations", DEFAULT_BUCKETS),
    (Metric::Evictions, "kubelet_evictions", "eviction_signal", "Pods evicted", &[]),
    (Metric::PodStart, "kubelet_pod_start_duration_seconds", "", "Time from first seeing a pod until it runs", SLOW_BUCKETS),
    (Metric::PodWorker, "kubelet_pod_worker_duration_seconds", OPERATION, "Time of one sync of a pod", DEFAULT_BUCKETS),
    (Metric::Relist, "kubelet_pleg_relist_duration_seconds", "", "Time of relisting the runtime", DEFAULT_BUCKETS),
    (Metric::RelistInterval, "kubelet_pleg_relist_interval_seconds", "", "Time between two relists", SLOW_BUCKETS),
    (Metric::Operations, "kubelet_runtime_operations_total", OPERATION, "Runtime operations", &[]),
    (Metric::OperationErrors, "kubelet_runtime_operations_errors_total", OPERATION, "Runtime operations that failed", &[]),
    (Metric::OperationDuration, "kubelet_runtime_operations_duration_seconds", OPERATION, "Time of runtime operations", SLOW_BUCKETS),
    (Metric::UserNamespaced, "kubelet_started_user_namespaced_pods_total", "", "Pods with a user namespace that were started", &[]),
    (Metric::UserNamespacedErrors, "kubelet_started_user_namespaced_pods_errors_total", "", "Errors in starting them", &[]),
];

#[derive(Debug, Default)]
struct State {
    /// By the label's value. A counter is a histogram without buckets.
    series: BTreeMap<(Metric, &'static str), Histogram>,
    probes: probes::Probes,
    relisted: Option<Instant>,
}

/// One kubelet's metrics. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(Arc<Mutex<State>>);

impl State {
    fn series(&mut self, metric: Metric, label: &'static str) -> &mut Histogram {
        let buckets = || TABLE.iter().find(|row| row.0 == metric).map_or(&[][..], |row| row.4);
        self.series.entry((metric, label)).or_insert_with(|| Histogram::new(buckets()))
    }
}

impl Metrics {
    /// Counts something that took so long; `label` is empty for a metric without one.
    pub(crate) fn observe(&self, metric: Metric, label: &'static str, took: Duration) {
        self.0.lock().series(metric, label).observe(took);
    }

    /// Lets a series appear with 0, so that its first count is an increase.
    pub(crate) fn declare(&self, metric: Metric, label: &'static str) {
        self.0.lock().series(metric, label);
    }

    /// Times a call of the runtime.
    pub(crate) async fn operation<T, E>(
        &self,
        name: &'static str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let began = Instant::now();
        let result = call.await;
        let (took, mut state) = (began.elapsed(), self.0.lock());
        state.series(Metric::Operations, name).observe(took);
        state.series(Metric::OperationDuration, name).observe(took);
        let errors = state.series(Metric::OperationErrors, name);
        if result.is_err() {
            errors.observe(took);
        }
        result
    }

    /// Counts a relist that began then, and forgets the probes of pods that no longer exist.
    pub(crate) fn relisted(&self, began: Instant, exists: impl Fn(&str) -> bool) {
        let mut state = self.0.lock();
        state.series(Metric::Relist, "").observe(began.elapsed());
        let before = state.relisted.replace(began);
        let intervals = state.series(Metric::RelistInterval, "");
        before.into_iter().for_each(|before| intervals.observe(began - before));
        state.probes.retain(exists);
    }

    /// Counts an attempt of a probe.
    pub(crate) fn probed(&self, probe: &Probed, success: bool, took: Duration) {
        self.0.lock().probes.record(probe, success, took);
    }

    /// The text of `/metrics/probes`.
    pub(crate) fn probes_page(&self) -> String {
        self.0.lock().probes.page()
    }

    /// This part of `/metrics`.
    pub(crate) fn page(&self) -> String {
        let (state, mut text) = (self.0.lock(), Text::default());
        for (metric, name, label, help, buckets) in TABLE {
            let kind = if buckets.is_empty() { Kind::Counter } else { Kind::Histogram };
            text.metric(name, kind, &format!("[ALPHA] {help}"));
            for ((_, value), series) in state.series.iter().filter(|((of, _), _)| *of == metric) {
                let labels: &[_] = if label.is_empty() { &[] } else { &[(label, *value)] };
                series.write(&mut text, name, labels);
            }
        }
        // An agent with an invalid configuration does not start.
        text.metric("kubelet_node_config_error", Kind::Gauge, "[ALPHA] 1 if the configuration is invalid");
        text.value("kubelet_node_config_error", &[], 0, None);
        text.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_operation_is_counted_with_its_time_and_its_error() {
        let metrics = Metrics::default();
        let slow = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            Ok::<_, ()>(())
        };
        metrics.operation("pull_image", slow).await.unwrap();
        metrics
            .operation("pull_image", async { Err::<(), _>(crate::Error::Unsupported("x")) })
            .await
            .unwrap_err();
        let page =
            metrics.page().replace("operation_type=\"pull_image\"", "…").replace("kubelet_runtime_", "");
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
