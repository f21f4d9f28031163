//! API Priority and Fairness metrics, under upstream's names. Series of deleted FlowSchemas and priority
//! levels are dropped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;

use super::level::SeatAllocation;
use super::plan::{CompiledFlowConfig, CompiledFlowSchema};
use crate::catalog::view::MaterializedView;

const REJECT_REASONS: [&str; 3] = ["concurrency-limit", "queue-full", "time-out"];
const DURATION_BUCKETS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

/// The request metrics of one FlowSchema. `running` and `waiting` are indexed as `[read-only, mutating]`.
#[derive(Debug)]
pub(crate) struct FlowSchemaMetrics {
    dispatched: AtomicU64,
    rejected: [AtomicU64; 3],
    running: [AtomicI64; 2],
    waiting: [AtomicI64; 2],
    seats: AtomicI64,
    durations: Histogram,
    /// Queue wait times, indexed as `[executed, not executed]`.
    waits: [Histogram; 2],
}

impl Default for FlowSchemaMetrics {
    fn default() -> Self {
        let histogram = || Histogram::new(DURATION_BUCKETS);
        Self {
            dispatched: AtomicU64::default(),
            rejected: <[AtomicU64; 3]>::default(),
            running: <[AtomicI64; 2]>::default(),
            waiting: <[AtomicI64; 2]>::default(),
            seats: AtomicI64::default(),
            durations: histogram(),
            waits: [histogram(), histogram()],
        }
    }
}

impl FlowSchemaMetrics {
    pub(super) fn rejected(&self, why: &str) {
        let at = REJECT_REASONS.iter().position(|reason| *reason == why).unwrap_or_default();
        self.rejected[at].fetch_add(1, Relaxed);
    }

    pub(super) fn record_dispatch(&self, is_mutating: bool, seats: u32) {
        self.dispatched.fetch_add(1, Relaxed);
        self.running[usize::from(is_mutating)].fetch_add(1, Relaxed);
        self.seats.fetch_add(seats.into(), Relaxed);
    }

    pub(super) fn record_finish(&self, is_mutating: bool, seats: u32, elapsed: Duration) {
        self.running[usize::from(is_mutating)].fetch_sub(1, Relaxed);
        self.seats.fetch_sub(seats.into(), Relaxed);
        self.durations.observe(elapsed.as_secs_f64());
    }

    pub(super) fn waits(&self, is_mutating: bool, delta: i64) {
        self.waiting[usize::from(is_mutating)].fetch_add(delta, Relaxed);
    }

    pub(super) fn record_wait(&self, is_served: bool, elapsed: Duration) {
        self.waits[usize::from(!is_served)].observe(elapsed.as_secs_f64());
    }
}

fn sum(pair: &[AtomicI64; 2]) -> i64 {
    pair.iter().map(|count| count.load(Relaxed)).sum()
}

/// The Prometheus collector for the APF metrics.
#[derive(Debug)]
pub(super) struct FlowMetricsCollector(pub(super) MaterializedView<CompiledFlowConfig>);

/// A gauge definition: name, help text and value getter.
type GaugeDef<T, N> = (&'static str, &'static str, fn(&T) -> N);

const SCHEMA_GAUGES: [GaugeDef<FlowSchemaMetrics, i64>; 3] = [
    (
        "apiserver_flowcontrol_current_executing_requests",
        "Number of requests in any execution stage, of a watch only while it begins",
        |counts| sum(&counts.running),
    ),
    (
        "apiserver_flowcontrol_current_inqueue_requests",
        "Number of requests currently pending in queues",
        |counts| sum(&counts.waiting),
    ),
    (
        "apiserver_flowcontrol_current_executing_seats",
        "Number of seats occupied by the currently executing requests",
        |counts| counts.seats.load(Relaxed),
    ),
];

const LEVEL_GAUGES: [GaugeDef<SeatAllocation, f64>; 8] = [
    (
        "apiserver_flowcontrol_nominal_limit_seats",
        "Nominal number of execution seats configured for each priority level",
        |share| share.nominal.into(),
    ),
    (
        "apiserver_flowcontrol_lower_limit_seats",
        "Configured lower bound on number of execution seats available to each priority level",
        |share| share.lower.into(),
    ),
    (
        "apiserver_flowcontrol_upper_limit_seats",
        "Configured upper bound on number of execution seats available to each priority level",
        |share| share.upper.into(),
    ),
    (
        "apiserver_flowcontrol_current_limit_seats",
        "Current derived number of execution seats available to each priority level",
        |share| share.current.into(),
    ),
    (
        "apiserver_flowcontrol_demand_seats_high_watermark",
        "High watermark, over last adjustment period, of the seats that each level could use",
        |share| share.demand.max,
    ),
    (
        "apiserver_flowcontrol_demand_seats_average",
        "Time-weighted average, over last adjustment period, of the same",
        |share| share.demand.average,
    ),
    (
        "apiserver_flowcontrol_demand_seats_stdev",
        "Time-weighted standard deviation, over last adjustment period, of the same",
        |share| share.demand.deviation,
    ),
    ("apiserver_flowcontrol_demand_seats_smoothed", "Smoothed seat demands", |share| share.smoothed),
];

const REQUEST_KINDS: [(&str, usize); 2] = [("readOnly", 0), ("mutating", 1)];

fn labels(schema: &CompiledFlowSchema) -> [(&'static str, &str); 2] {
    [("priority_level", &schema.level.name), ("flow_schema", &schema.name)]
}

impl Collector for FlowMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let plan = self.0.get();
        for (name, help, read) in SCHEMA_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for schema in &plan.schemas {
                ConstGauge::new(read(&schema.metrics)).encode(family.encode_family(&labels(schema))?)?;
            }
        }
        let levels: BTreeMap<&str, SeatAllocation> = plan
            .schemas
            .iter()
            .map(|schema| (schema.level.name.as_str(), schema.level.allocation()))
            .collect();
        for (name, help, read) in LEVEL_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (level, share) in &levels {
                let labels = [("priority_level", *level)];
                ConstGauge::new(read(share)).encode(family.encode_family(&labels)?)?;
            }
        }
        encode_counters(&mut encoder, &plan)?;
        encode_histograms(&mut encoder, &plan)?;
        encode_request_kinds(&mut encoder, &plan)
    }
}

fn encode_counters(encoder: &mut DescriptorEncoder<'_>, plan: &CompiledFlowConfig) -> fmt::Result {
    let name = "apiserver_flowcontrol_dispatched_requests";
    let help = "Number of requests executed";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for schema in &plan.schemas {
        let count = schema.metrics.dispatched.load(Relaxed);
        ConstCounter::new(count).encode(family.encode_family(&labels(schema))?)?;
    }
    let name = "apiserver_flowcontrol_rejected_requests";
    let help = "Number of requests rejected";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for schema in &plan.schemas {
        for (reason, count) in REJECT_REASONS.iter().zip(&schema.metrics.rejected) {
            let [level, name] = labels(schema);
            let labels = [level, name, ("reason", reason)];
            ConstCounter::new(count.load(Relaxed)).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_histograms(encoder: &mut DescriptorEncoder<'_>, plan: &CompiledFlowConfig) -> fmt::Result {
    let name = "apiserver_flowcontrol_request_execution_seconds";
    let help = "Duration of request execution, of a watch only while it begins";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for schema in &plan.schemas {
        schema.metrics.durations.encode(family.encode_family(&labels(schema))?)?;
    }
    let name = "apiserver_flowcontrol_request_wait_duration_seconds";
    let help = "Length of time a request spent waiting in its queue";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for schema in &plan.schemas {
        for (is_served, waits) in ["true", "false"].iter().zip(&schema.metrics.waits) {
            let [level, name] = labels(schema);
            waits.encode(family.encode_family(&[level, name, ("execute", is_served)])?)?;
        }
    }
    Ok(())
}

/// Selects a `[read-only, mutating]` pair of gauges.
type GaugePairGetter = fn(&FlowSchemaMetrics) -> &[AtomicI64; 2];

/// Encodes the in-flight and queued requests of all FlowSchemas by `request_kind`.
fn encode_request_kinds(encoder: &mut DescriptorEncoder<'_>, plan: &CompiledFlowConfig) -> fmt::Result {
    let lines: [(&str, &str, GaugePairGetter); 2] = [
        ("apiserver_current_inflight_requests", "Requests that are being answered", |counts| &counts.running),
        ("apiserver_current_inqueue_requests", "Requests that wait in a queue", |counts| &counts.waiting),
    ];
    for (name, help, read) in lines {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (kind, at) in REQUEST_KINDS {
            let sum: i64 = plan.schemas.iter().map(|schema| read(&schema.metrics)[at].load(Relaxed)).sum();
            ConstGauge::new(sum).encode(family.encode_family(&[("request_kind", kind)])?)?;
        }
    }
    Ok(())
}
