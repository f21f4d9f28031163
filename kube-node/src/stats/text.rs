//! The Prometheus text format (version 0.0.4).

use std::fmt::{Display, Write};

use jiff::Timestamp;

/// The `Content-Type` of the Prometheus text format.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

/// An infallible writer for the Prometheus text format.
#[derive(Debug, Default)]
pub(crate) struct PrometheusTextWriter(String);

impl PrometheusTextWriter {
    /// Writes a metric's `HELP` and `TYPE` lines. As upstream, the help text starts with the stability level.
    pub(crate) fn metric(&mut self, name: &str, kind: MetricType, help: &str) {
        let kind = match kind {
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
        };
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Writes one sample, with its timestamp if it has one.
    pub(crate) fn value(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        value: impl Display,
        at: Option<Timestamp>,
    ) {
        self.0.push_str(name);
        for (n, (label, text)) in labels.iter().enumerate() {
            let _ = write!(self.0, "{}{label}=\"{}\"", if n == 0 { '{' } else { ',' }, escaped(text));
        }
        let _ = write!(self.0, "{}{value}", if labels.is_empty() { " " } else { "} " });
        if let Some(at) = at {
            let _ = write!(self.0, " {}", at.as_millisecond());
        }
        self.0.push('\n');
    }

    pub(crate) fn finish(self) -> String {
        self.0
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Formats nanoseconds as seconds without losing precision.
pub(crate) fn seconds(nanos: u64) -> String {
    format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_writes_escaped_labels_and_timestamps() {
        let mut text = PrometheusTextWriter::default();
        text.metric("a_total", MetricType::Counter, "[STABLE] So many");
        text.value("a_total", &[], 7, None);
        let at = Some(Timestamp::from_millisecond(1500).unwrap());
        text.value("a_total", &[("b", "c"), ("d", "\\\"\n")], seconds(1_020_000_000), at);
        let expected = "# HELP a_total [STABLE] So many\n# TYPE a_total counter\na_total 7\n\
            a_total{b=\"c\",d=\"\\\\\\\"\\n\"} 1.020000000 1500\n";
        assert_eq!(text.finish(), expected);
    }
}
