//! The text encoder.

use std::fmt::{Display, Write};

use prometheus_client::encoding::prometheus_text;
use prometheus_client::registry::Registry;

use crate::prometheus::Histogram;
use crate::prometheus::metric_type::MetricType;
use crate::prometheus::protobuf::ProtobufEncoder;

/// The `Content-Type` of the Prometheus text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Builds a metrics page, one family at a time. The page is text, unless
/// [`MetricsPage::render`](crate::prometheus::MetricsPage::render) has negotiated protobuf.
#[derive(Debug, Default)]
pub struct TextEncoder {
    output: Output,
}

#[derive(Debug)]
enum Output {
    Text(TextPage),
    Protobuf(ProtobufEncoder),
}

/// A page in the text format.
#[derive(Debug, Default)]
struct TextPage {
    text: String,
    /// The name of the current family.
    family: &'static str,
}

impl TextEncoder {
    /// Starts the family that the following samples belong to. `help` is one line, and is omitted if empty.
    pub fn family(&mut self, name: &'static str, kind: MetricType, help: &str) {
        match &mut self.output {
            Output::Text(page) => page.family(name, kind, help),
            Output::Protobuf(page) => page.family(name, kind, help),
        }
    }

    /// Writes a family with a single unlabelled sample.
    pub fn single(&mut self, name: &'static str, kind: MetricType, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.sample(&[], value);
    }

    /// Writes a sample of the current family.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        match &mut self.output {
            Output::Text(page) => page.line("", labels, &value),
            Output::Protobuf(page) => page.sample(labels, &value, None),
        }
    }

    /// Writes a sample of the current family with a timestamp, in milliseconds since the Unix epoch.
    pub fn sample_at(&mut self, labels: &[(&str, &str)], value: impl Display, timestamp: i64) {
        match &mut self.output {
            Output::Text(page) => page.line("", labels, &format_args!("{value} {timestamp}")),
            Output::Protobuf(page) => page.sample(labels, &value, Some(timestamp)),
        }
    }

    /// Writes a histogram's buckets, sum and count for the current family.
    pub fn histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        match &mut self.output {
            Output::Text(page) => page.histogram(labels, histogram),
            Output::Protobuf(page) => page.histogram(labels, histogram),
        }
    }

    /// Writes all metrics of a registry.
    pub fn registry(&mut self, registry: &Registry) {
        match &mut self.output {
            Output::Text(page) => page.registry(registry),
            Output::Protobuf(page) => page.registry(registry),
        }
    }

    /// Returns the page.
    pub fn finish(self) -> String {
        match self.output {
            Output::Text(page) => page.text,
            // Only `render_protobuf` creates such an encoder, and it keeps the ownership.
            Output::Protobuf(_) => String::new(),
        }
    }

    /// Returns the page that `write` produces.
    pub fn render(write: impl FnOnce(&mut Self)) -> String {
        let mut encoder = Self::default();
        write(&mut encoder);
        encoder.finish()
    }

    /// Returns the page that `write` produces, in the protobuf format.
    pub(crate) fn render_protobuf(write: impl FnOnce(&mut Self)) -> Vec<u8> {
        let mut encoder = Self { output: Output::Protobuf(ProtobufEncoder::default()) };
        write(&mut encoder);
        match encoder.output {
            Output::Protobuf(page) => page.finish(),
            // `write` has replaced the encoder, and with it the page.
            Output::Text(_) => Vec::new(),
        }
    }
}

impl Default for Output {
    fn default() -> Self {
        Self::Text(TextPage::default())
    }
}

// The results of `write!` are ignored, because writing to a `String` cannot fail.
impl TextPage {
    fn family(&mut self, name: &'static str, kind: MetricType, help: &str) {
        let kind = match kind {
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
        };
        if !help.is_empty() {
            let _ = writeln!(self.text, "# HELP {name} {help}");
        }
        let _ = writeln!(self.text, "# TYPE {name} {kind}");
        self.family = name;
    }

    fn histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        // The count comes from the last bucket, so that the two agree although observations continue.
        let mut count = 0;
        for (bound, cumulative) in histogram.buckets() {
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            self.line("_bucket", &[labels, &[("le", bound.as_str())]].concat(), &cumulative);
            count = cumulative;
        }
        self.line("_sum", labels, &histogram.sum());
        self.line("_count", labels, &count);
    }

    fn registry(&mut self, registry: &Registry) {
        let _ = prometheus_text::encode(&mut self.text, registry);
    }

    /// Writes one sample, whose name is the current family's with `suffix`.
    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: &dyn Display) {
        self.text.push_str(self.family);
        self.text.push_str(suffix);

        for (index, (label, text)) in labels.iter().enumerate() {
            let separator = if index == 0 { '{' } else { ',' };
            let _ = write!(self.text, "{separator}{label}=\"{}\"", escape(text));
        }
        if !labels.is_empty() {
            self.text.push('}');
        }

        let _ = writeln!(self.text, " {value}");
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_has_escaped_labels_timestamps_and_optional_help() {
        let mut encoder = TextEncoder::default();
        encoder.single("a_total", MetricType::Counter, "[STABLE] So many", 7);
        encoder.sample_at(&[("b", "c"), ("d", "\\\"\n")], "1.020000000", 1500);
        encoder.single("e", MetricType::Gauge, "", 1);
        let expected = "# HELP a_total [STABLE] So many\n# TYPE a_total counter\na_total 7\n\
            a_total{b=\"c\",d=\"\\\\\\\"\\n\"} 1.020000000 1500\n# TYPE e gauge\ne 1\n";
        assert_eq!(encoder.finish(), expected);
    }

    /// Recording rules and dashboards select buckets by this text.
    #[test]
    fn prometheus_text_spells_bucket_bounds_as_upstream() {
        let histogram = prometheus_client::metrics::histogram::Histogram::new([1e-8, 0.05, 10.0, 1e6]);
        let mut registry = Registry::default();
        registry.register("a", "As", histogram);

        let page = TextEncoder::render(|encoder| encoder.registry(&registry));
        let bounds = Vec::from_iter(page.lines().filter_map(|line| line.split('"').nth(1)));
        assert_eq!(bounds, ["1e-08", "0.05", "10", "1e+06", "+Inf"]);
    }
}
