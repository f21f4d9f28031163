//! Collects a page in the protobuf data model of `prometheus-client`.

use std::fmt::Display;

use prometheus_client::encoding::prometheus_protobuf::{encode, prometheus_data_model as model};
use prometheus_client::registry::Registry;
use prost::Message;

use crate::prometheus::native::{SCHEMA, ZERO_THRESHOLD};
use crate::prometheus::{Histogram, MetricType};

/// The families of a page. Samples are added to the last one.
#[derive(Debug, Default)]
pub(crate) struct ProtobufEncoder(Vec<model::MetricFamily>);

impl ProtobufEncoder {
    pub(crate) fn registry(&mut self, registry: &Registry) {
        for mut family in encode(registry).unwrap_or_default() {
            if family.r#type() == model::MetricType::Untyped {
                // The library can only write such a value as a gauge, where Prometheus would not look for it.
                for metric in &mut family.metric {
                    metric.untyped = metric.gauge.take().map(|gauge| model::Untyped { value: gauge.value });
                }
            }
            self.0.push(family);
        }
    }

    pub(crate) fn family(&mut self, name: &str, kind: MetricType, help: &str) {
        let mut family = model::MetricFamily { name: name.into(), help: help.into(), ..Default::default() };
        family.set_type(match kind {
            MetricType::Counter => model::MetricType::Counter,
            MetricType::Gauge => model::MetricType::Gauge,
            MetricType::Histogram => model::MetricType::Histogram,
        });
        self.0.push(family);
    }

    /// Adds a sample, unless it is not a number. The public encoder accepts any `Display` as a value.
    pub(crate) fn sample(&mut self, labels: &[(&str, &str)], value: &dyn Display, timestamp: Option<i64>) {
        let Ok(value) = value.to_string().parse() else { return };
        let mut metric = model::Metric { timestamp_ms: timestamp.unwrap_or_default(), ..Default::default() };
        match self.0.last().map(model::MetricFamily::r#type) {
            Some(model::MetricType::Counter) => metric.counter.get_or_insert_default().value = value,
            _ => metric.gauge = Some(model::Gauge { value }),
        }
        self.push(labels, metric);
    }

    pub(crate) fn histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        let sparse = histogram.native.snapshot();
        let spans = sparse.spans.into_iter().map(|(offset, length)| model::BucketSpan { offset, length });
        let buckets = histogram.buckets().map(|(upper_bound, cumulative_count)| model::Bucket {
            upper_bound,
            cumulative_count,
            ..Default::default()
        });

        // `finish` sets the count.
        let histogram = model::Histogram {
            sample_sum: histogram.sum(),
            bucket: buckets.collect(),
            schema: SCHEMA,
            zero_threshold: ZERO_THRESHOLD,
            zero_count: sparse.zero_count,
            positive_span: spans.collect(),
            positive_delta: sparse.deltas,
            ..Default::default()
        };
        self.push(labels, model::Metric { histogram: Some(histogram), ..Default::default() });
    }

    /// Returns the families that have samples, as length-delimited messages.
    pub(crate) fn finish(self) -> Vec<u8> {
        let mut page = Vec::new();
        for mut family in self.0.into_iter().filter(|family| !family.metric.is_empty()) {
            for metric in &mut family.metric {
                if let Some(histogram) = &mut metric.histogram {
                    reconcile_count(histogram);
                }
            }
            page.extend(family.encode_length_delimited_to_vec());
        }
        page
    }

    fn push(&mut self, labels: &[(&str, &str)], metric: model::Metric) {
        if let Some(family) = self.0.last_mut() {
            family.metric.push(model::Metric { label: labels.iter().map(Into::into).collect(), ..metric });
        }
    }
}

/// Takes a native histogram's count from its buckets, because Prometheus rejects it if they differ, and observations
/// continue during a scrape. The count also stands for the `+Inf` bucket.
fn reconcile_count(histogram: &mut model::Histogram) {
    if histogram.zero_threshold > 0.0 {
        histogram.sample_count =
            histogram.zero_count + total(&histogram.positive_delta) + total(&histogram.negative_delta);
    }
    histogram.bucket.retain(|bucket| bucket.upper_bound.is_finite());
    for bucket in &mut histogram.bucket {
        bucket.cumulative_count = bucket.cumulative_count.min(histogram.sample_count);
    }
}

/// Sums the counts of buckets, each of which is given as its difference from the previous one.
fn total(deltas: &[i64]) -> u64 {
    let mut count = 0_i64;
    let mut sum = 0;
    for delta in deltas {
        count += delta;
        sum += count.cast_unsigned();
    }
    sum
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::{EncodeMetric, MetricEncoder};

    use super::*;
    use crate::prometheus::TextEncoder;

    fn first_family(write: impl FnOnce(&mut TextEncoder)) -> model::MetricFamily {
        Message::decode_length_delimited(TextEncoder::render_protobuf(write).as_slice()).unwrap()
    }

    #[test]
    fn protobuf_has_counters_and_omits_empty_families() {
        let family = first_family(|encoder| {
            encoder.family("empty", MetricType::Gauge, "");
            encoder.family("a", MetricType::Counter, "");
            encoder.sample_at(&[("b", "\"")], "2.50", 1500);
        });
        assert_eq!(family.name, "a");
        assert_eq!(family.metric[0].label[0].value, "\"");
        assert_eq!(family.metric[0].timestamp_ms, 1500);
        assert_eq!(family.metric[0].counter.as_ref().unwrap().value, 2.5);
    }

    #[test]
    fn protobuf_keeps_untyped_values() {
        #[derive(Debug)]
        struct Untyped;
        impl EncodeMetric for Untyped {
            fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
                encoder.encode_gauge(&7_i64)
            }

            fn metric_type(&self) -> prometheus_client::metrics::MetricType {
                prometheus_client::metrics::MetricType::Unknown
            }
        }
        let mut registry = Registry::default();
        registry.register("a", "", Untyped);
        let family = first_family(|encoder| encoder.registry(&registry));
        assert_eq!(family.metric[0].untyped, Some(model::Untyped { value: 7.0 }));
    }

    #[test]
    fn protobuf_histogram_has_classic_and_native_buckets() {
        let observed = Histogram::new(vec![1.0]);
        for value in [0, 1, 1] {
            observed.observe(value);
        }
        // This observation arrives after the classic buckets were read.
        observed.native.observe(2.0);
        let family = first_family(|encoder| {
            encoder.family("a", MetricType::Histogram, "Help.");
            encoder.histogram(&[], &observed);
        });
        let histogram = family.metric[0].histogram.as_ref().unwrap();
        assert_eq!(histogram.sample_count, 4);
        assert_eq!(histogram.positive_delta, [2, -1]);
        assert!(matches!(histogram.bucket[..], [model::Bucket { cumulative_count: 3, .. }]));

        let mut registry = Registry::default();
        registry.register("a", "Help", observed);
        assert_eq!(first_family(|encoder| encoder.registry(&registry)), family);
    }
}
