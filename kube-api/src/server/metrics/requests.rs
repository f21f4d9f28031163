//! Request metrics, grouped by label set.
//!
//! All metrics of one label set live in one [`RequestMetricSeries`], so that a request looks its labels up once
//! and not once for each metric.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use http::StatusCode;
use kube_api_http::body::BodyObserver;
use kube_api_storage::metrics::histogram::{
    AtomicHistogram, CERT_EXPIRY_BUCKETS, MICROSECOND_SCALE, REQUEST_DURATION_BUCKETS, RESPONSE_SIZE_BUCKETS,
    SLO_DURATION_BUCKETS, UNIT_SCALE, WATCH_EVENT_SIZE_BUCKETS,
};
use parking_lot::{Mutex, RwLock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::time::Instant;

use super::RequestLabels;

/// The key under which all nonstandard status codes are counted.
const OTHER_CODE: u16 = 0;

/// Numbers of requests by status code.
type CountsByCode = Mutex<BTreeMap<u16, u64>>;

/// The metrics of all requests.
#[derive(Debug, Clone)]
pub(super) struct RequestMetrics {
    series: Arc<RwLock<HashMap<RequestLabels, Arc<RequestMetricSeries>>>>,
    /// The remaining lifetimes of client certificates.
    certificates: Arc<AtomicHistogram>,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        Self {
            series: Arc::default(),
            certificates: Arc::new(AtomicHistogram::new(CERT_EXPIRY_BUCKETS, UNIT_SCALE)),
        }
    }
}

/// The metrics of the requests with one label set.
#[derive(Debug)]
struct RequestMetricSeries {
    codes: CountsByCode,
    /// The requests that the server terminated because of overload or a timeout.
    terminations: CountsByCode,
    durations: AtomicHistogram,
    /// Request durations without the time spent in queues and webhooks.
    sli_durations: AtomicHistogram,
    sizes: AtomicHistogram,
    /// The sizes of watch events.
    events: AtomicHistogram,
    long_running: AtomicI64,
}

impl RequestMetricSeries {
    fn new() -> Self {
        Self {
            codes: Mutex::default(),
            // Start the series at zero, so that dashboards have it and `rate` sees the first increment.
            terminations: Mutex::new(BTreeMap::from([(StatusCode::TOO_MANY_REQUESTS.as_u16(), 0)])),
            durations: AtomicHistogram::new(REQUEST_DURATION_BUCKETS, MICROSECOND_SCALE),
            sli_durations: AtomicHistogram::new(SLO_DURATION_BUCKETS, MICROSECOND_SCALE),
            sizes: AtomicHistogram::new(RESPONSE_SIZE_BUCKETS, UNIT_SCALE),
            events: AtomicHistogram::new(WATCH_EVENT_SIZE_BUCKETS, UNIT_SCALE),
            long_running: AtomicI64::default(),
        }
    }
}

/// The status and timing of a completed request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestOutcome {
    pub(crate) code: StatusCode,
    pub(crate) duration: Duration,
    /// The part of `duration` spent in APF queues and admission webhooks.
    pub(crate) waited: Duration,
    /// Whether the server terminated the request because of overload or a timeout.
    pub(crate) is_terminated: bool,
    /// Whether the request is long-running, such as a watch.
    pub(crate) is_long_running: bool,
}

impl RequestMetrics {
    /// Records a request and returns the observer for its response body.
    pub(super) fn observe(
        &self,
        mut labels: RequestLabels,
        outcome: RequestOutcome,
    ) -> ResponseMetricsRecorder {
        let has_size = matches!(labels.verb, "GET" | "LIST" | "WATCH");
        let is_watch = labels.is_watch();

        let dry_run_series = if labels.dry_run.is_empty() { None } else { Some(self.series(labels.clone())) };
        labels.dry_run = "";
        let recorder = ResponseMetricsRecorder {
            series: self.series(labels),
            dry_run_series,
            outcome,
            has_size,
            is_watch,
            bytes: AtomicU64::default(),
            responded: Instant::now(),
        };

        if outcome.is_long_running {
            recorder.series.long_running.fetch_add(1, Relaxed);
        } else {
            recorder.count(outcome.duration);
        }
        recorder
    }

    /// Records the remaining lifetime of a client certificate, in seconds.
    #[expect(clippy::cast_precision_loss, reason = "a histogram's buckets are much coarser")]
    pub(super) fn observe_certificate_lifetime(&self, seconds: i64) {
        self.certificates.observe(seconds.max(0) as f64);
    }

    pub(super) fn series_count(&self) -> usize {
        self.series.read().len()
    }

    /// Drops the series for which `should_keep` returns `false`.
    pub(super) fn retain(&self, should_keep: impl Fn(&RequestLabels) -> bool) {
        self.series.write().retain(|labels, _| should_keep(labels));
    }

    /// Returns the series of a label set. Only its first request takes the write lock.
    fn series(&self, labels: RequestLabels) -> Arc<RequestMetricSeries> {
        if let Some(series) = self.series.read().get(&labels) {
            return Arc::clone(series);
        }
        let mut all = self.series.write();
        Arc::clone(all.entry(labels).or_insert_with(|| Arc::new(RequestMetricSeries::new())))
    }
}

/// Records metrics for a response while its body is being sent. A long-running request is counted when it ends.
#[derive(Debug)]
pub(crate) struct ResponseMetricsRecorder {
    /// The series whose `dry_run` label is empty. It also has a dry run's share of the metrics without that label.
    series: Arc<RequestMetricSeries>,
    /// For a dry run, the series of the metrics that have the `dry_run` label.
    dry_run_series: Option<Arc<RequestMetricSeries>>,
    outcome: RequestOutcome,
    /// Whether the size of the response is recorded, as it is for reads.
    has_size: bool,
    is_watch: bool,
    /// The bytes of the body that have been sent so far.
    bytes: AtomicU64,
    responded: Instant,
}

impl ResponseMetricsRecorder {
    /// Counts the request as finished after `duration`.
    fn count(&self, duration: Duration) {
        // A kubelet's status code is passed through, so it may be nonstandard.
        let status = self.outcome.code;
        let code = if status.canonical_reason().is_some() { status.as_u16() } else { OTHER_CODE };

        let exact_series = self.dry_run_series.as_ref().unwrap_or(&self.series);
        *exact_series.codes.lock().entry(code).or_default() += 1;
        exact_series.durations.observe(duration.as_secs_f64());

        if self.outcome.is_terminated {
            *self.series.terminations.lock().entry(code).or_default() += 1;
        }
        if !self.is_watch {
            self.series.sli_durations.observe(duration.saturating_sub(self.outcome.waited).as_secs_f64());
        }
    }
}

impl BodyObserver for ResponseMetricsRecorder {
    #[expect(clippy::cast_precision_loss, reason = "a histogram's buckets are much coarser")]
    fn on_chunk(&self, size: usize) {
        self.bytes.fetch_add(size as u64, Relaxed);
        if self.outcome.is_long_running {
            self.series.events.observe(size as f64);
        }
    }
}

impl Drop for ResponseMetricsRecorder {
    #[expect(clippy::cast_precision_loss, reason = "a histogram's buckets are much coarser")]
    fn drop(&mut self) {
        if self.outcome.is_long_running {
            self.series.long_running.fetch_sub(1, Relaxed);
            self.count(self.outcome.duration + self.responded.elapsed());
        }
        if self.has_size {
            self.series.sizes.observe(self.bytes.load(Relaxed) as f64);
        }
    }
}

/// A metric that has a value of type `T` for each label set.
struct Metric<T> {
    name: &'static str,
    help: &'static str,
    has_dry_run_label: bool,
    read: fn(&RequestMetricSeries) -> &T,
}

impl<T> Metric<T> {
    fn labels<'l>(&self, request: &'l RequestLabels) -> Vec<(&'static str, &'l str)> {
        let mut labels = request.labels().to_vec();
        if self.has_dry_run_label {
            labels.push(("dry_run", request.dry_run));
        }
        labels
    }
}

const CODE_COUNTERS: [Metric<CountsByCode>; 2] = [
    Metric {
        name: "apiserver_request",
        help: "Counter of apiserver requests",
        has_dry_run_label: true,
        read: |series| &series.codes,
    },
    Metric {
        name: "apiserver_request_terminations",
        help: "Number of requests which apiserver terminated in self-defense",
        has_dry_run_label: false,
        read: |series| &series.terminations,
    },
];

const SLI_HELP: &str =
    "Response latency distribution (not counting webhooks and priority & fairness queues) in seconds";

const HISTOGRAMS: [Metric<AtomicHistogram>; 4] = [
    Metric {
        name: "apiserver_request_duration_seconds",
        help: "Response latency distribution in seconds",
        has_dry_run_label: true,
        read: |series| &series.durations,
    },
    Metric {
        name: "apiserver_request_sli_duration_seconds",
        help: SLI_HELP,
        has_dry_run_label: false,
        read: |series| &series.sli_durations,
    },
    Metric {
        name: "apiserver_request_slo_duration_seconds",
        help: SLI_HELP,
        has_dry_run_label: false,
        read: |series| &series.sli_durations,
    },
    Metric {
        name: "apiserver_response_sizes",
        help: "Response size distribution in bytes",
        has_dry_run_label: false,
        read: |series| &series.sizes,
    },
];

/// A label set and its series.
type LabeledSeries = (RequestLabels, Arc<RequestMetricSeries>);

impl Collector for RequestMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Encoding works on a copy, so that it does not hold the lock that requests need.
        let all: Vec<LabeledSeries> =
            self.series.read().iter().map(|(labels, series)| (labels.clone(), Arc::clone(series))).collect();

        encode_code_counters(&mut encoder, &all)?;
        encode_histograms(&mut encoder, &all)?;

        let name = "apiserver_client_certificate_expiration_seconds";
        let help = "Distribution of the remaining lifetime on the certificate used to authenticate a request";
        self.certificates.encode(encoder.encode_descriptor(name, help, None, MetricType::Histogram)?)?;

        encode_long_running(&mut encoder, &all)?;
        encode_watch_events(&mut encoder, &all)
    }
}

fn encode_code_counters(encoder: &mut DescriptorEncoder<'_>, all: &[LabeledSeries]) -> fmt::Result {
    for metric in CODE_COUNTERS {
        let mut family = encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Counter)?;
        for (request, series) in all {
            // Without the label, a dry run's series would repeat the label set of the ordinary one.
            if !request.dry_run.is_empty() && !metric.has_dry_run_label {
                continue;
            }

            for (&code, &count) in (metric.read)(series).lock().iter() {
                let code = if code == OTHER_CODE { "other".to_owned() } else { code.to_string() };
                let mut labels = metric.labels(request);
                labels.push(("code", code.as_str()));
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
    }
    Ok(())
}

fn encode_histograms(encoder: &mut DescriptorEncoder<'_>, all: &[LabeledSeries]) -> fmt::Result {
    for metric in HISTOGRAMS {
        let mut family = encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Histogram)?;
        for (request, series) in all {
            let histogram = (metric.read)(series);
            if histogram.count() > 0 {
                histogram.encode(family.encode_family(&metric.labels(request))?)?;
            }
        }
    }
    Ok(())
}

fn encode_long_running(encoder: &mut DescriptorEncoder<'_>, all: &[LabeledSeries]) -> fmt::Result {
    let name = "apiserver_longrunning_requests";
    let help = "Number of active long-running requests";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (request, series) in all {
        let active = series.long_running.load(Relaxed);
        if active != 0 || request.is_watch() {
            ConstGauge::new(active).encode(family.encode_family(&request.labels())?)?;
        }
    }
    Ok(())
}

fn encode_watch_events(encoder: &mut DescriptorEncoder<'_>, all: &[LabeledSeries]) -> fmt::Result {
    // Group watches by resource, regardless of scope.
    let mut by_resource: BTreeMap<[(&str, &str); 3], Vec<&AtomicHistogram>> = BTreeMap::new();
    for (request, series) in all {
        if request.is_watch() {
            let labels = [
                ("group", &*request.group),
                ("version", &*request.version),
                ("resource", &*request.resource),
            ];
            by_resource.entry(labels).or_default().push(&series.events);
        }
    }

    let name = "apiserver_watch_events";
    let help = "Number of events sent in watch clients";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, histograms) in &by_resource {
        let count: u64 = histograms.iter().map(|histogram| histogram.count()).sum();
        ConstCounter::new(count).encode(family.encode_family(labels)?)?;
    }

    let name = "apiserver_watch_events_sizes";
    let help = "Watch event size distribution in bytes";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for (labels, histograms) in &by_resource {
        let merged = AtomicHistogram::merge_event_sizes(histograms.iter().copied());
        merged.encode(family.encode_family(labels)?)?;
    }
    Ok(())
}
