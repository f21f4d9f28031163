//! Converts a text page to length-delimited `io.prometheus.client.MetricFamily` messages. The field numbers are those
//! of Prometheus' `metrics.proto`.

use crate::native::{SCHEMA, ZERO_THRESHOLD};
use crate::sample::{Sample, unescape};

/// Converts a page whose families each begin with `# TYPE`, after an optional `# HELP`.
pub(crate) fn from_text(text: &str) -> Vec<u8> {
    let mut page = Message::default();
    let mut family = Family::default();
    let mut help = "";
    for line in text.lines() {
        let descriptor = |prefix: &str| line.strip_prefix(prefix)?.split_once(' ');
        if let Some((_, description)) = descriptor("# HELP ") {
            help = description;
        } else if let Some((name, kind)) = descriptor("# TYPE ") {
            let next = Family { name, kind, help: std::mem::take(&mut help), samples: Vec::new() };
            std::mem::replace(&mut family, next).encode(&mut page);
        } else if !line.starts_with('#') {
            family.samples.extend(Sample::parse(line));
        }
    }
    family.encode(&mut page);
    page.0
}

#[derive(Default)]
struct Family<'t> {
    name: &'t str,
    kind: &'t str,
    help: &'t str,
    samples: Vec<Sample<'t>>,
}

impl Family<'_> {
    fn encode(&self, page: &mut Message) {
        if self.samples.is_empty() {
            return;
        }
        let (kind, value_field) = match self.kind {
            "counter" => (0, 3),
            "gauge" => (1, 2),
            "histogram" => (4, 7),
            _ => (3, 5),
        };
        let mut family = Message::default();
        let is_histogram = self.kind == "histogram";
        family.bytes(1, self.name.as_bytes()).bytes(2, unescape(self.help, None).0.as_bytes()).uint(3, kind);
        for series in self.samples.chunk_by(|a, b| is_histogram && a.labels == b.labels) {
            let mut metric = Message::default();
            let first = &series[0];
            for (name, value) in &first.labels {
                metric.message(1, Message::default().bytes(1, name.as_bytes()).bytes(2, value.as_bytes()));
            }
            match is_histogram {
                true => metric.message(value_field, &histogram(series)),
                false => metric.message(value_field, Message::default().double(1, first.value)),
            };
            if let Some(timestamp) = first.timestamp {
                metric.uint(6, timestamp.cast_unsigned());
            }
            family.message(4, &metric);
        }
        page.delimited(&family.0);
    }
}

/// Encodes the samples of one series: the sum, the classic buckets up to `+Inf`, and any native buckets after that.
fn histogram(series: &[Sample<'_>]) -> Message {
    let buckets = Vec::from_iter(series.iter().filter_map(|it| Some((it.bound?, it.value as u64))));
    let (classic, rest) = buckets.split_at(buckets.iter().take_while(|(bound, _)| bound.is_finite()).count());
    let native =
        Vec::from_iter(rest.windows(2).map(|pair| (pair[1].0 as i64, pair[1].1.saturating_sub(pair[0].1))));
    // Both kinds of buckets are read while requests are observed. Prometheus rejects a native histogram whose
    // buckets do not add up to its count, so they determine it.
    let count = match native.is_empty() {
        true => buckets.last().map_or(0, |(_, count)| *count),
        false => native.iter().map(|(_, count)| count).sum(),
    };
    let sum = series.iter().find(|sample| sample.name.ends_with("_sum")).map_or(0.0, |sample| sample.value);
    let mut message = Message::default();
    message.uint(1, count).double(2, sum);
    for (bound, cumulative) in classic {
        message.message(3, Message::default().uint(1, count.min(*cumulative)).double(2, *bound));
    }
    if let [(_, zeros), positive @ ..] = native.as_slice() {
        message.sint(5, SCHEMA).double(6, ZERO_THRESHOLD).uint(7, *zeros);
        encode_positive_buckets(&mut message, positive);
    }
    message
}

/// Encodes runs of adjacent indexes as spans, and each count as its difference from the previous one.
fn encode_positive_buckets(message: &mut Message, buckets: &[(i64, u64)]) {
    let mut end = 0;
    let mut previous = 0;
    for span in buckets.chunk_by(|a, b| a.0 + 1 == b.0) {
        message.message(12, Message::default().sint(1, span[0].0 - end).uint(2, span.len() as u64));
        end = span[0].0 + span.len() as i64;
    }
    for (_, count) in buckets {
        message.sint(13, count.cast_signed() - previous);
        previous = count.cast_signed();
    }
}

#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn uint(&mut self, field: u64, value: u64) -> &mut Self {
        self.varint(field << 3).varint(value)
    }

    fn sint(&mut self, field: u64, value: i64) -> &mut Self {
        self.uint(field, ((value << 1) ^ (value >> 63)).cast_unsigned())
    }

    fn double(&mut self, field: u64, value: f64) -> &mut Self {
        self.varint((field << 3) | 1).0.extend(value.to_le_bytes());
        self
    }

    fn bytes(&mut self, field: u64, value: &[u8]) -> &mut Self {
        self.varint((field << 3) | 2).delimited(value)
    }

    fn message(&mut self, field: u64, value: &Self) -> &mut Self {
        self.bytes(field, &value.0)
    }

    fn delimited(&mut self, value: &[u8]) -> &mut Self {
        self.varint(value.len() as u64).0.extend_from_slice(value);
        self
    }

    fn varint(&mut self, mut value: u64) -> &mut Self {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::with_native_buckets;
    use crate::{Histogram, MetricType, TextEncoder};

    #[test]
    fn protobuf_has_counters_and_omits_empty_families() {
        let page = from_text("# TYPE e gauge\n# HELP a h\n# TYPE a counter\na{b=\"c\"} 2\n# EOF\n");
        let head = b"\x1d\x0a\x01a\x12\x01h\x18\x00\x22\x13\x0a\x06\x0a\x01b\x12\x01c\x1a\x09\x09";
        assert_eq!(page, [&head[..], &2_f64.to_le_bytes()].concat());
    }

    #[test]
    fn protobuf_histogram_has_classic_and_native_buckets() {
        let observed = Histogram::new(vec![1.0]);
        let mut encoder = TextEncoder::default();
        [0, 1, 1, 2].into_iter().for_each(|value| observed.observe(value));
        let page = from_text(&with_native_buckets(|| {
            encoder.family("a", MetricType::Histogram, "");
            encoder.histogram(&[], &observed);
            encoder.finish()
        }));
        let expected: [&[u8]; 7] = [
            b"\x08\x04\x11",
            &4_f64.to_le_bytes(),
            b"\x1a\x0b\x08\x03\x11",
            &1_f64.to_le_bytes(),
            b"\x28\x06\x31",
            &ZERO_THRESHOLD.to_le_bytes(),
            // One zero; the spans at 0 and, after a gap of 7, at 8; the counts 2 and 1.
            b"\x38\x01\x62\x04\x08\x00\x10\x01\x62\x04\x08\x0e\x10\x01\x68\x04\x68\x01",
        ];
        assert!(page.ends_with(&expected.concat()), "{page:02x?}");
    }
}
