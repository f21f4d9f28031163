//! A histogram with classic and native buckets.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};

use crate::prometheus::NativeBuckets;

/// The default Prometheus bucket bounds, in seconds.
pub const DEFAULT_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

const BILLION: u64 = 1_000_000_000;

/// A histogram with fixed bucket bounds.
#[derive(Debug)]
pub struct Histogram {
    bounds: Cow<'static, [f64]>,
    /// One count per bound, plus one for the `+Inf` bucket.
    counts: Box<[AtomicU64]>,
    /// The sum in billionths, because atomic addition needs an integer.
    sum: AtomicU64,
    pub(crate) native: NativeBuckets,
}

impl Histogram {
    /// Creates a histogram with `count` bounds that start at `first` and double each time.
    pub fn exponential(first: f64, count: i32) -> Self {
        Self::new((0..count).map(|n| first * 2f64.powi(n)).collect::<Vec<_>>())
    }

    /// Creates a histogram with these upper bounds, in ascending order.
    pub fn new(bounds: impl Into<Cow<'static, [f64]>>) -> Self {
        let bounds = bounds.into();
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, counts, sum: AtomicU64::new(0), native: NativeBuckets::default() }
    }

    /// Records a duration, in seconds.
    #[inline]
    pub fn observe_duration(&self, time: Duration) {
        self.add(time.as_secs_f64(), u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Records an integer observation.
    pub fn observe(&self, number: u32) {
        self.add(number.into(), u64::from(number) * BILLION);
    }

    #[inline]
    fn add(&self, value: f64, billionths: u64) {
        // A bucket includes its upper bound.
        let bucket = self.bounds.iter().take_while(|bound| **bound < value).count();
        if let Some(count) = self.counts.get(bucket) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sum.fetch_add(billionths, Ordering::Relaxed);
        self.native.observe(value);
    }

    /// Iterates over each bucket's upper bound and cumulative count, ending with infinity.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        self.bucket_counts().scan(0, |total, (bound, count)| {
            *total += count;
            Some((bound, *total))
        })
    }

    /// Like [`buckets`](Self::buckets), with counts that are not cumulative.
    fn bucket_counts(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed));
        bounds.zip(counts)
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Returns the sum of all observations.
    pub fn sum(&self) -> f64 {
        Duration::from_nanos(self.sum.load(Ordering::Relaxed)).as_secs_f64()
    }
}

impl EncodeMetric for Histogram {
    fn encode(&self, encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let buckets: Vec<_> = self.bucket_counts().collect();
        self.native.encode(encoder, self.sum(), &buckets)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// A [`Histogram`] for a `prometheus-client` registry or family. Clones share the counts.
#[derive(Debug, Clone)]
pub struct SharedHistogram(Arc<Histogram>);

impl SharedHistogram {
    /// Creates a histogram with these upper bounds, in ascending order.
    pub fn new(bounds: impl IntoIterator<Item = f64>) -> Self {
        let bounds: Vec<f64> = bounds.into_iter().collect();
        Self(Arc::new(Histogram::new(bounds)))
    }

    /// Records an observation. A negative one counts as zero.
    pub fn observe(&self, value: f64) {
        self.0.add(value, (value * BILLION as f64).round() as u64);
    }
}

impl TypedMetric for SharedHistogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for SharedHistogram {
    fn encode(&self, encoder: MetricEncoder<'_>) -> std::fmt::Result {
        self.0.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_are_cumulative() {
        let histogram = Histogram::exponential(0.5, 3);
        for millis in [500, 501, 1500, 9000] {
            histogram.observe_duration(Duration::from_millis(millis));
        }
        let found: Vec<_> = histogram.buckets().collect();
        assert_eq!(found, [(0.5, 1), (1.0, 2), (2.0, 3), (f64::INFINITY, 4)]);
        assert!((histogram.sum() - 11.501).abs() < 1e-9);
    }
}
