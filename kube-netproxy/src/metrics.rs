//! The proxy's Prometheus metrics, named as in upstream kube-proxy.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use jiff::Timestamp;
use kube_ctrl_informer::Clock;
use kube_shared_telemetry::prometheus::SharedHistogram as Histogram;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::registry::Registry;

use crate::SyncStats;
use crate::compile::{NoLocalEndpointsCounts, PortCountsByIpFamily};

type IpFamilyLabels = [(&'static str, &'static str); 1];
type TrafficPolicyLabels = [(&'static str, &'static str); 2];
type TimestampGauge = Gauge<f64, AtomicU64>;

/// The `ip_family` label values. A sync covers both IP families, so it is recorded under both.
const IP_FAMILIES: [IpFamilyLabels; 2] = [[("ip_family", "IPv4")], [("ip_family", "IPv6")]];

/// The proxy's Prometheus metrics. Clones share their values; [`register`](Metrics::register) exposes them.
///
/// These are upstream kube-proxy's common and nftables metrics, except `proxy_healthz_total` and `proxy_livez_total`,
/// which belong to the server of those paths, and the conntrack reconciler's, since only the entries to be deleted are
/// examined here.
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<ProxyMetrics>);

#[derive(Debug)]
struct ProxyMetrics {
    started: Timestamp,
    /// A wall clock driven by tokio's clock, so that it stops when tests pause time.
    clock: Clock,
    sync: Family<IpFamilyLabels, Histogram>,
    full_sync: Family<IpFamilyLabels, Histogram>,
    partial_sync: Family<IpFamilyLabels, Histogram>,
    last_sync: Family<IpFamilyLabels, TimestampGauge>,
    last_queued: Family<IpFamilyLabels, TimestampGauge>,
    network_programming: Family<IpFamilyLabels, Histogram>,
    endpoint_changes: Counter,
    endpoint_changes_pending: Gauge,
    service_changes: Counter,
    service_changes_pending: Gauge,
    failures: Family<IpFamilyLabels, Counter>,
    no_local_endpoints: Family<TrafficPolicyLabels, Gauge>,
}

fn sync_duration_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 15))
}

/// A histogram with buckets at 0.25 s and 0.5 s, at every second up to a minute, then wider up to five minutes.
fn network_programming_histogram() -> Histogram {
    let seconds = (1..=59).chain((60..=115).step_by(5)).chain((120..=300).step_by(30)).map(f64::from);
    Histogram::new([0.25, 0.5].into_iter().chain(seconds))
}

impl Default for ProxyMetrics {
    fn default() -> Self {
        Self {
            started: Timestamp::now(),
            clock: Clock::system(),
            sync: Family::new_with_constructor(sync_duration_histogram),
            full_sync: Family::new_with_constructor(sync_duration_histogram),
            partial_sync: Family::new_with_constructor(sync_duration_histogram),
            last_sync: Family::default(),
            last_queued: Family::default(),
            network_programming: Family::new_with_constructor(network_programming_histogram),
            endpoint_changes: Counter::default(),
            endpoint_changes_pending: Gauge::default(),
            service_changes: Counter::default(),
            service_changes_pending: Gauge::default(),
            failures: Family::default(),
            no_local_endpoints: Family::default(),
        }
    }
}

impl ProxyMetrics {
    fn register_durations(&self, registry: &mut Registry) {
        registry.register(
            "sync_proxy_rules_duration_seconds",
            "SyncProxyRules latency in seconds",
            self.sync.clone(),
        );
        registry.register(
            "sync_full_proxy_rules_duration_seconds",
            "SyncProxyRules latency in seconds for full resyncs",
            self.full_sync.clone(),
        );
        registry.register(
            "sync_partial_proxy_rules_duration_seconds",
            "SyncProxyRules latency in seconds for partial resyncs",
            self.partial_sync.clone(),
        );
        registry.register(
            "network_programming_duration_seconds",
            "Time from a change to its rules",
            self.network_programming.clone(),
        );
        registry.register(
            "sync_proxy_rules_last_timestamp_seconds",
            "When rules were last applied",
            self.last_sync.clone(),
        );
        registry.register(
            "sync_proxy_rules_last_queued_timestamp_seconds",
            "When a sync was last asked for",
            self.last_queued.clone(),
        );
    }

    fn register_counts(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("sync_proxy_rules");
        registry.register(
            "endpoint_changes_pending",
            "Pending endpoint changes",
            self.endpoint_changes_pending.clone(),
        );
        registry.register("endpoint_changes", "Cumulative endpoint changes", self.endpoint_changes.clone());
        registry.register(
            "service_changes_pending",
            "Pending service changes",
            self.service_changes_pending.clone(),
        );
        registry.register("service_changes", "Cumulative service changes", self.service_changes.clone());
        registry.register(
            "nftables_sync_failures",
            "Applications of rules that failed",
            self.failures.clone(),
        );
        registry.register(
            "no_local_endpoints_total",
            "Ports of services with a Local traffic policy and no endpoints here",
            self.no_local_endpoints.clone(),
        );
    }

    fn set_no_local_endpoints(&self, policy: &'static str, counts: PortCountsByIpFamily) {
        for (family, count) in [("IPv4", counts.v4), ("IPv6", counts.v6)] {
            let labels = [("traffic_policy", policy), ("ip_family", family)];
            self.no_local_endpoints.get_or_create(&labels).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

impl Metrics {
    /// Registers all metrics. Counters get the suffix `_total` when they are encoded.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("kubeproxy");
        self.0.register_durations(registry);
        self.0.register_counts(registry);
    }

    fn now(&self) -> Timestamp {
        self.0.clock.now()
    }

    pub(crate) fn service_changed(&self) {
        self.0.service_changes.inc();
        self.0.service_changes_pending.inc();
        self.record_queued();
    }

    pub(crate) fn endpoints_changed(&self) {
        self.0.endpoint_changes.inc();
        self.0.endpoint_changes_pending.inc();
        self.record_queued();
    }

    fn record_queued(&self) {
        let now = self.now().as_duration().as_secs_f64();
        for family in &IP_FAMILIES {
            self.0.last_queued.get_or_create(family).set(now);
        }
    }

    /// Whether an EndpointSlice's `last-change-trigger-time` counts toward network programming latency.
    /// Changes from before the proxy started do not.
    pub(crate) fn is_after_start(&self, trigger: Timestamp) -> bool {
        trigger >= self.0.clock.wall(self.0.started)
    }

    pub(crate) fn record_sync(
        &self,
        applied: SyncStats,
        duration: Duration,
        triggers: &[Timestamp],
        unserved: NoLocalEndpointsCounts,
    ) {
        let all = &*self.0;
        let now = self.now();
        for family in &IP_FAMILIES {
            let part = if applied.rebuilt { &all.full_sync } else { &all.partial_sync };
            all.sync.get_or_create(family).observe(duration.as_secs_f64());
            part.get_or_create(family).observe(duration.as_secs_f64());
            all.last_sync.get_or_create(family).set(now.as_duration().as_secs_f64());
            for trigger in triggers {
                // The trigger time comes from another machine's clock, which may be ahead.
                let latency = now.duration_since(*trigger).as_secs_f64().max(0.0);
                all.network_programming.get_or_create(family).observe(latency);
            }
        }

        all.endpoint_changes_pending.set(0);
        all.service_changes_pending.set(0);
        all.set_no_local_endpoints("internal", unserved.internal);
        all.set_no_local_endpoints("external", unserved.external);
    }

    pub(crate) fn record_sync_failure(&self) {
        for family in &IP_FAMILIES {
            self.0.failures.get_or_create(family).inc();
        }
    }
}
