//! What is counted of requests, by what they are about.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use http::StatusCode;
use kube_api_storage::metrics::spread::{
    ANSWERS, EVENTS, LIFETIMES, MICRO, OBJECTIVES, SECONDS, Spread, WHOLE,
};
use parking_lot::{Mutex, RwLock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::Target;

/// All requests so far.
#[derive(Debug, Clone)]
pub(super) struct Requests {
    seen: Arc<RwLock<HashMap<Target, Arc<Seen>>>>,
    /// How long certificates of clients are still good.
    certificates: Arc<Spread>,
}

impl Default for Requests {
    fn default() -> Self {
        Self { seen: Arc::default(), certificates: Arc::new(Spread::new(LIFETIMES, WHOLE)) }
    }
}

/// Those about one target.
#[derive(Debug)]
pub(super) struct Seen {
    /// By status; 0 for numbers that are none.
    codes: Mutex<BTreeMap<u16, u64>>,
    /// Refused or given up by this server to protect itself, by status.
    ended: Mutex<BTreeMap<u16, u64>>,
    durations: Spread,
    /// Without the time that others took.
    own: Spread,
    sizes: Spread,
    /// Events of watches.
    events: Spread,
    running: AtomicI64,
}

impl Seen {
    fn new() -> Self {
        Self {
            codes: Mutex::default(),
            // From zero, so that dashboards have the series and `rate` sees the first one.
            ended: Mutex::new(BTreeMap::from([(StatusCode::TOO_MANY_REQUESTS.as_u16(), 0)])),
            durations: Spread::new(SECONDS, MICRO),
            own: Spread::new(OBJECTIVES, MICRO),
            sizes: Spread::new(ANSWERS, WHOLE),
            events: Spread::new(EVENTS, WHOLE),
            running: AtomicI64::default(),
        }
    }
}

/// How a request went.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Outcome {
    pub(crate) code: StatusCode,
    pub(crate) took: Duration,
    /// Of that, in queues.
    pub(crate) waited: Duration,
    /// Whether this server refused or gave it up to protect itself.
    pub(crate) ended: bool,
    /// Whether the answer goes on for as long as somebody listens.
    pub(crate) lasts: bool,
}

impl Requests {
    fn seen(&self, target: Target) -> Arc<Seen> {
        if let Some(seen) = self.seen.read().get(&target) {
            return Arc::clone(seen);
        }
        Arc::clone(self.seen.write().entry(target).or_insert_with(|| Arc::new(Seen::new())))
    }

    /// Forgets the targets that do not stay.
    pub(super) fn retain(&self, stays: impl Fn(&Target) -> bool) {
        self.seen.write().retain(|target, _| stays(target));
    }

    /// Counts a client's certificate that is good for so many seconds.
    #[expect(clippy::cast_precision_loss, reason = "times are sorted into classes")]
    pub(super) fn certificate(&self, seconds: i64) {
        self.certificates.observe(seconds.max(0) as f64);
    }

    /// Counts a request, and from now on its answer.
    pub(super) fn observe(&self, target: Target, outcome: Outcome) -> Sent {
        let seen = self.seen(target);
        let code = outcome.code;
        // What an agent answers is handed on, whatever number it is.
        let code = code.canonical_reason().map_or(0, |_| code.as_u16());
        *seen.codes.lock().entry(code).or_default() += 1;
        if outcome.ended {
            *seen.ended.lock().entry(code).or_default() += 1;
        }
        seen.durations.observe(outcome.took.as_secs_f64());
        if !outcome.lasts {
            seen.own.observe(outcome.took.saturating_sub(outcome.waited).as_secs_f64());
        }
        seen.running.fetch_add(i64::from(outcome.lasts), Relaxed);
        Sent { seen, bytes: AtomicU64::default(), lasts: outcome.lasts }
    }
}

/// An answer that is being sent.
#[derive(Debug)]
pub(crate) struct Sent {
    seen: Arc<Seen>,
    bytes: AtomicU64,
    lasts: bool,
}

impl kube_api_storage::body::Observer for Sent {
    #[expect(clippy::cast_precision_loss, reason = "sizes are sorted into classes")]
    fn piece(&self, size: usize) {
        match self.lasts {
            true => self.seen.events.observe(size as f64),
            false => _ = self.bytes.fetch_add(size as u64, Relaxed),
        }
    }
}

impl Drop for Sent {
    #[expect(clippy::cast_precision_loss, reason = "sizes are sorted into classes")]
    fn drop(&mut self) {
        match self.lasts {
            true => _ = self.seen.running.fetch_sub(1, Relaxed),
            false => self.seen.sizes.observe(self.bytes.load(Relaxed) as f64),
        }
    }
}

/// Name, help, and what is read.
type Line<T> = (&'static str, &'static str, fn(&Seen) -> &T);

const CODES: [Line<Mutex<BTreeMap<u16, u64>>>; 2] = [
    ("apiserver_request", "Counter of apiserver requests", |seen| &seen.codes),
    (
        "apiserver_request_terminations",
        "Number of requests which apiserver terminated in self-defense",
        |seen| &seen.ended,
    ),
];

const OWN: &str =
    "Response latency distribution (not counting priority & fairness queue wait times) in seconds";
const SPREADS: [Line<Spread>; 4] = [
    ("apiserver_request_duration_seconds", "Response latency distribution in seconds", |seen| {
        &seen.durations
    }),
    ("apiserver_request_sli_duration_seconds", OWN, |seen| &seen.own),
    ("apiserver_request_slo_duration_seconds", OWN, |seen| &seen.own),
    ("apiserver_response_sizes", "Response size distribution in bytes", |seen| &seen.sizes),
];

impl Collector for Requests {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let all: Vec<(Target, Arc<Seen>)> =
            self.seen.read().iter().map(|(target, seen)| (target.clone(), Arc::clone(seen))).collect();
        for (name, help, read) in CODES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (target, seen) in &all {
                for (code, count) in read(seen).lock().iter() {
                    let code = if *code == 0 { "other".to_owned() } else { code.to_string() };
                    let [verb, dry_run, group, version, resource, part, scope, component] = target.labels();
                    let code = ("code", code.as_str());
                    let labels = [verb, dry_run, group, version, resource, part, scope, component, code];
                    ConstCounter::new(*count).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        for (name, help, read) in SPREADS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            for (target, seen) in all.iter().filter(|(_, seen)| read(seen).count() > 0) {
                read(seen).encode(family.encode_family(&target.labels())?)?;
            }
        }
        let (name, help) = (
            "apiserver_client_certificate_expiration_seconds",
            "Distribution of the remaining lifetime on the certificate used to authenticate a request",
        );
        self.certificates.encode(encoder.encode_descriptor(name, help, None, MetricType::Histogram)?)?;
        watches(&mut encoder, &all)
    }
}

fn watches(encoder: &mut DescriptorEncoder<'_>, all: &[(Target, Arc<Seen>)]) -> std::fmt::Result {
    let (name, help) = ("apiserver_longrunning_requests", "Number of active long-running requests");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (target, seen) in
        all.iter().filter(|(target, seen)| target.is_watch() || seen.running.load(Relaxed) != 0)
    {
        ConstGauge::new(seen.running.load(Relaxed)).encode(family.encode_family(&target.labels())?)?;
    }
    // Watches of a kind, whatever they are limited to.
    let mut kinds: BTreeMap<[(&str, &str); 3], Vec<&Spread>> = BTreeMap::new();
    for (target, seen) in all.iter().filter(|(target, _)| target.is_watch()) {
        let [_, _, group, version, resource, ..] = target.labels();
        kinds.entry([group, version, resource]).or_default().push(&seen.events);
    }
    let (name, help) = ("apiserver_watch_events", "Number of events sent in watch clients");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, events) in &kinds {
        let count: u64 = events.iter().map(|events| events.count()).sum();
        ConstCounter::new(count).encode(family.encode_family(labels)?)?;
    }
    let (name, help) = ("apiserver_watch_events_sizes", "Watch event size distribution in bytes");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for (labels, events) in &kinds {
        Spread::sum(events.iter().copied()).encode(family.encode_family(labels)?)?;
    }
    Ok(())
}
