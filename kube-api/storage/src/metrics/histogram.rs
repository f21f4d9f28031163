//! Histograms for the request path, and their standard buckets.
#![expect(missing_docs, reason = "internal")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kube_shared_telemetry::prometheus::NativeBuckets;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;

/// Buckets for request durations, in seconds, as upstream.
pub const REQUEST_DURATION_BUCKETS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 45.0, 60.0,
];
/// Buckets for the request durations in SLO metrics, in seconds, starting at 0.05.
pub const SLO_DURATION_BUCKETS: &[f64] = REQUEST_DURATION_BUCKETS.split_at(2).1;
/// Buckets for the sizes of responses and of watch events, in bytes.
pub const RESPONSE_SIZE_BUCKETS: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
pub const WATCH_EVENT_SIZE_BUCKETS: &[f64] =
    &[1024.0, 2048.0, 4096.0, 8192.0, 16384.0, 32768.0, 65536.0, 131_072.0];
/// Buckets for the remaining validity of certificates, in seconds, from zero to about a year.
pub const CERT_EXPIRY_BUCKETS: &[f64] = &[
    0.0,
    1800.0,
    3600.0,
    7200.0,
    21600.0,
    43200.0,
    86400.0,
    172_800.0,
    345_600.0,
    604_800.0,
    2_592_000.0,
    7_776_000.0,
    15_552_000.0,
    31_104_000.0,
];
/// Scale factors for a histogram's integer sum: microseconds for durations, and whole units for bytes.
pub const MICROSECOND_SCALE: f64 = 1e6;
pub const UNIT_SCALE: f64 = 1.0;

/// A Prometheus histogram with atomic bucket counters.
#[derive(Debug)]
pub struct AtomicHistogram {
    /// The inclusive upper bound of each bucket except the last, which is unbounded.
    bounds: &'static [f64],
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
    scale: f64,
    native: NativeBuckets,
}

impl AtomicHistogram {
    pub fn new(bounds: &'static [f64], scale: f64) -> Self {
        let counts = std::iter::repeat_with(AtomicU64::default).take(bounds.len() + 1).collect();
        Self { bounds, counts, sum: AtomicU64::default(), scale, native: NativeBuckets::default() }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "values are positive and far from the end"
    )]
    pub fn observe(&self, value: f64) {
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        if let Some(count) = self.counts.get(bucket) {
            count.fetch_add(1, Relaxed);
        }
        self.sum.fetch_add((value * self.scale) as u64, Relaxed);
        self.native.observe(value);
    }

    /// Merges histograms that all use the watch event size buckets.
    pub fn merge_event_sizes<'s>(all: impl Iterator<Item = &'s Self>) -> Self {
        let sum = Self::new(WATCH_EVENT_SIZE_BUCKETS, UNIT_SCALE);
        for histogram in all {
            for (count, more) in sum.counts.iter().zip(&histogram.counts) {
                count.fetch_add(more.load(Relaxed), Relaxed);
            }
            sum.sum.fetch_add(histogram.sum.load(Relaxed), Relaxed);
            sum.native.merge(&histogram.native);
        }
        sum
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().map(|count| count.load(Relaxed)).sum()
    }
}

impl EncodeMetric for AtomicHistogram {
    #[expect(clippy::cast_precision_loss, reason = "sums are read as approximate")]
    fn encode(&self, encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> =
            bounds.zip(&self.counts).map(|(bound, count)| (bound, count.load(Relaxed))).collect();
        let sum = self.sum.load(Relaxed) as f64 / self.scale;
        self.native.encode(encoder, sum, &buckets)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
