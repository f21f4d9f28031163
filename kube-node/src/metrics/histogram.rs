//! Durations, counted in buckets.

use std::time::Duration;

use crate::stats::text::Text;

/// Prometheus' own upper bounds, in seconds.
pub(super) const DEFAULT_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

#[derive(Debug)]
pub(super) struct Histogram {
    bounds: &'static [f64],
    /// For each bound, how many were within it.
    within: Box<[u64]>,
    count: u64,
    sum: Duration,
}

impl Histogram {
    pub(super) fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, within: vec![0; bounds.len()].into(), count: 0, sum: Duration::ZERO }
    }

    pub(super) fn observe(&mut self, took: Duration) {
        let buckets = self.bounds.iter().zip(&mut self.within);
        buckets.filter(|(bound, _)| took.as_secs_f64() <= **bound).for_each(|(_, within)| *within += 1);
        (self.count, self.sum) = (self.count + 1, self.sum.saturating_add(took));
    }

    /// Writes its series; without buckets that is a counter's.
    pub(super) fn write(&self, text: &mut Text, name: &str, labels: &[(&str, &str)]) {
        if self.bounds.is_empty() {
            return text.value(name, labels, self.count, None);
        }
        let bounds = self.bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        for (bound, within) in bounds.zip(self.within.iter().chain([&self.count])) {
            text.value(&format!("{name}_bucket"), &[labels, &[("le", &bound)]].concat(), within, None);
        }
        text.value(&format!("{name}_sum"), labels, self.sum.as_secs_f64(), None);
        text.value(&format!("{name}_count"), labels, self.count, None);
    }
}
