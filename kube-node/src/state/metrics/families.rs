//! The names, labels and buckets of the kubelet's counters and histograms. Each has at most one label.

use kube_shared_telemetry::prometheus::DEFAULT_BUCKETS;

/// Bucket bounds in seconds for operations that may take minutes.
const SLOW_BUCKETS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0];
const OPERATION_LABEL: &str = "operation_type";

/// A counter of the kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CounterMetric {
    Evictions,
    Operations,
    OperationErrors,
    UserNamespaced,
    UserNamespacedErrors,
}

/// A histogram of durations in the kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DurationMetric {
    CgroupManager,
    PodStart,
    PodWorker,
    Relist,
    RelistInterval,
    Operation,
}

impl DurationMetric {
    /// Returns the bucket bounds, in seconds.
    pub(super) fn buckets(self) -> &'static [f64] {
        match self {
            Self::CgroupManager | Self::PodWorker | Self::Relist => DEFAULT_BUCKETS,
            Self::PodStart | Self::RelistInterval | Self::Operation => SLOW_BUCKETS,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Metric {
    Counter(CounterMetric),
    Duration(DurationMetric),
}

/// Describes how a metric is exposed.
pub(super) struct MetricFamily {
    pub(super) metric: Metric,
    pub(super) name: &'static str,
    pub(super) label: Option<&'static str>,
    pub(super) help: &'static str,
}

/// All families, in the order in which they are rendered.
pub(super) const FAMILIES: &[MetricFamily] = &[
    MetricFamily {
        metric: Metric::Duration(DurationMetric::CgroupManager),
        name: "kubelet_cgroup_manager_duration_seconds",
        label: Some(OPERATION_LABEL),
        help: "Time of cgroup operations",
    },
    MetricFamily {
        metric: Metric::Counter(CounterMetric::Evictions),
        name: "kubelet_evictions",
        label: Some("eviction_signal"),
        help: "Pods evicted",
    },
    MetricFamily {
        metric: Metric::Duration(DurationMetric::PodStart),
        name: "kubelet_pod_start_duration_seconds",
        label: None,
        help: "Time from first seeing a pod until it runs",
    },
    MetricFamily {
        metric: Metric::Duration(DurationMetric::PodWorker),
        name: "kubelet_pod_worker_duration_seconds",
        label: Some(OPERATION_LABEL),
        help: "Time of one sync of a pod",
    },
    MetricFamily {
        metric: Metric::Duration(DurationMetric::Relist),
        name: "kubelet_pleg_relist_duration_seconds",
        label: None,
        help: "Time of relisting the runtime",
    },
    MetricFamily {
        metric: Metric::Duration(DurationMetric::RelistInterval),
        name: "kubelet_pleg_relist_interval_seconds",
        label: None,
        help: "Time between two relists",
    },
    MetricFamily {
        metric: Metric::Counter(CounterMetric::Operations),
        name: "kubelet_runtime_operations_total",
        label: Some(OPERATION_LABEL),
        help: "Runtime operations",
    },
    MetricFamily {
        metric: Metric::Counter(CounterMetric::OperationErrors),
        name: "kubelet_runtime_operations_errors_total",
        label: Some(OPERATION_LABEL),
        help: "Runtime operations that failed",
    },
    MetricFamily {
        metric: Metric::Duration(DurationMetric::Operation),
        name: "kubelet_runtime_operations_duration_seconds",
        label: Some(OPERATION_LABEL),
        help: "Time of runtime operations",
    },
    MetricFamily {
        metric: Metric::Counter(CounterMetric::UserNamespaced),
        name: "kubelet_started_user_namespaced_pods_total",
        label: None,
        help: "Pods with a user namespace that were started",
    },
    MetricFamily {
        metric: Metric::Counter(CounterMetric::UserNamespacedErrors),
        name: "kubelet_started_user_namespaced_pods_errors_total",
        label: None,
        help: "Errors in starting them",
    },
];
