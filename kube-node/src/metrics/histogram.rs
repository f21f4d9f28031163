//! A Prometheus histogram of durations.

use std::time::Duration;

use crate::stats::text::PrometheusTextWriter;

/// The default Prometheus bucket bounds, in seconds.
pub(super) const DEFAULT_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

#[derive(Debug)]
pub(super) struct Histogram {
    bounds: &'static [f64],
    /// The cumulative count of observations for each bucket bound.
    bucket_counts: Box<[u64]>,
    count: u64,
    sum: Duration,
}

impl Histogram {
    pub(super) fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, bucket_counts: vec![0; bounds.len()].into(), count: 0, sum: Duration::ZERO }
    }

    pub(super) fn observe(&mut self, duration: Duration) {
        let buckets = self.bounds.iter().zip(&mut self.bucket_counts);
        buckets
            .filter(|(bound, _)| duration.as_secs_f64() <= **bound)
            .for_each(|(_, bucket_count)| *bucket_count += 1);
        (self.count, self.sum) = (self.count + 1, self.sum.saturating_add(duration));
    }

    /// Writes the histogram's series in the Prometheus text format. A histogram without buckets is written as
    /// a counter.
    pub(super) fn write(&self, text: &mut PrometheusTextWriter, name: &str, labels: &[(&str, &str)]) {
        if self.bounds.is_empty() {
            return text.value(name, labels, self.count, None);
        }
        let bounds = self.bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        for (bound, bucket_count) in bounds.zip(self.bucket_counts.iter().chain([&self.count])) {
            text.value(&format!("{name}_bucket"), &[labels, &[("le", &bound)]].concat(), bucket_count, None);
        }
        text.value(&format!("{name}_sum"), labels, self.sum.as_secs_f64(), None);
        text.value(&format!("{name}_count"), labels, self.count, None);
    }
}
