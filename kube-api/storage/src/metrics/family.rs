//! Metric families with bounded cardinality, for label values that come from cluster objects, such as the
//! names of webhooks, policies and hosts.
#![expect(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;

/// The maximum number of series per metric. Further label combinations are all counted under `other`.
const MAX_SERIES: usize = 1024;
const OVERFLOW_LABEL: &str = "other";

type SeriesMap<const N: usize, M> = BTreeMap<[String; N], Arc<M>>;

/// A metric with one series per combination of label values. Clones share the series.
#[derive(Debug)]
pub struct BoundedFamily<const N: usize, M> {
    name: &'static str,
    help: &'static str,
    labels: [&'static str; N],
    make: fn() -> M,
    series: Arc<Mutex<SeriesMap<N, M>>>,
}

impl<const N: usize, M> Clone for BoundedFamily<N, M> {
    fn clone(&self) -> Self {
        let Self { name, help, labels, make, series } = self;
        Self { name, help, labels: *labels, make: *make, series: Arc::clone(series) }
    }
}

impl<const N: usize, M: EncodeMetric> BoundedFamily<N, M> {
    /// Creates a family. For a counter, `name` omits the `_total` suffix, which the encoder adds.
    pub fn new(name: &'static str, help: &'static str, labels: [&'static str; N], make: fn() -> M) -> Self {
        Self { name, help, labels, make, series: Arc::default() }
    }

    /// Returns the series for these label values, creating it if needed.
    pub fn with_label_values(&self, values: [&str; N]) -> Arc<M> {
        let mut series = self.series.lock();
        let mut values = values.map(str::to_owned);
        if series.len() >= MAX_SERIES && !series.contains_key(&values) {
            values = values.map(|_| OVERFLOW_LABEL.to_owned());
        }
        Arc::clone(series.entry(values).or_insert_with(|| Arc::new((self.make)())))
    }

    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> std::fmt::Result {
        let ty = (self.make)().metric_type();
        let mut family = encoder.encode_descriptor(self.name, self.help, None, ty)?;
        for (values, metric) in self.series.lock().iter() {
            let labels: Vec<(&str, &str)> =
                self.labels.iter().zip(values).map(|(label, value)| (*label, value.as_str())).collect();
            metric.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// A counter whose upstream name lacks the `_total` suffix. OpenMetrics requires that suffix for counters, so
/// this is exposed with type `unknown`, which can be queried in the same way.
#[derive(Debug, Default)]
pub struct UntypedCounter(AtomicI64);

impl UntypedCounter {
    pub fn inc(&self) {
        self.0.fetch_add(1, Relaxed);
    }
}

impl EncodeMetric for UntypedCounter {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        encoder.encode_gauge(&self.0.load(Relaxed))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_family_cardinality_is_bounded() {
        let family = BoundedFamily::new("a", "b", ["c"], UntypedCounter::default);
        for name in 0..3 * MAX_SERIES {
            family.with_label_values([&name.to_string()]).inc();
        }
        let series = family.series.lock();
        assert_eq!(series.len(), MAX_SERIES + 1);
        assert_eq!(series[&[OVERFLOW_LABEL.to_owned()]].0.load(Relaxed), 2 * MAX_SERIES as i64);
    }
}
