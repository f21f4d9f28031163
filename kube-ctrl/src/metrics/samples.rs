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

struct MetricDefinition {
    name: &'static str,
    help: &'static str,
    kind: MetricKind,
}

/// The Prometheus type of a metric.
#[derive(Clone, Copy)]
enum MetricKind {
    /// A counter, whose name gets the suffix `_total`.
    Counter,
    /// A counter whose upstream name has no `_total` suffix. It is encoded as a gauge to keep that name.
    UnsuffixedCounter,
    Histogram(Buckets),
}

/// The upper bounds of a histogram's buckets.
#[derive(Clone, Copy, Debug)]
enum Buckets {
    Exponential { start: f64, factor: f64, count: u16 },
    Explicit(&'static [f64]),
}

impl MetricConstructor<Histogram> for Buckets {
    fn new_metric(&self) -> Histogram {
        match *self {
            Self::Exponential { start, factor, count } => {
                Histogram::new(exponential_buckets(start, factor, count))
            }
            Self::Explicit(bounds) => Histogram::new(bounds.iter().copied()),
        }
    }
}

const fn counter(name: &'static str, help: &'static str) -> MetricDefinition {
    MetricDefinition { name, help, kind: MetricKind::Counter }
}

const fn unsuffixed_counter(name: &'static str, help: &'static str) -> MetricDefinition {
    MetricDefinition { name, help, kind: MetricKind::UnsuffixedCounter }
}

const fn histogram(name: &'static str, buckets: Buckets, help: &'static str) -> MetricDefinition {
    MetricDefinition { name, help, kind: MetricKind::Histogram(buckets) }
}

const SYNC_BUCKETS: Buckets = Buckets::Exponential { start: 0.001, factor: 2.0, count: 15 };
const EVICTION_BUCKETS: Buckets =
    Buckets::Explicit(&[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 30.0, 60.0, 120.0, 180.0, 240.0]);

const METRIC_DEFINITIONS: &[MetricDefinition] = &[
    counter("controller_runtime_reconcile_panics", "The number of reconciles that panicked"),
    counter("job_controller_job_syncs", "The number of job syncs"),
    histogram(
        "job_controller_job_sync_duration_seconds",
        Buckets::Exponential { start: 0.004, factor: 2.0, count: 15 },
        "The time it took to sync a job",
    ),
    counter("job_controller_jobs_finished", "The number of finished jobs"),
    counter("job_controller_job_pods_finished", "The number of finished Pods that are fully tracked"),
    counter("job_controller_job_pods_creation", "The number of Pods created by the Job controller"),
    histogram(
        "cronjob_controller_job_creation_skew_duration_seconds",
        Buckets::Exponential { start: 1.0, factor: 2.0, count: 10 },
        "Time between when a cronjob is scheduled to be run, and when the corresponding job is created",
    ),
    histogram(
        "ttl_after_finished_controller_job_deletion_duration_seconds",
        Buckets::Exponential { start: 0.1, factor: 2.0, count: 14 },
        "The time it took to delete the job since it became eligible for deletion",
    ),
    counter("pod_gc_collector_force_delete_pods", "Number of pods that are being forcefully deleted"),
    counter("taint_eviction_controller_pod_deletions", "Total number of Pods deleted for taints"),
    histogram(
        "taint_eviction_controller_pod_deletion_duration_seconds",
        EVICTION_BUCKETS,
        "Time between when a taint's effect is due for a Pod and its deletion",
    ),
    histogram(
        "node_collector_update_node_health_duration_seconds",
        Buckets::Exponential { start: 0.001, factor: 4.0, count: 8 },
        "Duration in seconds to update the health of a single node",
    ),
    unsuffixed_counter("endpoint_slice_controller_changes", "Number of EndpointSlice changes"),
    unsuffixed_counter("endpoint_slice_controller_syncs", "Number of EndpointSlice syncs"),
    unsuffixed_counter("endpoint_slice_mirroring_controller_changes", "Number of EndpointSlice changes"),
    histogram(
        "endpoint_slice_mirroring_controller_endpoints_sync_duration",
        SYNC_BUCKETS,
        "Duration of a sync in seconds",
    ),
    counter("garbagecollector_controller_resources_sync_error", "Number of resources sync errors"),
    counter("root_ca_cert_publisher_sync", "Number of namespace syncs"),
    histogram(
        "root_ca_cert_publisher_sync_duration_seconds",
        SYNC_BUCKETS,
        "Duration of namespace syncs in seconds",
    ),
    counter("resourceclaim_controller_creates", "Number of ResourceClaims creation requests"),
    counter("ephemeral_volume_controller_create", "Number of PersistentVolumeClaim creation requests"),
    counter(
        "ephemeral_volume_controller_create_failures",
        "Number of PersistentVolumeClaim creation requests that failed",
    ),
    counter(
        "node_ipam_controller_cidrset_cidrs_allocations",
        "Counter measuring total number of CIDR allocations",
    ),
    counter("node_ipam_controller_cidrset_cidrs_releases", "Counter measuring total number of CIDR releases"),
    histogram(
        "node_ipam_controller_cidrset_allocation_tries_per_request",
        Buckets::Exponential { start: 1.0, factor: 5.0, count: 5 },
        "Number of already allocated CIDRs that were skipped to find a free one",
    ),
    unsuffixed_counter(
        "attach_detach_controller_attachdetach_controller_forced_detaches",
        "Number of times the A/D Controller performed a forced detach",
    ),
    counter(
        "horizontal_pod_autoscaler_controller_reconciliations",
        "Number of reconciliations of HPA controller",
    ),
    histogram(
        "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds",
        SYNC_BUCKETS,
        "The time(seconds) that the HPA controller takes to reconcile once",
    ),
    counter("horizontal_pod_autoscaler_controller_metric_computation", "Number of metric computations"),
    histogram(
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
    Histogram(Family<MetricLabels, Histogram, Buckets>),
}

impl MetricFamily {
    fn new(kind: MetricKind) -> Self {
        match kind {
            MetricKind::Counter => Self::Counter(Family::default()),
            MetricKind::UnsuffixedCounter => Self::UnsuffixedCounter(Family::default()),
            MetricKind::Histogram(buckets) => Self::Histogram(Family::new_with_constructor(buckets)),
        }
    }
}

/// The metric families of all entries in `METRIC_DEFINITIONS`, by name.
#[derive(Debug)]
pub(super) struct ControllerMetrics(Mutex<BTreeMap<&'static str, MetricFamily>>);

impl Default for ControllerMetrics {
    fn default() -> Self {
        let families = METRIC_DEFINITIONS.iter().map(|metric| (metric.name, MetricFamily::new(metric.kind)));
        Self(Mutex::new(families.collect()))
    }
}

impl ControllerMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let families = self.0.lock();
        for &MetricDefinition { name, help, .. } in METRIC_DEFINITIONS {
            match families.get(name) {
                Some(MetricFamily::Counter(family)) => registry.register(name, help, family.clone()),
                Some(MetricFamily::UnsuffixedCounter(family)) => {
                    registry.register(name, help, family.clone())
                }
                Some(MetricFamily::Histogram(family)) => registry.register(name, help, family.clone()),
                None => {}
            }
        }
    }

    pub(super) fn record(&self, sample: MetricSample) {
        let MetricSample { metric, labels, amount } = sample;
        match self.0.lock().get(metric) {
            Some(MetricFamily::Counter(family)) => {
                family.get_or_create(&labels).inc_by(amount.max(0.0) as u64);
            }
            Some(MetricFamily::UnsuffixedCounter(family)) => {
                family.get_or_create(&labels).inc_by(amount);
            }
            Some(MetricFamily::Histogram(family)) => family.get_or_create(&labels).observe(amount),
            None => {}
        }
    }
}
