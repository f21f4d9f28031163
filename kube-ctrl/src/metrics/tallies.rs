//! What controllers count of their work: a row for each metric.

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

type Labels = Vec<(&'static str, String)>;

/// A sample that a controller records in one of this crate's metrics.
#[doc(alias = "Sample")]
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Tally {
    /// The metric's name, without the suffix `_total`. Unknown names are ignored.
    pub metric: &'static str,
    /// The values of its labels.
    pub labels: Labels,
    /// The counter's increment, or the histogram's observation.
    pub amount: f64,
}

impl Tally {
    /// A sample of 1.
    pub fn one<const N: usize>(metric: &'static str, labels: [(&'static str, &str); N]) -> Self {
        Self::of(metric, labels, 1.0)
    }

    /// A sample of the given amount.
    pub fn of<const N: usize>(metric: &'static str, labels: [(&'static str, &str); N], amount: f64) -> Self {
        Self { metric, labels: labels.map(|(name, value)| (name, value.to_owned())).into(), amount }
    }
}

/// What a metric is.
#[derive(Clone, Copy)]
enum Shape {
    /// Its name gets the suffix `_total`.
    Counter,
    /// A counter that upstream calls by a name without the suffix.
    Plain,
    /// Buckets that grow: the first, the factor and how many.
    Growing(f64, f64, u16),
    Listed(&'static [f64]),
}

impl MetricConstructor<Histogram> for Shape {
    fn new_metric(&self) -> Histogram {
        match self {
            Self::Growing(first, factor, count) => {
                Histogram::new(exponential_buckets(*first, *factor, *count))
            }
            Self::Listed(buckets) => Histogram::new(buckets.iter().copied()),
            Self::Counter | Self::Plain => Histogram::new([]),
        }
    }
}

const SYNC: Shape = Shape::Growing(0.001, 2.0, 15);
const EVICTION: Shape =
    Shape::Listed(&[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 30.0, 60.0, 120.0, 180.0, 240.0]);

/// Name, shape and help.
const ROWS: &[(&str, Shape, &str)] = &[
    ("job_controller_job_syncs", Shape::Counter, "The number of job syncs"),
    (
        "job_controller_job_sync_duration_seconds",
        Shape::Growing(0.004, 2.0, 15),
        "The time it took to sync a job",
    ),
    ("job_controller_jobs_finished", Shape::Counter, "The number of finished jobs"),
    (
        "job_controller_job_pods_finished",
        Shape::Counter,
        "The number of finished Pods that are fully tracked",
    ),
    ("job_controller_job_pods_creation", Shape::Counter, "The number of Pods created by the Job controller"),
    (
        "cronjob_controller_job_creation_skew_duration_seconds",
        Shape::Growing(1.0, 2.0, 10),
        "Time between when a cronjob is scheduled to be run, and when the corresponding job is created",
    ),
    (
        "ttl_after_finished_controller_job_deletion_duration_seconds",
        Shape::Growing(0.1, 2.0, 14),
        "The time it took to delete the job since it became eligible for deletion",
    ),
    (
        "pod_gc_collector_force_delete_pods",
        Shape::Counter,
        "Number of pods that are being forcefully deleted",
    ),
    ("taint_eviction_controller_pod_deletions", Shape::Counter, "Total number of Pods deleted for taints"),
    (
        "taint_eviction_controller_pod_deletion_duration_seconds",
        EVICTION,
        "Time between when a taint's effect is due for a Pod and its deletion",
    ),
    (
        "node_collector_update_node_health_duration_seconds",
        Shape::Growing(0.001, 4.0, 8),
        "Duration in seconds to update the health of a single node",
    ),
    ("endpoint_slice_controller_changes", Shape::Plain, "Number of EndpointSlice changes"),
    ("endpoint_slice_controller_syncs", Shape::Plain, "Number of EndpointSlice syncs"),
    ("endpoint_slice_mirroring_controller_changes", Shape::Plain, "Number of EndpointSlice changes"),
    ("endpoint_slice_mirroring_controller_endpoints_sync_duration", SYNC, "Duration of a sync in seconds"),
    ("garbagecollector_controller_resources_sync_error", Shape::Counter, "Number of resources sync errors"),
    ("root_ca_cert_publisher_sync", Shape::Counter, "Number of namespace syncs"),
    ("root_ca_cert_publisher_sync_duration_seconds", SYNC, "Duration of namespace syncs in seconds"),
    ("resourceclaim_controller_creates", Shape::Counter, "Number of ResourceClaims creation requests"),
    (
        "ephemeral_volume_controller_create",
        Shape::Counter,
        "Number of PersistentVolumeClaim creation requests",
    ),
    (
        "ephemeral_volume_controller_create_failures",
        Shape::Counter,
        "Number of PersistentVolumeClaim creation requests that failed",
    ),
    (
        "node_ipam_controller_cidrset_cidrs_allocations",
        Shape::Counter,
        "Counter measuring total number of CIDR allocations",
    ),
    (
        "node_ipam_controller_cidrset_cidrs_releases",
        Shape::Counter,
        "Counter measuring total number of CIDR releases",
    ),
    (
        "node_ipam_controller_cidrset_allocation_tries_per_request",
        Shape::Growing(1.0, 5.0, 5),
        "Number of endpoints added on each Service sync",
    ),
    (
        "attach_detach_controller_attachdetach_controller_forced_detaches",
        Shape::Plain,
        "Number of times the A/D Controller performed a forced detach",
    ),
    (
        "horizontal_pod_autoscaler_controller_reconciliations",
        Shape::Counter,
        "Number of reconciliations of HPA controller",
    ),
    (
        "horizontal_pod_autoscaler_controller_reconciliation_duration_seconds",
        SYNC,
        "The time(seconds) that the HPA controller takes to reconcile once",
    ),
    (
        "horizontal_pod_autoscaler_controller_metric_computation",
        Shape::Counter,
        "Number of metric computations",
    ),
    (
        "horizontal_pod_autoscaler_controller_metric_computation_duration_seconds",
        SYNC,
        "The time(seconds) that the HPA controller takes to calculate one metric",
    ),
];

/// One metric of the table.
#[derive(Clone, Debug)]
enum Metric {
    Counter(Family<Labels, Counter>),
    Plain(Family<Labels, Gauge<f64, AtomicU64>>),
    Histogram(Family<Labels, Histogram, Shape>),
}

impl std::fmt::Debug for Shape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shape")
    }
}

/// All metrics of the table, as soon as they count anything.
#[derive(Debug)]
pub(super) struct Tallies(Mutex<BTreeMap<&'static str, Metric>>);

impl Default for Tallies {
    fn default() -> Self {
        let metric = |shape: Shape| match shape {
            Shape::Counter => Metric::Counter(Family::default()),
            Shape::Plain => Metric::Plain(Family::default()),
            _ => Metric::Histogram(Family::new_with_constructor(shape)),
        };
        Self(Mutex::new(ROWS.iter().map(|(name, shape, _)| (*name, metric(*shape))).collect()))
    }
}

impl Tallies {
    pub(super) fn register(&self, registry: &mut Registry) {
        let metrics = self.0.lock();
        for (name, _, help) in ROWS {
            match metrics.get(name) {
                Some(Metric::Counter(family)) => registry.register(*name, *help, family.clone()),
                Some(Metric::Plain(family)) => registry.register(*name, *help, family.clone()),
                Some(Metric::Histogram(family)) => registry.register(*name, *help, family.clone()),
                None => {}
            }
        }
    }

    pub(super) fn add(&self, Tally { metric, labels, amount }: Tally) {
        match self.0.lock().get(metric) {
            Some(Metric::Counter(family)) => _ = family.get_or_create(&labels).inc_by(amount.max(0.0) as u64),
            Some(Metric::Plain(family)) => _ = family.get_or_create(&labels).inc_by(amount),
            Some(Metric::Histogram(family)) => family.get_or_create(&labels).observe(amount),
            None => {}
        }
    }
}
