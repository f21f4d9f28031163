//! Upstream's alpha metrics: cache sizes, unschedulable pods by plugin, and the latency of events and API calls.

use std::time::Duration;

use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{
    MetricLabel, MetricLabelSet, Metrics, extension_point_histogram, labels, latency_histogram,
    plugin_histogram, pod_latency_histogram, set_gauge,
};
use crate::framework::{CycleExtensionPoint, Hint};
use crate::internal::HintMetrics;

#[derive(Debug)]
pub(super) struct AlphaMetrics {
    cache: Family<MetricLabelSet<1>, Gauge>,
    unschedulable: Family<MetricLabelSet<2>, Gauge>,
    evaluations: Family<MetricLabelSet<3>, Counter>,
    event_handling: Family<MetricLabelSet<1>, Histogram>,
    in_flight: Family<MetricLabelSet<1>, Gauge>,
    hints: Family<MetricLabelSet<3>, Histogram>,
    preemption_duration: Family<MetricLabelSet<1>, Histogram>,
    preemptions: Family<MetricLabelSet<1>, Counter>,
    call_duration: Family<MetricLabelSet<2>, Histogram>,
    calls: Family<MetricLabelSet<2>, Counter>,
    pending_calls: Family<MetricLabelSet<1>, Gauge>,
}

/// The type of an asynchronous API call, which the scheduling loop does not wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiCallType {
    StatusPatch,
    Binding,
}

impl ApiCallType {
    fn as_str(self) -> &'static str {
        match self {
            Self::StatusPatch => "pod_status_patch",
            Self::Binding => "pod_binding",
        }
    }
}

/// The numbers of nodes, pods and assumed pods in the scheduler cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct CacheSizes {
    pub(crate) nodes: usize,
    pub(crate) pods: usize,
    pub(crate) assumed: usize,
}

impl Default for AlphaMetrics {
    fn default() -> Self {
        Self {
            cache: Family::default(),
            unschedulable: Family::default(),
            evaluations: Family::default(),
            event_handling: Family::new_with_constructor(extension_point_histogram),
            in_flight: Family::default(),
            hints: Family::new_with_constructor(plugin_histogram),
            preemption_duration: Family::new_with_constructor(pod_latency_histogram),
            preemptions: Family::default(),
            call_duration: Family::new_with_constructor(latency_histogram),
            calls: Family::default(),
            pending_calls: Family::default(),
        }
    }
}

impl AlphaMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "cache_size",
            "Nodes, pods, and assumed pods in the scheduler's cache",
            self.cache.clone(),
        );
        registry.register(
            "unschedulable_pods",
            "Unschedulable pods, by the plugins that refused them; a pod counts for each of its plugins",
            self.unschedulable.clone(),
        );
        registry.register(
            "plugin_evaluation",
            "Evaluations by each plugin in PreFilter, Filter, PreScore and Score",
            self.evaluations.clone(),
        );
        registry.register(
            "event_handling_duration_seconds",
            "Latency of handling an event",
            self.event_handling.clone(),
        );
        registry.register(
            "inflight_events",
            "Events that the queue keeps while pods are being scheduled",
            self.in_flight.clone(),
        );
        registry.register(
            "queueing_hint_execution_duration_seconds",
            "Latency of a plugin's queueing hint",
            self.hints.clone(),
        );
        registry.register(
            "preemption_goroutines_duration_seconds",
            "From the decision to preempt until all victims go",
            self.preemption_duration.clone(),
        );
        registry.register(
            "preemption_goroutines_execution",
            "Preemptions carried out",
            self.preemptions.clone(),
        );
        registry.register(
            "async_api_call_execution_duration_seconds",
            "Latency of a request that scheduling does not wait for",
            self.call_duration.clone(),
        );
        registry.register(
            "async_api_call_execution",
            "Requests that scheduling does not wait for",
            self.calls.clone(),
        );
        registry.register(
            "pending_async_api_calls",
            "Such requests that have not been sent yet",
            self.pending_calls.clone(),
        );
    }
}

impl Metrics {
    pub(crate) fn set_cache_sizes(&self, sizes: CacheSizes) {
        let gauges = &self.0.alpha.cache;
        set_gauge(gauges, labels([("type", "nodes")]), sizes.nodes);
        set_gauge(gauges, labels([("type", "pods")]), sizes.pods);
        set_gauge(gauges, labels([("type", "assumed_pods")]), sizes.assumed);
    }

    pub(crate) fn set_unschedulable_pods(&self, plugin: &'static str, profile: &str, pods: usize) {
        let labels = [("plugin", MetricLabel::Static(plugin)), ("profile", self.profile_label(profile))];
        set_gauge(&self.0.alpha.unschedulable, labels, pods);
    }

    /// Returns the evaluation counter of a plugin at an extension point.
    pub(crate) fn evaluation_counter(
        &self,
        plugin: &'static str,
        point: CycleExtensionPoint,
        profile: &str,
    ) -> Counter {
        let labels = [
            ("plugin", MetricLabel::Static(plugin)),
            ("extension_point", MetricLabel::Static(point.as_str())),
            ("profile", self.profile_label(profile)),
        ];
        self.0.alpha.evaluations.get_or_create(&labels).clone()
    }

    /// Returns the handling latency histogram for an event label.
    pub(crate) fn event_handling_histogram(&self, event: &'static str) -> Histogram {
        self.0.alpha.event_handling.get_or_create(&labels([("event", event)])).clone()
    }

    pub(crate) fn set_in_flight_events(&self, event: &'static str, count: usize) {
        set_gauge(&self.0.alpha.in_flight, labels([("event", event)]), count);
    }

    /// Records a preemption that has no victims left to wait for.
    pub(crate) fn record_preemption_success(&self, duration: Duration) {
        self.record_preemption("success", duration);
    }

    /// Records a preemption that ended because an eviction failed.
    pub(crate) fn record_preemption_failure(&self, duration: Duration) {
        self.record_preemption("error", duration);
    }

    fn record_preemption(&self, result: &'static str, duration: Duration) {
        let labels = labels([("result", result)]);
        self.0.alpha.preemptions.get_or_create(&labels).inc();
        self.0.alpha.preemption_duration.get_or_create(&labels).observe(duration.as_secs_f64());
    }

    pub(crate) fn record_api_call(&self, call: ApiCallType, success: bool, duration: Duration) {
        let result = if success { "success" } else { "error" };
        let labels = labels([("call_type", call.as_str()), ("result", result)]);
        self.0.alpha.calls.get_or_create(&labels).inc();
        self.0.alpha.call_duration.get_or_create(&labels).observe(duration.as_secs_f64());
    }

    pub(crate) fn set_pending_api_calls(&self, call: ApiCallType, count: usize) {
        set_gauge(&self.0.alpha.pending_calls, labels([("call_type", call.as_str())]), count);
    }
}

impl HintMetrics for Metrics {
    fn record_hint(&self, plugin: &'static str, event: &'static str, hint: Hint, duration: Duration) {
        let hint = match hint {
            Hint::Queue => "Queue",
            Hint::Skip => "QueueSkip",
        };
        let labels = labels([("plugin", plugin), ("event", event), ("hint", hint)]);
        self.0.alpha.hints.get_or_create(&labels).observe(duration.as_secs_f64());
    }
}
