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
use super::queues::RejectReason;
use crate::catalog::view::MaterializedView;

const DURATION_BUCKETS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

/// The values of the `request_kind` label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    ReadOnly,
    Mutating,
}

impl RequestKind {
    const ALL: [Self; 2] = [Self::ReadOnly, Self::Mutating];

    fn label(self) -> &'static str {
        match self {
            Self::ReadOnly => "readOnly",
            Self::Mutating => "mutating",
        }
    }
}

/// A number of requests for each [`RequestKind`].
#[derive(Debug, Default)]
struct RequestGauge([AtomicI64; RequestKind::ALL.len()]);

impl RequestGauge {
    fn add(&self, kind: RequestKind, delta: i64) {
        self.0[kind as usize].fetch_add(delta, Relaxed);
    }

    fn get(&self, kind: RequestKind) -> i64 {
        self.0[kind as usize].load(Relaxed)
    }

    fn total(&self) -> i64 {
        self.get(RequestKind::ReadOnly) + self.get(RequestKind::Mutating)
    }
}

/// The request metrics of one FlowSchema.
#[derive(Debug)]
pub(crate) struct FlowSchemaMetrics {
    dispatched: AtomicU64,
    /// The rejected requests, indexed by [`RejectReason`].
    rejected: [AtomicU64; RejectReason::ALL.len()],
    running: RequestGauge,
    waiting: RequestGauge,
    seats: AtomicI64,
    durations: Histogram,
    /// The queue wait times of the requests that got their seats, and of those that timed out.
    served_waits: Histogram,
    rejected_waits: Histogram,
}

impl Default for FlowSchemaMetrics {
    fn default() -> Self {
        Self {
            dispatched: AtomicU64::default(),
            rejected: Default::default(),
            running: RequestGauge::default(),
            waiting: RequestGauge::default(),
            seats: AtomicI64::default(),
            durations: Histogram::new(DURATION_BUCKETS),
            served_waits: Histogram::new(DURATION_BUCKETS),
            rejected_waits: Histogram::new(DURATION_BUCKETS),
        }
    }
}

impl FlowSchemaMetrics {
    pub(super) fn record_rejection(&self, reason: RejectReason) {
        self.rejected[reason as usize].fetch_add(1, Relaxed);
    }

    pub(super) fn record_dispatch(&self, kind: RequestKind, seats: u32) {
        self.dispatched.fetch_add(1, Relaxed);
        self.running.add(kind, 1);
        self.seats.fetch_add(seats.into(), Relaxed);
    }

    pub(super) fn record_finish(&self, kind: RequestKind, seats: u32, elapsed: Duration) {
        self.running.add(kind, -1);
        self.seats.fetch_sub(seats.into(), Relaxed);
        self.durations.observe(elapsed.as_secs_f64());
    }

    pub(super) fn record_enqueue(&self, kind: RequestKind) {
        self.waiting.add(kind, 1);
    }

    pub(super) fn record_dequeue(&self, kind: RequestKind) {
        self.waiting.add(kind, -1);
    }

    pub(super) fn record_wait(&self, is_served: bool, elapsed: Duration) {
        let waits = if is_served { &self.served_waits } else { &self.rejected_waits };
        waits.observe(elapsed.as_secs_f64());
    }
}

/// The Prometheus collector for the APF metrics.
#[derive(Debug)]
pub(super) struct FlowMetricsCollector(pub(super) MaterializedView<CompiledFlowConfig>);

/// A gauge whose value is read from a `T` when the metrics are collected.
struct GaugeDefinition<T, N> {
    name: &'static str,
    help: &'static str,
    read: fn(&T) -> N,
}

const SCHEMA_GAUGES: [GaugeDefinition<FlowSchemaMetrics, i64>; 3] = [
    GaugeDefinition {
        name: "apiserver_flowcontrol_current_executing_requests",
        help: "Number of requests in any execution stage, of a watch only while it begins",
        read: |metrics| metrics.running.total(),
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_current_inqueue_requests",
        help: "Number of requests currently pending in queues",
        read: |metrics| metrics.waiting.total(),
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_current_executing_seats",
        help: "Number of seats occupied by the currently executing requests",
        read: |metrics| metrics.seats.load(Relaxed),
    },
];

const LEVEL_GAUGES: [GaugeDefinition<SeatAllocation, f64>; 8] = [
    GaugeDefinition {
        name: "apiserver_flowcontrol_nominal_limit_seats",
        help: "Nominal number of execution seats configured for each priority level",
        read: |allocation| allocation.nominal.into(),
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_lower_limit_seats",
        help: "Configured lower bound on number of execution seats available to each priority level",
        read: |allocation| allocation.lower.into(),
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_upper_limit_seats",
        help: "Configured upper bound on number of execution seats available to each priority level",
        read: |allocation| allocation.upper.into(),
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_current_limit_seats",
        help: "Current derived number of execution seats available to each priority level",
        read: |allocation| allocation.current.into(),
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_demand_seats_high_watermark",
        help: "High watermark, over last adjustment period, of the seats that each level could use",
        read: |allocation| allocation.demand.max,
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_demand_seats_average",
        help: "Time-weighted average, over last adjustment period, of the same",
        read: |allocation| allocation.demand.average,
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_demand_seats_stdev",
        help: "Time-weighted standard deviation, over last adjustment period, of the same",
        read: |allocation| allocation.demand.deviation,
    },
    GaugeDefinition {
        name: "apiserver_flowcontrol_demand_seats_smoothed",
        help: "Smoothed seat demands",
        read: |allocation| allocation.smoothed,
    },
];

impl Collector for FlowMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let config = self.0.get();
        encode_schema_gauges(&mut encoder, &config)?;
        encode_level_gauges(&mut encoder, &config)?;
        encode_counters(&mut encoder, &config)?;
        encode_histograms(&mut encoder, &config)?;

        let name = "apiserver_current_inflight_requests";
        let help = "Requests that are being answered";
        encode_by_request_kind(&mut encoder, &config, name, help, |metrics| &metrics.running)?;

        let name = "apiserver_current_inqueue_requests";
        let help = "Requests that wait in a queue";
        encode_by_request_kind(&mut encoder, &config, name, help, |metrics| &metrics.waiting)
    }
}

fn labels(schema: &CompiledFlowSchema) -> [(&'static str, &str); 2] {
    [("priority_level", &schema.level.name), ("flow_schema", &schema.name)]
}

fn encode_schema_gauges(encoder: &mut DescriptorEncoder<'_>, config: &CompiledFlowConfig) -> fmt::Result {
    for GaugeDefinition { name, help, read } in SCHEMA_GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for schema in &config.schemas {
            ConstGauge::new(read(&schema.metrics)).encode(family.encode_family(&labels(schema))?)?;
        }
    }
    Ok(())
}

fn encode_level_gauges(encoder: &mut DescriptorEncoder<'_>, config: &CompiledFlowConfig) -> fmt::Result {
    // Several FlowSchemas may share a level, which must appear only once.
    let levels: BTreeMap<&str, SeatAllocation> =
        config.schemas.iter().map(|schema| (schema.level.name.as_str(), schema.level.allocation())).collect();

    for GaugeDefinition { name, help, read } in LEVEL_GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (level, allocation) in &levels {
            let labels = [("priority_level", *level)];
            ConstGauge::new(read(allocation)).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_counters(encoder: &mut DescriptorEncoder<'_>, config: &CompiledFlowConfig) -> fmt::Result {
    let name = "apiserver_flowcontrol_dispatched_requests";
    let help = "Number of requests executed";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for schema in &config.schemas {
        let count = schema.metrics.dispatched.load(Relaxed);
        ConstCounter::new(count).encode(family.encode_family(&labels(schema))?)?;
    }

    let name = "apiserver_flowcontrol_rejected_requests";
    let help = "Number of requests rejected";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for schema in &config.schemas {
        let [level, flow_schema] = labels(schema);
        for reason in RejectReason::ALL {
            let count = schema.metrics.rejected[reason as usize].load(Relaxed);
            let labels = [level, flow_schema, ("reason", reason.label())];
            ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_histograms(encoder: &mut DescriptorEncoder<'_>, config: &CompiledFlowConfig) -> fmt::Result {
    let name = "apiserver_flowcontrol_request_execution_seconds";
    let help = "Duration of request execution, of a watch only while it begins";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for schema in &config.schemas {
        schema.metrics.durations.encode(family.encode_family(&labels(schema))?)?;
    }

    let name = "apiserver_flowcontrol_request_wait_duration_seconds";
    let help = "Length of time a request spent waiting in its queue";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for schema in &config.schemas {
        let [level, flow_schema] = labels(schema);
        let metrics = &schema.metrics;
        metrics.served_waits.encode(family.encode_family(&[level, flow_schema, ("execute", "true")])?)?;
        metrics.rejected_waits.encode(family.encode_family(&[
            level,
            flow_schema,
            ("execute", "false"),
        ])?)?;
    }
    Ok(())
}

/// Encodes the sum of one gauge over all FlowSchemas, by `request_kind`.
fn encode_by_request_kind(
    encoder: &mut DescriptorEncoder<'_>,
    config: &CompiledFlowConfig,
    name: &'static str,
    help: &'static str,
    gauge: fn(&FlowSchemaMetrics) -> &RequestGauge,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for kind in RequestKind::ALL {
        let sum: i64 = config.schemas.iter().map(|schema| gauge(&schema.metrics).get(kind)).sum();
        ConstGauge::new(sum).encode(family.encode_family(&[("request_kind", kind.label())])?)?;
    }
    Ok(())
}
