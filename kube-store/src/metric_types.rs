//! Lock-free counters, gauges and histograms for the Prometheus metrics.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A gauge that can go up and down.
#[derive(Debug, Default)]
pub(crate) struct Gauge(AtomicI64);

impl Gauge {
    pub(crate) fn add(&self, amount: i64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, number: i64) {
        self.0.store(number, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A histogram with fixed bucket bounds.
#[derive(Debug)]
pub(crate) struct Histogram {
    bounds: Box<[f64]>,
    /// One count per bound, plus one for the `+Inf` bucket.
    counts: Box<[AtomicU64]>,
    /// The sum in billionths, because atomic addition needs an integer.
    sum: AtomicU64,
}

impl Histogram {
    /// Creates a histogram with `count` bounds that start at `first` and double each time.
    pub(crate) fn exponential(first: f64, count: i32) -> Self {
        Self::new((0..count).map(|n| first * 2f64.powi(n)))
    }

    pub(crate) fn new(bounds: impl IntoIterator<Item = f64>) -> Self {
        let bounds: Box<[f64]> = bounds.into_iter().collect();
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, counts, sum: AtomicU64::new(0) }
    }

    pub(crate) fn observe_duration(&self, time: Duration) {
        self.add(time.as_secs_f64(), u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Records an integer observation.
    pub(crate) fn observe(&self, number: u32) {
        self.add(number.into(), u64::from(number) * 1_000_000_000);
    }

    fn add(&self, value: f64, billionths: u64) {
        let at = self.bounds.iter().take_while(|bound| **bound < value).count();
        if let Some(count) = self.counts.get(at) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sum.fetch_add(billionths, Ordering::Relaxed);
    }

    /// Iterates over each bucket's upper bound and cumulative count, ending with infinity.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        bounds.zip(&self.counts).scan(0, |total, (bound, count)| {
            *total += count.load(Ordering::Relaxed);
            Some((bound, *total))
        })
    }

    pub(crate) fn sum(&self) -> f64 {
        Duration::from_nanos(self.sum.load(Ordering::Relaxed)).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_are_cumulative() {
        let histogram = Histogram::exponential(0.5, 3);
        [500, 501, 1500, 9000].iter().for_each(|ms| histogram.observe_duration(Duration::from_millis(*ms)));
        let found: Vec<_> = histogram.buckets().collect();
        assert_eq!(found, [(0.5, 1), (1.0, 2), (2.0, 3), (f64::INFINITY, 4)]);
        assert!((histogram.sum() - 11.501).abs() < 1e-9);
    }
}
