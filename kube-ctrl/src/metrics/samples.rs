//! The counters and histograms in which controllers record samples.

use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

type MetricLabels = Vec<(&'static str, String)>;

/// A sample that a controller records in one of this crate's metrics.
#[doc(alias = "Sample")]
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct MetricSample {
    /// The metric's name, without the suffix `_total`. Unknown names are ignored.
    pub metric: &'static str,
    /// The sample's label names and values.
    pub labels: MetricLabels,
    /// The counter's increment, or the histogram's observation.
    pub amount: f64,
}

impl MetricSample {
    /// Creates a sample with the value 1.
    pub fn one<const N: usize>(metric: &'static str, labels: [(&'static str, &str); N]) -> Self {
        Self::of(metric, labels, 1.0)
    }

    /// Creates a sample with the given value.
    pub fn of<const N: usize>(metric: &'static str, labels: [(&'static str, &str); N], amount: f64) -> Self {
        Self { metric, labels: labels.map(|(name, value)| (name, value.to_owned())).into(), amount }
    }
}

/// The Prometheus type of a metric, with the buckets if it is a histogram.
#[derive(Clone, Copy)]
enum MetricKind {
    /// A counter, whose name gets the suffix `_total`.
    Counter,
    /// A counter whose upstream name has no `_total` suffix. It is encoded as a gauge to keep that name.
    UnsuffixedCounter,
    /// A histogram with exponential buckets: the first bound, the growth factor and the bucket count.
    ExponentialHistogram(f64, f64, u16),
    ExplicitHistogram(&'static [f64]),
}

impl MetricConstructor<Histogram> for MetricKind {
    fn new_metric(&self) -> Histogram {
        match self {
            Self::ExponentialHistogram(first, factor, count) => {
                Histogram::new(exponential_buckets(*first, *factor, *count))
            }
            Self::ExplicitHistogram(buckets) => Histogram::new(buckets.iter().copied()),
            Self::Counter | Self::UnsuffixedCounter => Histogram::new([]),
        }
    }
}

const SYNC_BUCKETS: MetricKind = MetricKind::ExponentialHistogram(0.001, 2.0, 15);
const EVICTION_BUCKETS: MetricKind =
    MetricKind::ExplicitHistogram(&[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 30.0, 60.0, 120.0, 180.0, 240.0]);

/// The name, type and help text of each controller metric.
const METRIC_DEFINITIONS: &[(&str, MetricKind, &str)] = &[
    ("controller_runtime_reconcile_panics", MetricKind::Counter, "The number of reconciles that panicked"),
    ("job_controller_job_syncs", MetricKind::Counter, "The number of job syncs"),
    (
        "job_controller_job_sync_duration_seconds",
        MetricKind::ExponentialHistogram(0.004, 2.0, 15),
        "The time it took to sync a job",
    ),
    ("job_controller_jobs_finished", MetricKind::Counter, "The number of finished jobs"),
    (
        "job_controller_job_pods_finished",
        MetricKind::Counter,
        "The number of finished Pods that are fully tracked",
    ),
    (
        "job_controller_job_pods_creation",
        MetricKind::Counter,
        "The number of Pods created by the Job controller",
    ),
    (
        "cronjob_controller_job_creation_skew_duration_seconds",
        MetricKind::ExponentialHistogram(1.0, 2.0, 10),
        "Time between when a cronjob is scheduled to be run, and when the corresponding job is created",
    ),
    (
        "ttl_after_finished_controller_job_deletion_duration_seconds",
        MetricKind::ExponentialHistogram(0.1, 2.0, 14),
        "The time it took to delete the job since it became eligible for deletion",
    ),
    (
        "pod_gc_collector_force_delete_pods",
        MetricKind::Counter,
        "Number of pods that are being forcefully deleted",
    ),
    (
        "taint_eviction_controller_pod_deletions",
        MetricKind::Counter,
        "Total number of Pods deleted for taints",
    ),
    (
        "taint_eviction_controller_pod_deletion_duration_seconds",
        EVICTION_BUCKETS,
        "Time between when a taint's effect is due for a Pod and its deletion",
    ),
    (
        "node_collector_update_node_health_duration_seconds",
        MetricKind::ExponentialHistogram(0.001, 4.0, 8),
        "Duration in seconds to update the health of a single node",
    ),
    ("endpoint_slice_controller_changes", MetricKind::UnsuffixedCounter, "Number of EndpointSlice changes"),
    ("endpoint_slice_controller_syncs", MetricKind::UnsuffixedCounter, "Number of EndpointSlice syncs"),
    (
        "endpoint_slice_mirroring_controller_changes",
        MetricKind::UnsuffixedCounter,
        "Number of EndpointSlice changes",
    ),
    (
        "endpoint_slice_mirroring_controller_endpoints_sync_duration",
        SYNC_BUCKETS,
        "Duration of a sync in seconds",
    ),
    (
        "garbagecollector_controller_resources_sync_error",
        MetricKind::Counter,
        "Number of resources sync errors",
    ),
    ("root_ca_cert_publisher_sync", MetricKind::Counter, "Number of namespace syncs"),
    ("root_ca_cert_publisher_sync_duration_seconds", SYNC_BUCKETS, "Duration of namespace syncs in seconds"),
    ("resourceclaim_controller_creates", MetricKind::Counter, "Number of ResourceClaims creation requests"),
    (
        "ephemeral_volume_controller_create",
        MetricKind::Counter,
        "Number of PersistentVolumeClaim creation requests",
    ),
    (
        "ephemeral_volume_controller_create_failures",
        MetricKind::Counter,
        "Number of PersistentVolumeClaim creation requests that failed",
    ),
    (
        "node_ipam_controller_cidrset_cidrs_allocations",
        MetricKind::Counter,
        "Counter measuring total number of CIDR allocations",
    ),
    (
        "node_ipam_controller_cidrset_cidrs_releases",
        MetricKind::Counter,
        "Counter measuring total number of CIDR releases",
    ),
    (
        "node_ipam_controller_cidrset_allocation_tries_per_request",
        MetricKind::ExponentialHistogram(1.0, 5.0, 5),
        "Number of already allocated CIDRs that were skipped to find a free one",
    ),
    (
        "attach_detach_controller_attachdetach_controller_forced_detaches",
        MetricKind::UnsuffixedCounter,
        "Number of times the A/D Controller performed a forced detach",
    ),
    (
        "horizontal_pod_autoscaler_controller_reconciliations",
        MetricKind::Counter,
        "Number of reconciliations of HPA controller",
    ),
    (
        "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds",
        SYNC_BUCKETS,
        "The time(seconds) that the HPA controller takes to reconcile once",
    ),
    (
        "horizontal_pod_autoscaler_controller_metric_computation",
        MetricKind::Counter,
        "Number of metric computations",
    ),
    (
        "horizontal_pod_autoscaler_controller_metric_computation_duration_seconds",
        SYNC_BUCKETS,
        "The time(seconds) that the HPA controller takes to calculate one metric",
    ),
];

/// The metric family of one entry in `METRIC_DEFINITIONS`.
#[derive(Clone, Debug)]
enum MetricFamily {
    Counter(Family<MetricLabels, Counter>),
    UnsuffixedCounter(Family<MetricLabels, Gauge<f64, AtomicU64>>),
    Histogram(Family<MetricLabels, Histogram, MetricKind>),
}

impl std::fmt::Debug for MetricKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shape")
    }
}

/// The metric families of all entries in `METRIC_DEFINITIONS`, by name.
#[derive(Debug)]
pub(super) struct ControllerMetrics(Mutex<BTreeMap<&'static str, MetricFamily>>);

impl Default for ControllerMetrics {
    fn default() -> Self {
        let metric = |kind: MetricKind| match kind {
            MetricKind::Counter => MetricFamily::Counter(Family::default()),
            MetricKind::UnsuffixedCounter => MetricFamily::UnsuffixedCounter(Family::default()),
            _ => MetricFamily::Histogram(Family::new_with_constructor(kind)),
        };
        Self(Mutex::new(METRIC_DEFINITIONS.iter().map(|(name, kind, _)| (*name, metric(*kind))).collect()))
    }
}

impl ControllerMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let metrics = self.0.lock();
        for (name, _, help) in METRIC_DEFINITIONS {
            match metrics.get(name) {
                Some(MetricFamily::Counter(family)) => registry.register(*name, *help, family.clone()),
                Some(MetricFamily::UnsuffixedCounter(family)) => {
                    registry.register(*name, *help, family.clone())
                }
                Some(MetricFamily::Histogram(family)) => registry.register(*name, *help, family.clone()),
                None => {}
            }
        }
    }

    pub(super) fn record(&self, MetricSample { metric, labels, amount }: MetricSample) {
        match self.0.lock().get(metric) {
            Some(MetricFamily::Counter(family)) => {
                _ = family.get_or_create(&labels).inc_by(amount.max(0.0) as u64)
            }
            Some(MetricFamily::UnsuffixedCounter(family)) => _ = family.get_or_create(&labels).inc_by(amount),
            Some(MetricFamily::Histogram(family)) => family.get_or_create(&labels).observe(amount),
            None => {}
        }
    }
}
