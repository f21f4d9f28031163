//! What priority and fairness counts, under upstream's names. Nothing is kept of schemas and levels that are gone.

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

use super::level::Share;
use super::plan::{Plan, Schema};
use crate::catalog::view::View;

const REASONS: [&str; 3] = ["concurrency-limit", "queue-full", "time-out"];
const SECONDS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

/// What is counted about the requests of one schema. In pairs: those that read, and those that change something.
#[derive(Debug)]
pub(crate) struct Counts {
    dispatched: AtomicU64,
    refused: [AtomicU64; 3],
    running: [AtomicI64; 2],
    waiting: [AtomicI64; 2],
    seats: AtomicI64,
    durations: Histogram,
    /// Of those that were served in the end, and of the others.
    waits: [Histogram; 2],
}

impl Default for Counts {
    fn default() -> Self {
        let histogram = || Histogram::new(SECONDS);
        Self {
            dispatched: AtomicU64::default(),
            refused: <[AtomicU64; 3]>::default(),
            running: <[AtomicI64; 2]>::default(),
            waiting: <[AtomicI64; 2]>::default(),
            seats: AtomicI64::default(),
            durations: histogram(),
            waits: [histogram(), histogram()],
        }
    }
}

impl Counts {
    pub(super) fn refused(&self, why: &str) {
        let at = REASONS.iter().position(|reason| *reason == why).unwrap_or_default();
        self.refused[at].fetch_add(1, Relaxed);
    }

    pub(super) fn serves(&self, changes: bool, seats: u32) {
        self.dispatched.fetch_add(1, Relaxed);
        self.running[usize::from(changes)].fetch_add(1, Relaxed);
        self.seats.fetch_add(seats.into(), Relaxed);
    }

    pub(super) fn served(&self, changes: bool, seats: u32, took: Duration) {
        self.running[usize::from(changes)].fetch_sub(1, Relaxed);
        self.seats.fetch_sub(seats.into(), Relaxed);
        self.durations.observe(took.as_secs_f64());
    }

    pub(super) fn waits(&self, changes: bool, more: i64) {
        self.waiting[usize::from(changes)].fetch_add(more, Relaxed);
    }

    pub(super) fn waited(&self, is_served: bool, took: Duration) {
        self.waits[usize::from(!is_served)].observe(took.as_secs_f64());
    }
}

fn sum(pair: &[AtomicI64; 2]) -> i64 {
    pair.iter().map(|count| count.load(Relaxed)).sum()
}

/// Shows them to whoever reads metrics.
#[derive(Debug)]
pub(super) struct Shown(pub(super) View<Plan>);

/// Name, help and value.
type Line<T, N> = (&'static str, &'static str, fn(&T) -> N);

const OF_SCHEMAS: [Line<Counts, i64>; 3] = [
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

const OF_LEVELS: [Line<Share, f64>; 8] = [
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
        |share| share.seen.highest,
    ),
    (
        "apiserver_flowcontrol_demand_seats_average",
        "Time-weighted average, over last adjustment period, of the same",
        |share| share.seen.average,
    ),
    (
        "apiserver_flowcontrol_demand_seats_stdev",
        "Time-weighted standard deviation, over last adjustment period, of the same",
        |share| share.seen.deviation,
    ),
    ("apiserver_flowcontrol_demand_seats_smoothed", "Smoothed seat demands", |share| share.smoothed),
];

const KINDS: [(&str, usize); 2] = [("readOnly", 0), ("mutating", 1)];

fn labels(schema: &Schema) -> [(&'static str, &str); 2] {
    [("priority_level", &schema.level.name), ("flow_schema", &schema.name)]
}

impl Collector for Shown {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let plan = self.0.get();
        for (name, help, read) in OF_SCHEMAS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for schema in &plan.schemas {
                ConstGauge::new(read(&schema.counts)).encode(family.encode_family(&labels(schema))?)?;
            }
        }
        let levels: BTreeMap<&str, Share> =
            plan.schemas.iter().map(|schema| (schema.level.name.as_str(), schema.level.share())).collect();
        for (name, help, read) in OF_LEVELS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (level, share) in &levels {
                let labels = [("priority_level", *level)];
                ConstGauge::new(read(share)).encode(family.encode_family(&labels)?)?;
            }
        }
        counters(&mut encoder, &plan)?;
        histograms(&mut encoder, &plan)?;
        kinds(&mut encoder, &plan)
    }
}

fn counters(encoder: &mut DescriptorEncoder<'_>, plan: &Plan) -> fmt::Result {
    let (name, help) = ("apiserver_flowcontrol_dispatched_requests", "Number of requests executed");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for schema in &plan.schemas {
        let count = schema.counts.dispatched.load(Relaxed);
        ConstCounter::new(count).encode(family.encode_family(&labels(schema))?)?;
    }
    let (name, help) = ("apiserver_flowcontrol_rejected_requests", "Number of requests rejected");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for schema in &plan.schemas {
        for (reason, count) in REASONS.iter().zip(&schema.counts.refused) {
            let [level, name] = labels(schema);
            let labels = [level, name, ("reason", reason)];
            ConstCounter::new(count.load(Relaxed)).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn histograms(encoder: &mut DescriptorEncoder<'_>, plan: &Plan) -> fmt::Result {
    let name = "apiserver_flowcontrol_request_execution_seconds";
    let help = "Duration of request execution, of a watch only while it begins";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for schema in &plan.schemas {
        schema.counts.durations.encode(family.encode_family(&labels(schema))?)?;
    }
    let name = "apiserver_flowcontrol_request_wait_duration_seconds";
    let help = "Length of time a request spent waiting in its queue";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for schema in &plan.schemas {
        for (is_served, waits) in ["true", "false"].iter().zip(&schema.counts.waits) {
            let [level, name] = labels(schema);
            waits.encode(family.encode_family(&[level, name, ("execute", is_served)])?)?;
        }
    }
    Ok(())
}

/// Reads a number of requests by whether they change something.
type Pair = fn(&Counts) -> &[AtomicI64; 2];

/// Requests of all schemas by whether they change something.
fn kinds(encoder: &mut DescriptorEncoder<'_>, plan: &Plan) -> fmt::Result {
    let lines: [(&str, &str, Pair); 2] = [
        ("apiserver_current_inflight_requests", "Requests that are being answered", |counts| &counts.running),
        ("apiserver_current_inqueue_requests", "Requests that wait in a queue", |counts| &counts.waiting),
    ];
    for (name, help, read) in lines {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (kind, at) in KINDS {
            let sum: i64 = plan.schemas.iter().map(|schema| read(&schema.counts)[at].load(Relaxed)).sum();
            ConstGauge::new(sum).encode(family.encode_family(&[("request_kind", kind)])?)?;
        }
    }
    Ok(())
}
