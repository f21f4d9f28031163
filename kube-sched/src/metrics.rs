//! The scheduler's Prometheus metrics, under upstream's names.

mod alpha;

use std::sync::Arc;
use std::time::Duration;

use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use parking_lot::RwLock;
use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::registry::Registry;

use crate::framework::Code;
use crate::internal::{QueueArrival, QueueSizes};

use alpha::AlphaMetrics;
pub(crate) use alpha::{ApiCallType, CacheSizes};

/// The `status` label value for success.
pub(crate) const SUCCESS: &str = "Success";
/// The `status` label value for a pod that waits on Permit.
pub(crate) const WAIT: &str = "Wait";
/// The `status` label value for an error.
pub(crate) const ERROR: &str = "Error";

/// The values of the `attempts` label. Larger numbers share one value, which bounds the number of series.
const ATTEMPT_LABELS: [&str; 16] =
    ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15"];
const MANY_ATTEMPTS_LABEL: &str = "16+";

/// The scheduler's Prometheus metrics. Clones share their values; [`register`](Metrics::register) exposes them.
///
/// All of upstream's scheduling metrics are present. The stable `kube_pod_resource_request` and `…_limit` are not: they
/// describe pods, not the scheduler.
///
/// A scheduling cycle has no clock, so the driver times it through an [observer](crate::framework::Observer).
/// As upstream, plugins in the cycle are timed for every tenth pod. Precomputing a plugin's filter counts as
/// PreFilter, and precomputing its scorer as PreScore. Nodes with a filter result cached from the previous
/// pod are not timed, nor are the filters in preemption's dry runs; neither counts as an evaluation. One in
/// ten queueing hints is timed.
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<MetricFamilies>);

#[derive(Debug)]
struct MetricFamilies {
    /// The interned profile names: see [`Metrics::profile_label`].
    profiles: RwLock<Vec<Arc<str>>>,
    attempts: Family<MetricLabelSet<2>, Counter>,
    attempt_duration: Family<MetricLabelSet<2>, Histogram>,
    algorithm_duration: Histogram,
    pod_duration: Family<MetricLabelSet<1>, Histogram>,
    pod_attempts: Histogram,
    pending: Family<MetricLabelSet<1>, Gauge>,
    incoming: Family<MetricLabelSet<2>, Counter>,
    point_duration: Family<MetricLabelSet<3>, Histogram>,
    plugin_duration: Family<MetricLabelSet<3>, Histogram>,
    permit_wait: Family<MetricLabelSet<1>, Histogram>,
    preemption_attempts: Counter,
    preemption_victims: Histogram,
    tasks: Family<MetricLabelSet<1>, Gauge>,
    informer_versions: Family<MetricLabelSet<4>, Gauge>,
    alpha: AlphaMetrics,
}

impl Default for MetricFamilies {
    fn default() -> Self {
        Self {
            profiles: RwLock::default(),
            attempts: Family::default(),
            attempt_duration: Family::new_with_constructor(latency_histogram),
            algorithm_duration: latency_histogram(),
            pod_duration: Family::new_with_constructor(pod_latency_histogram),
            pod_attempts: Histogram::new(exponential_buckets(1.0, 2.0, 5)),
            pending: Family::default(),
            incoming: Family::default(),
            point_duration: Family::new_with_constructor(extension_point_histogram),
            plugin_duration: Family::new_with_constructor(plugin_histogram),
            permit_wait: Family::new_with_constructor(latency_histogram),
            preemption_attempts: Counter::default(),
            preemption_victims: Histogram::new(exponential_buckets(1.0, 2.0, 7)),
            tasks: Family::default(),
            informer_versions: Family::default(),
            alpha: AlphaMetrics::default(),
        }
    }
}

impl Metrics {
    /// Registers all scheduler metrics. Counters get the suffix `_total` when they are encoded.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "informer_store_resource_version",
            "The resource version that an informer has reached",
            self.0.informer_versions.clone(),
        );
        self.register_prefixed(registry.sub_registry_with_prefix("scheduler"));
    }

    /// Registers the metrics whose names begin with `scheduler_`, in a registry that adds that prefix.
    fn register_prefixed(&self, registry: &mut Registry) {
        let families = &*self.0;
        registry.register(
            "schedule_attempts",
            "Attempts to schedule pods, by result",
            families.attempts.clone(),
        );
        registry.register(
            "scheduling_attempt_duration_seconds",
            "Latency of an attempt, with its binding",
            families.attempt_duration.clone(),
        );
        registry.register(
            "scheduling_algorithm_duration_seconds",
            "Latency of a decision",
            families.algorithm_duration.clone(),
        );
        registry.register(
            "pod_scheduling_sli_duration_seconds",
            "From a pod's entry into the queue to its binding, over all attempts",
            families.pod_duration.clone(),
        );
        registry.register(
            "pod_scheduling_attempts",
            "Attempts that successful pods took",
            families.pod_attempts.clone(),
        );
        registry.register("pending_pods", "Pending pods, by queue", families.pending.clone());
        registry.register(
            "queue_incoming_pods",
            "Pods added to the queues, by event and queue",
            families.incoming.clone(),
        );
        registry.register(
            "framework_extension_point_duration_seconds",
            "Latency of all plugins of an extension point",
            families.point_duration.clone(),
        );
        registry.register(
            "plugin_execution_duration_seconds",
            "Latency of a plugin at an extension point",
            families.plugin_duration.clone(),
        );
        registry.register("permit_wait_duration_seconds", "Waiting on permit", families.permit_wait.clone());
        registry.register(
            "preemption_attempts",
            "Preemptions attempted",
            families.preemption_attempts.clone(),
        );
        registry.register(
            "preemption_victims",
            "Victims of a preemption",
            families.preemption_victims.clone(),
        );
        registry.register("goroutines", "Tasks under way, by what they do", families.tasks.clone());

        families.alpha.register(registry);
    }

    /// Returns the gauge for the resource version of the watch of an API path, such as `/apis/apps/v1/replicasets`.
    pub(crate) fn informer_version(&self, path: &'static str) -> Gauge {
        let mut segments = path.rsplit('/');
        let resource = segments.next().unwrap_or_default();
        let version = segments.next().unwrap_or_default();
        let group = match segments.next() {
            // The core group has no name, and is served at `/api`.
            Some("api") | None => "",
            Some(group) => group,
        };

        let labels = labels([
            ("name", "kube-scheduler"),
            ("group", group),
            ("version", version),
            ("resource", resource),
        ]);
        self.0.informer_versions.get_or_create(&labels).clone()
    }

    /// Interns a profile name as a label value. There are few profiles, so a linear search suffices.
    fn profile_label(&self, name: &str) -> MetricLabel {
        let known = self.0.profiles.read().iter().find(|profile| profile.as_ref() == name).cloned();
        if let Some(profile) = known {
            return MetricLabel::Shared(profile);
        }

        let profile: Arc<str> = name.into();
        self.0.profiles.write().push(Arc::clone(&profile));
        MetricLabel::Shared(profile)
    }

    pub(crate) fn record_attempt(&self, result: SchedulingAttemptResult, profile: &str, duration: Duration) {
        let labels =
            [("result", MetricLabel::Static(result.as_str())), ("profile", self.profile_label(profile))];
        self.0.attempts.get_or_create(&labels).inc();
        self.0.attempt_duration.get_or_create(&labels).observe(duration.as_secs_f64());
    }

    pub(crate) fn record_algorithm_duration(&self, duration: Duration) {
        self.0.algorithm_duration.observe(duration.as_secs_f64());
    }

    /// Records a bound pod's number of attempts and its latency since entering the queue.
    pub(crate) fn record_pod_scheduled(&self, attempts: u32, duration: Duration) {
        let label = ATTEMPT_LABELS.get(attempts as usize).copied().unwrap_or(MANY_ATTEMPTS_LABEL);
        self.0.pod_duration.get_or_create(&labels([("attempts", label)])).observe(duration.as_secs_f64());
        self.0.pod_attempts.observe(attempts.into());
    }

    pub(crate) fn set_pending_pods(&self, sizes: QueueSizes) {
        set_gauge(&self.0.pending, labels([("queue", "active")]), sizes.active);
        set_gauge(&self.0.pending, labels([("queue", "backoff")]), sizes.backoff);
        set_gauge(&self.0.pending, labels([("queue", "unschedulable")]), sizes.unschedulable);
        set_gauge(&self.0.pending, labels([("queue", "gated")]), sizes.gated);
    }

    pub(crate) fn add_incoming_pods(&self, arrival: QueueArrival, count: u64) {
        let labels = labels([("event", arrival.cause), ("queue", arrival.queue)]);
        self.0.incoming.get_or_create(&labels).inc_by(count);
    }

    pub(crate) fn record_extension_point(
        &self,
        point: &'static str,
        status: &'static str,
        profile: &str,
        duration: Duration,
    ) {
        let labels = [
            ("extension_point", MetricLabel::Static(point)),
            ("status", MetricLabel::Static(status)),
            ("profile", self.profile_label(profile)),
        ];
        self.0.point_duration.get_or_create(&labels).observe(duration.as_secs_f64());
    }

    pub(crate) fn record_plugin(
        &self,
        plugin: &'static str,
        point: &'static str,
        status: &'static str,
        duration: Duration,
    ) {
        let labels = labels([("plugin", plugin), ("extension_point", point), ("status", status)]);
        self.0.plugin_duration.get_or_create(&labels).observe(duration.as_secs_f64());
    }

    pub(crate) fn record_permit_wait(&self, is_allowed: bool, duration: Duration) {
        let status = if is_allowed { SUCCESS } else { status_label(Some(Code::Unschedulable)) };
        self.0.permit_wait.get_or_create(&labels([("result", status)])).observe(duration.as_secs_f64());
    }

    pub(crate) fn record_preemption_attempt(&self, victims: usize) {
        self.0.preemption_attempts.inc();
        if victims > 0 {
            self.0.preemption_victims.observe(victims as f64);
        }
    }

    pub(crate) fn set_active_bindings(&self, count: usize) {
        set_gauge(&self.0.tasks, labels([("operation", "binding")]), count);
    }
}

/// The result of a scheduling attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SchedulingAttemptResult {
    Scheduled,
    Unschedulable,
    Error,
}

impl SchedulingAttemptResult {
    fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Unschedulable => "unschedulable",
            Self::Error => "error",
        }
    }
}

/// Returns upstream's `status` label value for the result of a plugin or extension point.
pub(crate) fn status_label(verdict: Option<Code>) -> &'static str {
    match verdict {
        None => SUCCESS,
        Some(Code::Unschedulable) => "Unschedulable",
        Some(Code::Unresolvable) => "UnschedulableAndUnresolvable",
        Some(Code::Pending) => "Pending",
        Some(Code::Error) => ERROR,
    }
}

/// A metric label value. Profile names are shared to avoid an allocation for every pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum MetricLabel {
    Static(&'static str),
    Shared(Arc<str>),
}

impl EncodeLabelValue for MetricLabel {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> std::fmt::Result {
        match self {
            Self::Static(text) => text.encode(encoder),
            Self::Shared(text) => (&**text).encode(encoder),
        }
    }
}

/// The names and values of a metric's `N` labels.
type MetricLabelSet<const N: usize> = [(&'static str, MetricLabel); N];

/// Builds a label set whose values are all static.
fn labels<const N: usize>(labels: [(&'static str, &'static str); N]) -> MetricLabelSet<N> {
    labels.map(|(name, value)| (name, MetricLabel::Static(value)))
}

fn set_gauge<const N: usize>(
    gauges: &Family<MetricLabelSet<N>, Gauge>,
    labels: MetricLabelSet<N>,
    value: usize,
) {
    gauges.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
}

/// Buckets from 1 ms to 16 s.
fn latency_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 15))
}

/// Buckets from 10 ms to 87 min.
fn pod_latency_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.01, 2.0, 20))
}

/// Buckets from 0.1 ms to 205 ms.
fn extension_point_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 2.0, 12))
}

/// Buckets from 0.01 ms to 22 ms.
fn plugin_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_01, 1.5, 20))
}
