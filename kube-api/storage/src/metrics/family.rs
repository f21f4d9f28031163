//! Metrics by labels that name what the cluster's objects name: webhooks, policies, hosts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;

/// How many rows a metric has at most. What comes later is counted as one, whatever it is called.
const MOST: usize = 1024;
const OTHER: &str = "other";

type Rows<const N: usize, M> = BTreeMap<[String; N], Arc<M>>;

/// One metric with a row for each combination of labels. Clones share the rows.
#[derive(Debug)]
pub struct Family<const N: usize, M> {
    name: &'static str,
    help: &'static str,
    labels: [&'static str; N],
    make: fn() -> M,
    rows: Arc<Mutex<Rows<N, M>>>,
}

impl<const N: usize, M> Clone for Family<N, M> {
    fn clone(&self) -> Self {
        let Self { name, help, labels, make, rows } = self;
        Self { name, help, labels: *labels, make: *make, rows: Arc::clone(rows) }
    }
}

impl<const N: usize, M: EncodeMetric> Family<N, M> {
    /// A name without the `_total` of counters, which the encoder adds.
    pub fn new(name: &'static str, help: &'static str, labels: [&'static str; N], make: fn() -> M) -> Self {
        Self { name, help, labels, make, rows: Arc::default() }
    }

    /// The row of these values.
    pub fn of(&self, values: [&str; N]) -> Arc<M> {
        let mut rows = self.rows.lock();
        let mut values = values.map(str::to_owned);
        if rows.len() >= MOST && !rows.contains_key(&values) {
            values = values.map(|_| OTHER.to_owned());
        }
        Arc::clone(rows.entry(values).or_insert_with(|| Arc::new((self.make)())))
    }

    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> std::fmt::Result {
        let ty = (self.make)().metric_type();
        let mut family = encoder.encode_descriptor(self.name, self.help, None, ty)?;
        for (values, metric) in self.rows.lock().iter() {
            let labels: Vec<(&str, &str)> =
                self.labels.iter().zip(values).map(|(label, value)| (*label, value.as_str())).collect();
            metric.encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// A counter whose name in upstream has no `_total`. The format insists on that for counters, so this is of no type, as which it can be read
/// in the same way.
#[derive(Debug, Default)]
pub struct Plain(AtomicI64);

impl Plain {
    pub fn inc(&self) {
        self.0.fetch_add(1, Relaxed);
    }
}

impl EncodeMetric for Plain {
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
    fn rows_have_an_end() {
        let family = Family::new("a", "b", ["c"], Plain::default);
        for name in 0..3 * MOST {
            family.of([&name.to_string()]).inc();
        }
        let rows = family.rows.lock();
        assert_eq!(rows.len(), MOST + 1);
        assert_eq!(rows[&[OTHER.to_owned()]].0.load(Relaxed), 2 * MOST as i64);
    }
}
